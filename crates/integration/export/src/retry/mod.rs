//! Decides what the retry of a dead letter sends: the stored record, or what the current rule makes of the original.

#[cfg(test)]
mod tests;

use crate::{
    chains,
    evaluation::{Context, Evaluation},
    lookalikes, oversized,
};
use rollcall_inbox::{Export, SpoolId};
use rollcall_resources::integration::{
    CompiledRule, DeadLetter, Provenance, RecordFields, RuleInput, RuleOutput, STAMP_BYTES_MAX, Sinks, decode_record,
    encode_undeliverable, record_stamp, stamp_record,
};
use rollcall_types::{EncodedRecord, Record};
use std::sync::Arc;

pub struct RetriedRecord {
    /// At least one. The sink moves those that are undeliverable back to the dead letters.
    pub records: Vec<EncodedRecord>,
    /// Why the current rule gave no output, or only a part. The text follows a number of letters.
    pub warning: Option<String>,
}

pub(crate) fn plan(rules: &[CompiledRule], sinks: &Sinks, sink: &str, stored: EncodedRecord) -> RetriedRecord {
    let is_deliverable = DeadLetter::decode(&stored).is_none();
    let provenances: Vec<_> = Provenance::read_all(&stored).filter(|one| one.applies_to(sink)).collect();
    let Some((first, record)) = provenances.first().zip(decode_record(&stored)) else {
        let warning = (!is_deliverable).then(|| {
            "failed again: an earlier release did not store the rule's name; publish the message again".to_owned()
        });
        return RetriedRecord { records: vec![stored], warning };
    };

    let retry = Retry { rules, sinks, sink };
    let as_stored = |problem: Option<&str>| RetriedRecord {
        records: vec![stored.clone()],
        warning: problem.map(|problem| format!("queued with the old output: rule {:?} {problem}", first.rule)),
    };

    match retry.rule_of(first, &record) {
        Ok(rule) if is_deliverable && rule.fingerprint == first.fingerprint => return as_stored(None),
        Err(problem) if is_deliverable => return as_stored(Some(problem)),
        _ => {}
    }

    let Some(original) = first.original(record) else {
        return as_stored(Some(
            "has changed, but the original payload was above its keep_input_bytes; adapt the sink or its target to the \
             old output, or publish the message again",
        ));
    };

    let mut exports = Vec::new();
    for provenance in &provenances {
        exports.extend(retry.evaluate(provenance, &original).unwrap_or_else(|problem| {
            let reason =
                format!("rule {:?} {problem}; change that and retry, or delete the dead letter", provenance.rule);
            let provenance = Provenance { input: RuleInput::Record, ..provenance.clone() };
            vec![retry.export(provenance.append_to(encode_undeliverable(&original, reason)))]
        }));
    }

    let overhead = exports.len() * (EncodedRecord::HEADER_BYTES + STAMP_BYTES_MAX);
    oversized::replace(&mut exports, &original, oversized::RECORD_BYTES_MAX.saturating_sub(overhead));
    exports.retain(|export| !export.spools.is_empty());

    let mut records: Vec<_> = exports.into_iter().map(|export| Arc::unwrap_or_clone(export.record)).collect();
    if let Some(at) = record_stamp(&stored) {
        records.iter_mut().for_each(|record| stamp_record(record, at));
    }

    let warning = records.iter().find_map(DeadLetter::decode).map(|letter| format!("failed again: {}", letter.reason));
    RetriedRecord { records, warning }
}

struct Retry<'a> {
    rules: &'a [CompiledRule],
    sinks: &'a Sinks,
    sink: &'a str,
}

impl Retry<'_> {
    /// No other rule stands in for a missing one, because it may have delivered the message already.
    fn rule_of(&self, provenance: &Provenance<'_>, record: &Record) -> Result<&CompiledRule, &'static str> {
        let rule = self.rules.iter().find(|rule| rule.name == provenance.rule).ok_or("is deleted or disabled")?;
        if !rule.sinks.iter().any(|name| &**name == self.sink) {
            return Err("no longer sends to this sink");
        }
        rule.statement.matches_topic(&record.message.topic).then_some(rule).ok_or("no longer selects this topic")
    }

    fn export(&self, record: EncodedRecord) -> Export {
        Export {
            record: Arc::new(record),
            unix_ms: 0,
            spools: vec![SpoolId::Sink(self.sink.into())],
            dropped: Vec::new(),
        }
    }

    fn evaluate(&self, provenance: &Provenance<'_>, record: &Record) -> Result<Vec<Export>, &'static str> {
        let rule = self.rule_of(provenance, record)?;
        let context = Context { record, node: provenance.node, copies: provenance.copies };
        let only = provenance.elements.as_ref().filter(|elements| elements.indexes.len() < elements.array_length);
        let evaluation = Evaluation::new(context, rule, &RecordFields::new(record).on_node(context.node), only);
        let mut exports = match evaluation.output {
            // A mistake in the correction must not delete the messages.
            Ok(RuleOutput::NotSelected | RuleOutput::Filtered) => return Err("now gives no output for this message"),
            Ok(_) if evaluation.reads_another_array() => {
                return Err("no longer reads the same array with FOREACH, so it could repeat delivered elements");
            }
            Ok(RuleOutput::Unchanged) => {
                let mut unchanged = self.export(context.encode_unchanged(&[(rule, 0..0)], &[]));
                vec![lookalikes::separate(&mut unchanged, record, self.sinks).unwrap_or(unchanged)]
            }
            _ => evaluation.outputs(self.sinks).map(|(_, encoded)| self.export(encoded)).collect(),
        };

        chains::count_copies(&mut exports, record, context.copies, self.sinks);
        exports.extend(evaluation.failure_reason().map(|reason| self.export(evaluation.failure_letter(reason))));
        Ok(exports)
    }
}
