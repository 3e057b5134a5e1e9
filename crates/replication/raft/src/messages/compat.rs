//! The Raft messages of release 0.5.0: version byte 1, postcard data, and the sender's clock reading.
//!
//! A node sends protobuf unless the peer has just refused it. Two nodes of this release therefore never use this module,
//! and the next release can delete it.

use super::{AppendReply, Encoding, RaftMessage, Received, SnapshotHeader, malformed};
use crate::payload::{self, PayloadError};
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use rollcall_cluster::ClockReading;
use rollcall_contracts::CallError;
use rollcall_storage::{
    Entry, LogId, StoredMembership, TypeConfig, Vote,
    stored_form::{Stored, StoredForm},
};
use rollcall_types::NodeId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// Part of the reason with which release 0.5.0 refuses a protobuf message, before it acts on it.
const PROTOBUF_REFUSAL: &str = "format version 2 is newer than this program knows (1)";

/// The members of one group that run release 0.5.0.
#[derive(Default)]
pub(crate) struct PostcardPeers(Mutex<Vec<NodeId>>);

impl PostcardPeers {
    /// Calls `send` with the encoding that `peer` needs, and again if the peer turns out to run release 0.5.0.
    pub(crate) async fn call<F>(&self, peer: NodeId, send: impl Fn(Encoding) -> F) -> Result<Bytes, CallError>
    where
        F: Future<Output = Result<Bytes, CallError>>,
    {
        let is_known = self.0.lock().contains(&peer);
        if !is_known {
            match send(Encoding::Protobuf).await {
                Err(CallError::Refused(reason)) if reason.contains(PROTOBUF_REFUSAL) => self.insert(peer),
                result => return result,
            }
        }

        let result = send(Encoding::Postcard).await;

        // The peer may be restarting with a later release, or already run one that refuses postcard.
        if matches!(result, Err(CallError::Unreachable(_) | CallError::Refused(_))) {
            self.0.lock().retain(|known| *known != peer);
        }

        result
    }

    fn insert(&self, peer: NodeId) {
        let mut peers = self.0.lock();
        if !peers.contains(&peer) {
            peers.push(peer);
        }
    }
}

/// Completes a vote request of release 0.5.0, which says that a leader requested the election, but not which one.
///
/// A successor campaigns in the term after its leader's. So that leader is the voter's own if the terms fit.
pub(crate) fn resolve_transfer(request: &mut Received<VoteRequest<TypeConfig>>, own_vote: Vote) {
    if request.encoding != Encoding::Postcard || request.message.leadership_transfer_from.is_none() {
        return;
    }

    let is_successor = request.message.vote.leader_id.term.checked_sub(1) == Some(own_vote.leader_id.term);
    request.message.leadership_transfer_from = is_successor.then_some(own_vote);
}

pub(super) fn encode<T: RaftMessage>(message: &T, clock: Option<ClockReading>) -> Result<Vec<u8>, PayloadError> {
    let message = message.to_postcard();
    let Some(clock) = clock else { return payload::encode(&message) };

    // A buffer that grows would copy the entries again.
    let whole = (message, clock);
    let size = postcard::serialized_size(&whole).map_err(malformed)?;

    payload::encode_with_capacity(&whole, size)
}

/// Decodes the bytes after the version byte.
pub(super) fn decode<T: RaftMessage>(body: &[u8]) -> Result<Received<T>, PayloadError> {
    let (message, clock) = payload::decode_body_with_tail(body)?;
    let message = T::from_postcard(message).map_err(malformed)?;

    Ok(Received { message, clock, encoding: Encoding::Postcard })
}

pub(crate) trait PostcardForm: Sized {
    type Postcard: Serialize + DeserializeOwned;

    fn to_postcard(&self) -> Self::Postcard;

    fn from_postcard(message: Self::Postcard) -> Result<Self, &'static str>;
}

type OptionalLogId = Stored<Option<LogId>>;

impl PostcardForm for AppendEntriesRequest<TypeConfig> {
    type Postcard = (Stored<Vote>, OptionalLogId, Vec<<Entry as StoredForm>::Layout>, OptionalLogId);

    fn to_postcard(&self) -> Self::Postcard {
        let entries = self.entries.iter().map(Entry::to_layout).collect();

        (Stored(self.vote), Stored(self.prev_log_id), entries, Stored(self.leader_commit))
    }

    fn from_postcard((vote, previous, entries, commit): Self::Postcard) -> Result<Self, &'static str> {
        let entries = entries.into_iter().map(Entry::from_layout).collect::<Result<_, _>>()?;

        Ok(AppendEntriesRequest { vote: vote.0, prev_log_id: previous.0, entries, leader_commit: commit.0 })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum PostcardAppendReply {
    Accepted,
    /// No release sends it. It only keeps the numbers of the later variants.
    PartlyAccepted(OptionalLogId),
    Conflict,
    HigherVote(Stored<Vote>),
}

impl PostcardForm for AppendReply {
    type Postcard = PostcardAppendReply;

