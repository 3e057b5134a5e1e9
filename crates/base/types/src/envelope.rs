//! What the broker knows about a published message beyond its MQTT fields.

use crate::{ClientId, Message, MessageId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The id, time and publisher of a message. The publisher's node creates it only when a rule needs it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Envelope<'a> {
    pub id: MessageId,
    pub client_id: &'a ClientId,
    /// Empty for an anonymous client.
    pub username: &'a str,
}

/// A message and its envelope, as a rule hands it to a sink. This type is stored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Record {
    pub id: MessageId,
    /// The publisher, or the client that an event is about.
    pub client_id: ClientId,
    pub username: Arc<str>,
    /// The publisher's IP address, or empty if it is not known.
    pub address: Arc<str>,
    pub message: Arc<Message>,
}

/// An encoded [`Record`] or dead letter. Replicas store it without decoding it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EncodedRecord(#[serde(with = "serde_bytes")] pub Vec<u8>);

impl EncodedRecord {
    /// The length and the checksum that precede each record in a spool.
    pub const HEADER_BYTES: usize = 8;

    /// Returns the space that the record takes in a spool.
    #[must_use]
    pub fn spool_bytes(&self) -> u64 {
        (Self::HEADER_BYTES + self.0.len()) as u64
    }
}
