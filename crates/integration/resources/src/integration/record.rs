//! The stored form of records and dead letters. The enums are stored, so add variants only at the end.

use rollcall_types::{ClusterTime, EncodedRecord, Message, Record};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, sync::Arc};

/// The typical size of an encoded record without its topic and payload.
const OVERHEAD_BYTES: usize = 192;

#[derive(Serialize, Deserialize)]
enum Stored<'a> {
    Record(Cow<'a, Record>),
    DeadLetter(Cow<'a, DeadLetter>),
    /// Precedes one of the others since format 9: when the record was made, by the clock of the cluster group.
    Stamp(ClusterTime),
}

/// The first byte of [`Stored::Stamp`].
const STAMP_TAG: u8 = 2;
/// The tag and a variable-length integer.
pub const STAMP_BYTES_MAX: usize = 11;

/// Adds the time from which a new record's age counts.
pub fn stamp_record(encoded: &mut EncodedRecord, at: ClusterTime) {
    if let Ok(stamp) = postcard::to_slice(&Stored::Stamp(at), &mut [0; STAMP_BYTES_MAX]) {
        encoded.0.reserve_exact(stamp.len());
        encoded.0.splice(..0, stamp.iter().copied());
    }
}

/// Returns `None` for a record that was stored before format 9.
#[must_use]
pub fn record_stamp(encoded: &EncodedRecord) -> Option<ClusterTime> {
    split_stamp(encoded).0
}

pub(super) fn split_stamp(encoded: &EncodedRecord) -> (Option<ClusterTime>, &[u8]) {
    let stamped = encoded.0.strip_prefix(&[STAMP_TAG]).and_then(|rest| postcard::take_from_bytes(rest).ok());
    stamped.map_or((None, &encoded.0), |(at, rest)| (Some(at), rest))
}

/// Returns the record or dead letter, and the bytes after it.
fn decode(encoded: &EncodedRecord) -> Option<(Stored<'_>, &[u8])> {
    postcard::take_from_bytes(split_stamp(encoded).1).ok()
}

/// A record that a sink can never deliver.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeadLetter {
    pub failed_at_ms: u64,
    pub reason: String,
    pub record: EncodedRecord,
}

impl DeadLetter {
    #[must_use]
    pub fn encode(&self) -> EncodedRecord {
        encode(&Stored::DeadLetter(Cow::Borrowed(self)), self.reason.len() + self.record.0.len())
    }

    #[must_use]
    pub fn decode(encoded: &EncodedRecord) -> Option<Self> {
        match decode(encoded)?.0 {
            Stored::DeadLetter(letter) => Some(letter.into_owned()),
            Stored::Record(_) | Stored::Stamp(_) => None,
        }
    }
}

#[must_use]
pub fn encode_record(record: &Record) -> EncodedRecord {
    encode(&Stored::Record(Cow::Borrowed(record)), record.message.topic.len() + record.message.payload.len())
}

/// Returns the record, also if it was stored as undeliverable.
#[must_use]
pub fn decode_record(encoded: &EncodedRecord) -> Option<Record> {
    match decode(encoded)?.0 {
        Stored::Record(record) => Some(record.into_owned()),
        Stored::DeadLetter(letter) => decode_deliverable(&letter.record).ok(),
        Stored::Stamp(_) => None,
    }
}

/// Encodes a record that a sink moves to the dead letters instead of sending it. Earlier releases do the same with it,
/// but report another reason.
#[must_use]
pub fn encode_undeliverable(record: &Record, reason: String) -> EncodedRecord {
    DeadLetter { failed_at_ms: record.id.time().unix_ms(), reason, record: encode_record(record) }.encode()
}

/// Returns the record to send, or the reason why it becomes a dead letter.
pub fn decode_deliverable(encoded: &EncodedRecord) -> Result<Record, String> {
    match decode(encoded) {
        Some((Stored::Record(record), _)) => Ok(record.into_owned()),
        Some((Stored::DeadLetter(letter), _)) => Err(letter.into_owned().reason),
        _ => Err("the stored record cannot be decoded".to_owned()),
    }
}

/// Changes the message of a deliverable record, and keeps its stamp and provenance.
pub fn edit_record(encoded: &EncodedRecord, edit: impl FnOnce(&mut Message)) -> Option<EncodedRecord> {
    let (Stored::Record(record), trailer) = decode(encoded)? else { return None };
    let mut record = record.into_owned();
    edit(Arc::make_mut(&mut record.message));

    let mut edited = encode_record(&record);
    edited.0.extend_from_slice(trailer);
    if let Some(at) = record_stamp(encoded) {
        stamp_record(&mut edited, at);
    }

    Some(edited)
}

/// Returns the bytes after the record, which the functions that decode it ignore.
pub(super) fn trailer(encoded: &EncodedRecord) -> &[u8] {
    decode(encoded).map(|(_, rest)| rest).unwrap_or_default()
}

/// Returns true if a message has the properties that a rule gives to its JSON output. A publisher can set them too, so
/// the broker clears them in the records for a sink that relies on this.
#[must_use]
pub fn is_rule_output(message: &Message) -> bool {
    message.properties.utf8_payload && message.properties.content_type.as_deref() == Some("application/json")
}

fn encode(stored: &Stored<'_>, content_bytes: usize) -> EncodedRecord {
    // Serializing plain values into a vector cannot fail.
    EncodedRecord(
        postcard::serialize_with_flavor(stored, Vec::with_capacity(content_bytes + OVERHEAD_BYTES)).unwrap_or_default(),
    )
}
