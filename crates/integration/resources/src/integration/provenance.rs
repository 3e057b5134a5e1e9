//! What the retry of a dead letter needs to evaluate its rule again. Since format 8, these types are stored after the
//! record in a spool. They are never sent to a target.

use super::record::trailer;
use rollcall_types::{EncodedRecord, Record};
use serde::{Deserialize, Serialize, Serializer};
use std::sync::Arc;

/// The rule that has made a record, or has failed to. A record that several rules share has one for each.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Provenance<'a> {
    pub rule: &'a str,
    /// See [`super::CompiledRule::fingerprint`].
    pub fingerprint: u32,
    /// Empty for all sinks that hold the record.
    pub sinks: Vec<String>,
    /// The node that evaluated the rule first.
    pub node: &'a str,
    /// The product of the fan-outs of the republish sinks before this rule.
    pub copies: usize,
    /// The number of the message's own user properties. The broker inserts its marks before them.
    pub user_properties: usize,
    /// `None` if the record stands for the whole message.
    pub elements: Option<Elements>,
    pub input: RuleInput<'a>,
}

/// Some elements of the array of `FOREACH`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Elements {
    pub array_length: usize,
    /// Ascending.
    pub indexes: Vec<usize>,
}

/// Where the message is that the rule has read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RuleInput<'a> {
    /// The record is that message.
    Record,
    /// The fields that the rule's output has replaced.
    Kept {
        #[serde(serialize_with = "as_bytes")]
        payload: &'a [u8],
        utf8_payload: bool,
        content_type: Option<&'a str>,
    },
    NotKept,
}

fn as_bytes<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

impl<'a> Provenance<'a> {
    pub fn read_all(encoded: &'a EncodedRecord) -> impl Iterator<Item = Self> {
        let mut rest = trailer(encoded);
        std::iter::from_fn(move || {
            let (provenance, after) = postcard::take_from_bytes(rest).ok()?;
            rest = after;
            Some(provenance)
        })
    }

    #[must_use]
    pub fn append_to(&self, mut encoded: EncodedRecord) -> EncodedRecord {
        if let RuleInput::Kept { payload, .. } = self.input {
            encoded.0.reserve_exact(payload.len() + encoded.0.capacity() - encoded.0.len());
        }
        // Serializing plain values into a vector cannot fail.
        EncodedRecord(postcard::serialize_with_flavor(self, encoded.0).unwrap_or_default())
    }

    #[must_use]
    pub fn applies_to(&self, sink: &str) -> bool {
        self.sinks.is_empty() || self.sinks.iter().any(|name| name == sink)
    }

    /// Turns the stored record into the one that the rule has read.
    #[must_use]
    pub fn original(&self, mut stored: Record) -> Option<Record> {
        let message = Arc::make_mut(&mut stored.message);
        let marks = message.properties.user.len().saturating_sub(self.user_properties);
        message.properties.user.drain(..marks);

        match self.input {
            RuleInput::NotKept => return None,
            RuleInput::Record => {}
            RuleInput::Kept { payload, utf8_payload, content_type } => {
                message.payload = payload.to_vec();
                message.properties.utf8_payload = utf8_payload;
                message.properties.content_type = content_type.map(str::to_owned);
                let index = self.elements.as_ref().and_then(|elements| elements.indexes.first());
                // This function is its own inverse.
                stored.id = stored.id.of_record(index.map_or(0, |index| *index as u64));
            }
        }

        Some(stored)
    }
}
