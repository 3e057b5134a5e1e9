//! The Raft messages between nodes and their encoding: a version byte, followed by a message of `raft.proto`.

mod protobuf;
#[cfg(test)]
mod tests;

pub(crate) use protobuf::RaftMessage;

use crate::payload::{self, PayloadError};
use openraft::raft::{AppendError, AppendResult};
use prost::Message as _;
use rollcall_cluster::ClockReading;
use rollcall_storage::{LogId, StoredMembership, TypeConfig, Vote};

const PROTOBUF_VERSION: u8 = 2;

/// A decoded message.
#[derive(Debug)]
pub(crate) struct Received<T> {
    pub(crate) message: T,
    /// The sender's view of the group's cluster time.
    pub(crate) clock: Option<ClockReading>,
}

pub(crate) fn encode<T: RaftMessage>(message: &T, clock: Option<ClockReading>) -> Result<Vec<u8>, PayloadError> {
    let message = message.to_protobuf(clock.map(protobuf::encode_clock));

    // A buffer that grows would copy the entries again.
    let mut bytes = Vec::with_capacity(1 + message.encoded_len());
    bytes.push(PROTOBUF_VERSION);
    message.encode(&mut bytes).map_err(malformed)?;

    Ok(bytes)
}

/// Each command is copied once, so that a cached entry does not retain the link's buffer.
pub(crate) fn decode<T: RaftMessage>(bytes: &[u8]) -> Result<Received<T>, PayloadError> {
    let (version, body) = payload::split_version(bytes, PROTOBUF_VERSION)?;
    if version != PROTOBUF_VERSION {
        return Err(malformed("the sender's release is too old"));
    }

    let message = T::Protobuf::decode(body).map_err(malformed)?;
    let (message, clock) = T::from_protobuf(message).map_err(malformed)?;

    Ok(Received { message, clock: clock.map(protobuf::decode_clock) })
}

fn malformed(reason: impl ToString) -> PayloadError {
    PayloadError::Malformed(reason.to_string())
}

/// A follower's reply to an append. It names no entry, because a follower accepts all entries or none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AppendReply {
    Accepted,
    /// The follower's log lacks the entry that precedes the sent ones.
    Conflict,
    HigherVote(Vote),
}

impl AppendReply {
    pub(crate) fn from_result(result: &AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => AppendReply::Accepted,
            Err(AppendError::Conflict { log_id: _, hint: _ }) => AppendReply::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendReply::HigherVote(*vote),
        }
    }

    /// Returns the result of a request that covered the entries after `previous`, up to `last`.
    pub(crate) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Result<AppendResult<TypeConfig>, PayloadError> {
        match (self, previous) {
            (AppendReply::Accepted, _) => Ok(Ok(last)),
            (AppendReply::Conflict, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            (AppendReply::Conflict, None) => Err(malformed("the follower reports a conflict at the start of the log")),
            (AppendReply::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote))),
        }
    }
}

/// The header of a snapshot transfer, which contains everything except the snapshot data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SnapshotHeader {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    pub(crate) last_membership: StoredMembership,
}