    fn to_postcard(&self) -> PostcardAppendReply {
        match self {
            AppendReply::Accepted => PostcardAppendReply::Accepted,
            AppendReply::Conflict => PostcardAppendReply::Conflict,
            AppendReply::HigherVote(vote) => PostcardAppendReply::HigherVote(Stored(*vote)),
        }
    }

    fn from_postcard(message: PostcardAppendReply) -> Result<Self, &'static str> {
        match message {
            PostcardAppendReply::Accepted => Ok(AppendReply::Accepted),
            PostcardAppendReply::PartlyAccepted(_) => Err("the follower accepted only some of the entries"),
            PostcardAppendReply::Conflict => Ok(AppendReply::Conflict),
            PostcardAppendReply::HigherVote(vote) => Ok(AppendReply::HigherVote(vote.0)),
        }
    }
}

impl PostcardForm for VoteRequest<TypeConfig> {
    type Postcard = (Stored<Vote>, OptionalLogId, bool);

    fn to_postcard(&self) -> Self::Postcard {
        (Stored(self.vote), Stored(self.last_log_id), self.leadership_transfer_from.is_some())
    }

    fn from_postcard((vote, last, is_transfer): Self::Postcard) -> Result<Self, &'static str> {
        // The candidate's vote marks a transfer for `resolve_transfer`. It is no leader's vote, so it overrides no lease.
        let leadership_transfer_from = is_transfer.then_some(vote.0);

        Ok(VoteRequest { vote: vote.0, last_log_id: last.0, leadership_transfer_from })
    }
}

impl PostcardForm for VoteResponse<TypeConfig> {
    type Postcard = (Stored<Vote>, bool, OptionalLogId);

    fn to_postcard(&self) -> Self::Postcard {
        (Stored(self.vote), self.vote_granted, Stored(self.last_log_id))
    }

    fn from_postcard((vote, granted, last): Self::Postcard) -> Result<Self, &'static str> {
        Ok(VoteResponse::new(vote.0, last.0, granted))
    }
}

impl PostcardForm for TransferLeaderRequest<TypeConfig> {
    type Postcard = (Stored<Vote>, u64, OptionalLogId);

    fn to_postcard(&self) -> Self::Postcard {
        (Stored(*self.from_leader()), *self.to_node_id(), Stored(self.last_log_id().copied()))
    }

    fn from_postcard((vote, successor, last): Self::Postcard) -> Result<Self, &'static str> {
        Ok(TransferLeaderRequest::new(vote.0, successor, last.0))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum PostcardTransferRejection {
    VoteChanged { expected: Stored<Vote>, actual: Stored<Vote> },
    LogNotFlushed { expected: OptionalLogId, actual: OptionalLogId },
}

impl PostcardForm for TransferLeaderResponse<TypeConfig> {
    type Postcard = Result<(), PostcardTransferRejection>;

    fn to_postcard(&self) -> Self::Postcard {
        self.clone().map_err(|error| match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                PostcardTransferRejection::VoteChanged { expected: Stored(expected), actual: Stored(actual) }
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                PostcardTransferRejection::LogNotFlushed { expected: Stored(expected), actual: Stored(actual) }
            }
        })
    }

    fn from_postcard(message: Self::Postcard) -> Result<Self, &'static str> {
        Ok(message.map_err(|rejection| match rejection {
            PostcardTransferRejection::VoteChanged { expected, actual } => {
                TransferLeaderError::VoteChanged { expected: expected.0, actual: actual.0 }
            }
            PostcardTransferRejection::LogNotFlushed { expected, actual } => {
                TransferLeaderError::LogNotFlushed { expected: expected.0, actual: actual.0 }
            }
        }))
    }
}

impl PostcardForm for SnapshotHeader {
    type Postcard = (Stored<Vote>, OptionalLogId, Stored<StoredMembership>);

    fn to_postcard(&self) -> Self::Postcard {
        (Stored(self.vote), Stored(self.last_log_id), Stored(self.last_membership.clone()))
    }

    fn from_postcard((vote, last, membership): Self::Postcard) -> Result<Self, &'static str> {
        Ok(SnapshotHeader { vote: vote.0, last_log_id: last.0, last_membership: membership.0 })
    }
}

impl PostcardForm for SnapshotResponse<TypeConfig> {
    type Postcard = Stored<Vote>;

    fn to_postcard(&self) -> Stored<Vote> {
        Stored(self.vote)
    }

    fn from_postcard(vote: Stored<Vote>) -> Result<Self, &'static str> {
        Ok(SnapshotResponse::new(vote.0))
    }
}
