//! Evaluates one rule for one message, and encodes its outputs and failures with their provenance.

use crate::withheld::sink_names;
use rollcall_inbox::SpoolId;
use rollcall_resources::integration::{
    CompiledRule, Elements, Iteration, Provenance, RecordFields, RuleError, RuleInput, RuleOutput, SinkTarget, Sinks,
    encode_record, encode_undeliverable,
};
use rollcall_types::{EncodedRecord, Message, MessageProperties, Record};
use std::{ops::Range, sync::Arc};

/// The defaults of `keep_input_bytes`.
const KEPT_BYTES: usize = 4 << 10;
const KEPT_BYTES_FOREACH: usize = 16 << 10;
/// For a rule that format 7 could store. Its operator has sized the spools for the outputs alone.
const KEPT_BYTES_BASIC: usize = 256;

/// What all rules share for one message.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) record: &'a Record,
    pub(crate) node: &'a str,
    /// See [`Provenance::copies`].
    pub(crate) copies: usize,
}

impl<'a> Context<'a> {
    fn provenance(self, rule: &'a CompiledRule) -> Provenance<'a> {
        Provenance {
            rule: &rule.name,
            fingerprint: rule.fingerprint,
            sinks: Vec::new(),
            node: self.node,
            copies: self.copies,
            user_properties: self.record.message.properties.user.len(),
            elements: None,
            input: RuleInput::Record,
        }
    }

    /// Encodes the message itself. Each of the rules that pass it on comes with the range of its sinks in `spools`.
    pub(crate) fn encode_unchanged(
        self,
        rules: &[(&'a CompiledRule, Range<usize>)],
        spools: &[SpoolId],
    ) -> EncodedRecord {
        rules.iter().fold(encode_record(self.record), |encoded, (rule, own)| {
            let sinks = if rules.len() > 1 { sink_names(&spools[own.clone()]).collect() } else { Vec::new() };
            Provenance { sinks, ..self.provenance(rule) }.append_to(encoded)
        })
    }
}

pub(crate) struct Evaluation<'a> {
    context: Context<'a>,
    rule: &'a CompiledRule,
    only: Option<&'a Elements>,
    iteration: Iteration<'a>,
    pub(crate) output: Result<RuleOutput, RuleError>,
}

impl<'a> Evaluation<'a> {
    pub(crate) fn new(
        context: Context<'a>,
        rule: &'a CompiledRule,
        fields: &RecordFields<'_>,
        only: Option<&'a Elements>,
    ) -> Self {
        let mut iteration = Iteration { only: only.map(|only| only.indexes.as_slice()), ..Iteration::default() };
        let output = match rule.statement.evaluate_elements(fields, &mut iteration) {
            // The message may satisfy the condition, so it must become a dead letter.
            Ok(RuleOutput::Filtered) if rule.statement.is_basic() && fields.has_read_oversized_json() => {
                Err(RuleError::Failed("the payload is too large to be read as JSON".to_owned()))
            }
            output => output,
        };

        Evaluation { context, rule, only, iteration, output }
    }

    pub(crate) fn error(&self) -> Option<&RuleError> {
        match &self.output {
            Ok(RuleOutput::Partial(_, error)) | Err(error) => Some(error),
            Ok(_) => None,
        }
    }

    /// Returns true if the selected elements are not from the array that the statement reads.
    pub(crate) fn reads_another_array(&self) -> bool {
        self.only.is_some_and(|only| only.array_length != self.iteration.length)
    }

    fn elements(&self, indexes: Vec<usize>) -> Elements {
        Elements { array_length: self.iteration.length, indexes }
    }

    pub(crate) fn failure_reason(&self) -> Option<String> {
        let part =
            if self.output.is_ok() || self.only.is_some() { "some elements of this message" } else { "this message" };
        self.error().map(|error| format!("rule {:?} failed for {part}: {error}", self.rule.name))
    }

    /// Returns the dead letter for the elements that have failed, or for the whole message.
    pub(crate) fn failure_letter(&self, reason: String) -> EncodedRecord {
        let elements =
            if self.output.is_ok() { Some(self.elements(self.iteration.failed.clone())) } else { self.only.cloned() };
        let provenance = Provenance { elements, ..self.context.provenance(self.rule) };
        provenance.append_to(encode_undeliverable(self.context.record, reason))
    }

    /// Returns the records that differ from the message. The id of each depends on its element, so a retry keeps it.
    pub(crate) fn outputs(&self, sinks: &Sinks) -> impl Iterator<Item = (Record, EncodedRecord)> {
        let record = self.context.record;
        let payloads = self.payloads(sinks);
        let Message { payload, properties, .. } = &*record.message;
        let input = if self.keeps(payload.len().saturating_mul(payloads.len()), sinks) {
            RuleInput::Kept {
                payload,
                utf8_payload: properties.utf8_payload,
                content_type: properties.content_type.as_deref(),
            }
        } else {
            RuleInput::NotKept
        };

        payloads.into_iter().enumerate().map(move |(position, json)| {
            let index = self.iteration.succeeded.get(position).copied();
            let output = Record { id: record.id.of_record(index.unwrap_or(0) as u64), ..with_json(record, json) };
            let elements = index.map(|index| self.elements(vec![index]));
            let provenance = Provenance { elements, input, ..self.context.provenance(self.rule) };
            let encoded = provenance.append_to(encode_record(&output));
            (output, encoded)
        })
    }

    fn payloads(&self, sinks: &Sinks) -> Vec<Vec<u8>> {
        let Ok(output) = &self.output else { return Vec::new() };
        let is_table =
            |name| sinks.get::<Arc<str>>(name).is_some_and(|sink| matches!(sink.target, SinkTarget::Postgres(_)));
        if self.rule.sinks.iter().any(is_table) {
            // Other sinks share the record, and their receivers may rely on compact JSON.
            let payload = &self.context.record.message.payload;
            let only_numbers = !self.rule.sinks.iter().all(is_table);
            if let Some(json) = self.rule.statement.encode_verbatim(output, payload, only_numbers) {
                return vec![json];
            }
        }

        output.payloads()
    }

    fn keeps(&self, bytes: usize, sinks: &Sinks) -> bool {
        let needs_format_8 = |name: &Arc<str>| {
            sinks
                .get(name)
                .is_some_and(|sink| matches!(sink.target, SinkTarget::Postgres(_) | SinkTarget::Republish(_)))
        };

        match self.rule.keep_input_bytes {
            Some(limit) => bytes <= limit as usize,
            None if bytes <= KEPT_BYTES_BASIC => true,
            None if self.iteration.length > 0 => bytes <= KEPT_BYTES_FOREACH,
            None => {
                bytes <= KEPT_BYTES && (!self.rule.statement.is_basic() || self.rule.sinks.iter().any(needs_format_8))
            }
        }
    }
}

/// Returns the record with a rule's output as its payload.
fn with_json(record: &Record, payload: Vec<u8>) -> Record {
    let Message { ref topic, qos, retain, ref properties, .. } = *record.message;
    let content_type = Some("application/json".to_owned());
    let properties = MessageProperties { utf8_payload: true, content_type, ..properties.clone() };
    Record { message: Arc::new(Message { topic: topic.clone(), payload, qos, retain, properties }), ..record.clone() }
}
