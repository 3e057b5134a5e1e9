//! The dead letters of sources. The types are stored, so add no fields, and add enum variants only at the end.

use super::{
    SourceRecord,
    record::{record_stamp, split_stamp, stamp_record},
};
use rollcall_types::{ClusterTime, EncodedRecord, RetainedVersion};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A larger record is truncated, so that its dead letter fits into a log entry.
const LETTER_BYTES_MAX: usize = 17 << 20;
/// What remains of the topic, the key and the payload of a truncated record.
const TRUNCATED_BYTES: usize = 4 << 10;

#[derive(Serialize, Deserialize)]
enum Stored<'a> {
    Letter(Cow<'a, SourceDeadLetter>),
    Retained(Cow<'a, SourceDeadLetter>, RetainedVersion),
    /// Precedes one of the others since format 9; see [`stamp_record`].
    Stamp(ClusterTime),
}

/// A record that a source could not publish, as the external system sent it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SourceDeadLetter {
    pub failed_at_ms: u64,
    pub reason: String,
    pub record: SourceRecord,
    /// Only the start of the record is stored, so it is never published.
    pub is_truncated: bool,
}

impl SourceDeadLetter {
    #[must_use]
    pub fn encode(mut self) -> EncodedRecord {
        let whole = self.encode_whole();
        if whole.0.len() <= LETTER_BYTES_MAX {
            return whole;
        }

        for text in [&mut self.record.topic, &mut self.record.key] {
            text.truncate(text.floor_char_boundary(TRUNCATED_BYTES));
        }

        self.record.payload.truncate(TRUNCATED_BYTES);
        self.record.properties = Default::default();
        self.reason.push_str("; only the start of the record is stored");
        self.is_truncated = true;
        self.encode_whole()
    }

    fn encode_whole(&self) -> EncodedRecord {
        let stored = match self.record.retained_version {
            None => Stored::Letter(Cow::Borrowed(self)),
            Some(version) => Stored::Retained(Cow::Borrowed(self), version),
        };
        // Serializing plain values into a vector cannot fail.
        EncodedRecord(postcard::to_vec(&stored).unwrap_or_default())
    }

    #[must_use]
    pub fn decode(encoded: &EncodedRecord) -> Option<Self> {
        let (mut letter, version) = match postcard::from_bytes::<Stored<'_>>(split_stamp(encoded).1).ok()? {
            Stored::Letter(letter) => (letter.into_owned(), None),
            Stored::Retained(letter, version) => (letter.into_owned(), Some(version)),
            Stored::Stamp(_) => return None,
        };
        letter.record.retained_version = version;
        Some(letter)
    }

    /// Returns the record to publish again, with its remaining lifetime, or the dead letter to keep instead.
    pub fn retry(encoded: EncodedRecord, age_ms: u64) -> Result<SourceRecord, EncodedRecord> {
        let Some(mut letter) = Self::decode(&encoded).filter(|letter| !letter.is_truncated) else {
            return Err(encoded);
        };

        let waited_s = u32::try_from(age_ms / 1_000).unwrap_or(u32::MAX);
        let remaining_s = letter.record.properties.expiry_s.map(|expiry_s| expiry_s.saturating_sub(waited_s));
        if remaining_s == Some(0) {
            let mut kept = SourceDeadLetter { reason: "the message has expired".to_owned(), ..letter }.encode();
            if let Some(at) = record_stamp(&encoded) {
                stamp_record(&mut kept, at);
            }
            return Err(kept);
        }

        letter.record.properties.expiry_s = remaining_s;
        Ok(letter.record)
    }
}
