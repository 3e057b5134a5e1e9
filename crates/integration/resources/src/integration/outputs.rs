//! What a sink that fills columns needs from its rules: the names of their outputs, and payloads as they were sent.

use super::{CompiledRule, CompiledSink, RuleOutput, RuleStatement};
use rollcall_rule_sql::first_key;
use serde::de::IgnoredAny;
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// The outputs that the rules of one sink name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NamedOutputs {
    pub names: BTreeSet<String>,
    /// The outputs that read the payload of a message.
    pub from_payload: BTreeSet<String>,
    /// No rule adds further fields, as `*` does.
    pub is_complete: bool,
    /// Every rule for messages has an output in `from_payload`.
    pub always_reads_payload: bool,
}

impl NamedOutputs {
    /// Returns none for a sink whose `value` replaces the outputs.
    #[must_use]
    pub fn of_sink(name: &str, sink: &CompiledSink, rules: &[CompiledRule]) -> Self {
        if sink.templates().any(|(field, _)| field == "value") {
            return NamedOutputs::default();
        }
        let own = rules.iter().filter(|rule| rule.sinks.iter().any(|sink| &**sink == name));
        NamedOutputs::of(own.map(|rule| &rule.statement))
    }

    pub fn of<'a>(statements: impl IntoIterator<Item = &'a RuleStatement>) -> Self {
        let mut all = NamedOutputs { is_complete: true, always_reads_payload: true, ..NamedOutputs::default() };
        for statement in statements.into_iter().filter(|one| !one.parsed.passes_payload()) {
            let parsed = &statement.parsed;
            all.is_complete &= parsed.names_all_outputs();
            all.names.extend(parsed.outputs().map(|(path, _)| first_key(path).to_owned()));

            if !statement.selects_only_events() {
                let mut reading = parsed.outputs().filter(|(_, node)| parsed.reads_payload(node)).peekable();
                all.always_reads_payload &= reading.peek().is_some();
                all.from_payload.extend(reading.map(|(path, _)| first_key(path).to_owned()));
            }
        }

        if all.names.is_empty() { NamedOutputs::default() } else { all }
    }
}

impl RuleStatement {
    /// Encodes an output that embeds the payload with the payload's own text, so that `1.10` does not become `1.1`.
    /// Returns `None` if there is nothing to keep.
    #[must_use]
    pub fn encode_verbatim(&self, output: &RuleOutput, payload: &[u8], only_numbers: bool) -> Option<Vec<u8>> {
        let RuleOutput::Json(fields) = output else { return None };
        let is_payload = |name: &str, value: &Json| {
            (value.is_number() || !(only_numbers || value.is_string())) && self.parsed.embeds_payload_as(name)
        };
        fields.iter().any(|(name, value)| is_payload(name, value)).then_some(())?;

        let text = str::from_utf8(payload).ok()?.trim_start_matches('\u{feff}').trim_end_matches('\0').trim_ascii();
        serde_json::from_str::<IgnoredAny>(text).ok()?;

        let member = |(name, value): (&String, &Json)| {
            let key = Json::from(name.as_str());
            if is_payload(name, value) { format!("{key}:{text}") } else { format!("{key}:{value}") }
        };

        Some(format!("{{{}}}", Vec::from_iter(fields.iter().map(member)).join(",")).into_bytes())
    }
}
