//! Rollcall's openraft type configuration and the type aliases derived from it.
//!
//! Commands and results are opaque bytes here; the state machines define their meaning and versions. Node addresses are
//! stored in the cluster state, so a Raft node has none.

use crate::runtime::Runtime;
use bytes::Bytes;
use openraft::type_config::alias;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;

openraft::declare_raft_types!(
    /// Rollcall's Raft types: numeric node ids, one leader per term, and opaque payloads.
    pub TypeConfig:
        D = LogPayload,
        R = Vec<u8>,
        NodeId = u64,
        Node = openraft::EmptyNode,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = Runtime,
);

pub use openraft::EmptyNode;

/// A position in a log: the term of the leader that proposed the entry, and the index.
pub type LogId = alias::LogIdOf<TypeConfig>;
/// A vote: a term, the node voted for, and whether a quorum granted it.
pub type Vote = alias::VoteOf<TypeConfig>;
/// A leader or candidate of a term.
pub type LeaderId = alias::LeaderIdOf<TypeConfig>;
/// The term of an elected leader, as stored in log ids.
pub type CommittedLeaderId = alias::CommittedLeaderIdOf<TypeConfig>;
pub type Entry = alias::EntryOf<TypeConfig>;
/// The payload of a log entry: blank, a command, or a membership change.
pub type EntryPayload = alias::PayloadOf<TypeConfig>;
/// The voters and learners of a group.
pub type Membership = openraft::Membership<u64, EmptyNode>;
/// A membership with the id of the log entry that set it.
pub type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
/// A snapshot's last log id and membership.
pub type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
/// A snapshot with its content.
pub type Snapshot<Data = Vec<u8>> = alias::SnapshotOf<TypeConfig, Data>;

/// An encoded command that is cheap to clone. `Debug` and `Display` print only its length, because commands contain
/// client data.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct LogPayload(pub Bytes);

impl AsRef<[u8]> for LogPayload {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl From<Vec<u8>> for LogPayload {
    fn from(bytes: Vec<u8>) -> Self {
        LogPayload(bytes.into())
    }
}

impl From<Bytes> for LogPayload {
    fn from(bytes: Bytes) -> Self {
        LogPayload(bytes)
    }
}

impl fmt::Debug for LogPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for LogPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Serialize for LogPayload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for LogPayload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct PayloadVisitor;

        impl de::Visitor<'_> for PayloadVisitor {
            type Value = LogPayload;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<LogPayload, E> {
                Ok(LogPayload(Bytes::copy_from_slice(bytes)))
            }

            fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<LogPayload, E> {
                Ok(LogPayload(bytes.into()))
            }
        }

        deserializer.deserialize_byte_buf(PayloadVisitor)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn a_payload_shows_its_length_and_never_its_content() {
        let payload = LogPayload::from(b"secret".to_vec());
        assert_eq!(format!("{payload} {payload:?}"), "6 bytes 6 bytes");
    }

    #[test]
    fn a_payload_survives_encoding() {
        let payload = LogPayload::from(vec![0, 1, 255]);
        let bytes = postcard::to_vec(&payload).unwrap();
        assert_eq!(postcard::from_bytes::<LogPayload>(&bytes).unwrap(), payload);
    }
}
