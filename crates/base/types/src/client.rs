//! Client ids, their mapping to partitions, and MQTT protocol versions.

use crate::PartitionId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::{borrow::Borrow, fmt};

/// The maximum length of a client id, set by MQTT's two-byte length prefix (MQTT 5.0, 1.5.4).
pub const CLIENT_ID_BYTES_MAX: usize = 65_535;
/// The session expiry interval that means "never expires" (MQTT 5.0, 3.1.2.11.2).
pub const SESSION_NEVER_EXPIRES_S: u32 = u32::MAX;

/// A valid MQTT client id: 1 to 65,535 bytes of UTF-8 without U+0000. Cloning is cheap. Ids of up to 23 bytes, the
/// common case, are stored inline, so lookups compare them without following a pointer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientId(SmolStr);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientIdError {
    #[error("the client id is empty")]
    Empty,
    #[error("the client id is longer than 65535 bytes")]
    TooLong,
    /// MQTT-1.5.4-2 forbids U+0000 in any string.
    #[error("the client id contains the null character U+0000")]
    Null,
}

impl ClientId {
    /// Validates a client id. Fails if the text is empty, is too long or contains U+0000.
    pub fn new(text: &str) -> Result<Self, ClientIdError> {
        if text.is_empty() {
            return Err(ClientIdError::Empty);
        }

        if text.len() > CLIENT_ID_BYTES_MAX {
            return Err(ClientIdError::TooLong);
        }

        if text.as_bytes().contains(&0) {
            return Err(ClientIdError::Null);
        }

        Ok(ClientId(SmolStr::new(text)))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for ClientId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

/// Returns the partition of a client id: the XXH3-64 hash of its bytes, scaled to `partitions` by multiplication.
/// Stored data depends on this mapping, so it must never change.
#[must_use]
pub fn partition_of(client_id: &str, partitions: u16) -> PartitionId {
    let hash = xxhash_rust::xxh3::xxh3_64(client_id.as_bytes());
    let scaled = (u128::from(hash) * u128::from(partitions)) >> 64;
    PartitionId(u16::try_from(scaled).unwrap_or(0))
}

/// The MQTT protocol version of a client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Protocol {
    /// MQTT 3.1 (`MQIsdp`, level 3).
    V31,
    /// MQTT 3.1.1 (`MQTT`, level 4).
    V311,
    /// MQTT 5.0 (`MQTT`, level 5).
    V5,
}

impl Protocol {
    /// Returns the protocol level in the CONNECT packet: 3, 4 or 5.
    #[must_use]
    pub fn level(self) -> u8 {
        match self {
            Protocol::V31 => 3,
            Protocol::V311 => 4,
            Protocol::V5 => 5,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_ids_are_checked() {
        assert_eq!(ClientId::new(""), Err(ClientIdError::Empty));
        assert_eq!(ClientId::new("a\0b"), Err(ClientIdError::Null));
        assert_eq!(ClientId::new(&"a".repeat(65_536)), Err(ClientIdError::TooLong));
        assert!(ClientId::new(&"a".repeat(65_535)).is_ok());
        assert!(ClientId::new("a/%+ 😀..").is_ok());
    }

    #[test]
    fn the_partition_of_an_id_is_part_of_the_format() {
        // Known answers: a change here would move clients of an existing cluster.
        let got: Vec<u16> = ["VIN0000001", "VIN0000002", "a", "😀"].iter().map(|id| partition_of(id, 6).0).collect();
        assert_eq!(got, KNOWN);
        for partitions in [1, 6, 64, 1000] {
            assert!(partition_of("x", partitions).0 < partitions);
        }
    }

    const KNOWN: [u16; 4] = [1, 5, 5, 0];
}
