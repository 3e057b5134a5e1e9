//! Converts between openraft's messages and those of `raft.proto`.
//!
//! The conversions name every field of openraft's types, so a field that an upgrade adds is a compile error.

use super::{AppendReply, SnapshotHeader};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use rollcall_cluster::ClockReading;
use rollcall_proto::{
    RaftAppendReply, RaftAppendRequest, RaftClock, RaftEntry, RaftLogId, RaftLogMismatch, RaftMembership,
    RaftSnapshotReply, RaftSnapshotRequest, RaftTransferReply, RaftTransferRequest, RaftVote, RaftVoteMismatch,
    RaftVoteReply, RaftVoteRequest, RaftVoterSet, raft_append_reply, raft_entry::Payload,
    raft_transfer_reply::Rejection,
};
use rollcall_storage::{
    CommittedLeaderId, Entry, EntryPayload, LeaderId, LogId, LogPayload, Membership, StoredMembership, TypeConfig, Vote,
};
use rollcall_types::ClusterTime;
use std::collections::BTreeSet;

/// A converted value, or why the message is invalid.
type Checked<T> = Result<T, &'static str>;

/// A request or reply of the Raft protocol.
pub(crate) trait RaftMessage: Sized + Sync {
    type Protobuf: prost::Message + Default;

    fn to_protobuf(&self, clock: Option<RaftClock>) -> Self::Protobuf;

    fn from_protobuf(message: Self::Protobuf) -> Checked<(Self, Option<RaftClock>)>;
}

impl RaftMessage for AppendEntriesRequest<TypeConfig> {
    type Protobuf = RaftAppendRequest;

    fn to_protobuf(&self, clock: Option<RaftClock>) -> RaftAppendRequest {
        let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = self;

        RaftAppendRequest {
            clock,
            vote: Some(encode_vote(*vote)),
            previous: prev_log_id.map(encode_log_id),
            entries: entries.iter().map(encode_entry).collect(),
            commit: leader_commit.map(encode_log_id),
        }
    }

    fn from_protobuf(message: RaftAppendRequest) -> Checked<(Self, Option<RaftClock>)> {
        let request = AppendEntriesRequest {
            vote: require_vote(message.vote)?,
            prev_log_id: message.previous.map(decode_log_id),
            entries: message.entries.into_iter().map(decode_entry).collect::<Checked<_>>()?,
            leader_commit: message.commit.map(decode_log_id),
        };

        Ok((request, message.clock))
    }
}

impl RaftMessage for AppendReply {
    type Protobuf = RaftAppendReply;

    fn to_protobuf(&self, clock: Option<RaftClock>) -> RaftAppendReply {
        let result = match self {
            AppendReply::Accepted => raft_append_reply::Result::Accepted(true),
            AppendReply::Conflict => raft_append_reply::Result::Conflict(true),
            AppendReply::HigherVote(vote) => raft_append_reply::Result::HigherVote(encode_vote(*vote)),
        };

        RaftAppendReply { clock, result: Some(result) }
    }

    fn from_protobuf(message: RaftAppendReply) -> Checked<(Self, Option<RaftClock>)> {
        let reply = match message.result.ok_or("the reply to an append has no result")? {
            raft_append_reply::Result::Accepted(_) => AppendReply::Accepted,
            raft_append_reply::Result::Conflict(_) => AppendReply::Conflict,
            raft_append_reply::Result::HigherVote(vote) => AppendReply::HigherVote(decode_vote(vote)),
        };

        Ok((reply, message.clock))
    }
}

impl RaftMessage for VoteRequest<TypeConfig> {
    type Protobuf = RaftVoteRequest;

    fn to_protobuf(&self, clock: Option<RaftClock>) -> RaftVoteRequest {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = self;

        RaftVoteRequest {
            clock,
            vote: Some(encode_vote(*vote)),
            last: last_log_id.map(encode_log_id),
            transfer_from: leadership_transfer_from.map(encode_vote),
        }
    }

    fn from_protobuf(message: RaftVoteRequest) -> Checked<(Self, Option<RaftClock>)> {
        let request = VoteRequest {
            vote: require_vote(message.vote)?,
            last_log_id: message.last.map(decode_log_id),
            leadership_transfer_from: message.transfer_from.map(decode_vote),
        };

        Ok((request, message.clock))
    }
}

impl RaftMessage for VoteResponse<TypeConfig> {
    type Protobuf = RaftVoteReply;

    fn to_protobuf(&self, clock: Option<RaftClock>) -> RaftVoteReply {
        let VoteResponse { vote, vote_granted, last_log_id } = self;

        RaftVoteReply {
            clock,
            vote: Some(encode_vote(*vote)),
            last: last_log_id.map(encode_log_id),
            granted: *vote_granted,
        }
    }

    fn from_protobuf(message: RaftVoteReply) -> Checked<(Self, Option<RaftClock>)> {
        let reply = VoteResponse::new(require_vote(message.vote)?, message.last.map(decode_log_id), message.granted);

        Ok((reply, message.clock))
    }
}

impl RaftMessage for TransferLeaderRequest<TypeConfig> {
    type Protobuf = RaftTransferRequest;

    fn to_protobuf(&self, clock: Option<RaftClock>) -> RaftTransferRequest {
        RaftTransferRequest {
            clock,
            vote: Some(encode_vote(*self.from_leader())),
            successor: *self.to_node_id(),
            last: self.last_log_id().copied().map(encode_log_id),
        }
    }

    fn from_protobuf(message: RaftTransferRequest) -> Checked<(Self, Option<RaftClock>)> {
        let vote = require_vote(message.vote)?;
        let request = TransferLeaderRequest::new(vote, message.successor, message.last.map(decode_log_id));

        Ok((request, message.clock))
    }
}

impl RaftMessage for TransferLeaderResponse<TypeConfig> {
    type Protobuf = RaftTransferReply;

    fn to_protobuf(&self, clock: Option<RaftClock>) -> RaftTransferReply {
        let rejection = self.as_ref().err().map(|error| match error {
            TransferLeaderError::VoteChanged { expected, actual } => Rejection::VoteChanged(RaftVoteMismatch {
                expected: Some(encode_vote(*expected)),
                actual: Some(encode_vote(*actual)),
            }),
            TransferLeaderError::LogNotFlushed { expected, actual } => Rejection::LogNotFlushed(RaftLogMismatch {
                expected: expected.map(encode_log_id),
                actual: actual.map(encode_log_id),
            }),
        });

        RaftTransferReply { clock, rejection }
    }

    fn from_protobuf(message: RaftTransferReply) -> Checked<(Self, Option<RaftClock>)> {
        let reply = match message.rejection {
            None => Ok(()),
            Some(Rejection::VoteChanged(votes)) => Err(TransferLeaderError::VoteChanged {
                expected: require_vote(votes.expected)?,
                actual: require_vote(votes.actual)?,
            }),
            Some(Rejection::LogNotFlushed(ids)) => Err(TransferLeaderError::LogNotFlushed {
                expected: ids.expected.map(decode_log_id),
                actual: ids.actual.map(decode_log_id),
            }),
        };

        Ok((reply, message.clock))
    }
}

impl RaftMessage for SnapshotHeader {
    type Protobuf = RaftSnapshotRequest;

    fn to_protobuf(&self, clock: Option<RaftClock>) -> RaftSnapshotRequest {
        RaftSnapshotRequest {
            clock,
            vote: Some(encode_vote(self.vote)),
            last: self.last_log_id.map(encode_log_id),
            membership_entry: self.last_membership.log_id().map(encode_log_id),
            membership: Some(encode_membership(self.last_membership.membership())),
        }
    }

    fn from_protobuf(message: RaftSnapshotRequest) -> Checked<(Self, Option<RaftClock>)> {
        let membership = decode_membership(message.membership.ok_or("the snapshot has no membership")?)?;
        let header = SnapshotHeader {
            vote: require_vote(message.vote)?,
            last_log_id: message.last.map(decode_log_id),
            last_membership: StoredMembership::new(message.membership_entry.map(decode_log_id), membership),
        };

        Ok((header, message.clock))
    }
}

impl RaftMessage for SnapshotResponse<TypeConfig> {
    type Protobuf = RaftSnapshotReply;

    fn to_protobuf(&self, clock: Option<RaftClock>) -> RaftSnapshotReply {
        let SnapshotResponse { vote } = self;

        RaftSnapshotReply { clock, vote: Some(encode_vote(*vote)) }
    }

    fn from_protobuf(message: RaftSnapshotReply) -> Checked<(Self, Option<RaftClock>)> {
        Ok((SnapshotResponse::new(require_vote(message.vote)?), message.clock))
    }
}

pub(super) fn encode_clock(reading: ClockReading) -> RaftClock {
    let ClockReading { era, is_synchronized, time, estimate } = reading;

    RaftClock { era, synchronized: is_synchronized, time_ms: time.0, estimate_ms: estimate.map(|time| time.0) }
}

pub(super) fn decode_clock(clock: RaftClock) -> ClockReading {
    ClockReading {
        era: clock.era,
        is_synchronized: clock.synchronized,
        time: ClusterTime(clock.time_ms),
        estimate: clock.estimate_ms.map(ClusterTime),
    }
}

fn encode_log_id(id: LogId) -> RaftLogId {
    RaftLogId { term: id.leader_id.term, index: id.index }
}

fn decode_log_id(id: RaftLogId) -> LogId {
    LogId::new(CommittedLeaderId::new(id.term), id.index)
}

fn encode_vote(vote: Vote) -> RaftVote {
    RaftVote { term: vote.leader_id.term, node: vote.leader_id.voted_for, committed: vote.committed }
}

fn decode_vote(vote: RaftVote) -> Vote {
    Vote { leader_id: LeaderId { term: vote.term, voted_for: vote.node }, committed: vote.committed }
}

fn require_vote(vote: Option<RaftVote>) -> Checked<Vote> {
    vote.map(decode_vote).ok_or("the message has no vote")
}

/// The result shares the bytes of the entry's command.
fn encode_entry(entry: &Entry) -> RaftEntry {
    let payload = match &entry.payload {
        EntryPayload::Blank => Payload::Blank(true),
        EntryPayload::Normal(command) => Payload::Command(command.0.clone()),
        EntryPayload::Membership(membership) => Payload::Membership(encode_membership(membership)),
    };

    RaftEntry { term: entry.log_id.leader_id.term, index: entry.log_id.index, payload: Some(payload) }
}

fn decode_entry(entry: RaftEntry) -> Checked<Entry> {
    // A kind of entry from a later release must not pass as a blank one.
    let payload = match entry.payload.ok_or("an entry has no known payload")? {
        Payload::Blank(_) => EntryPayload::Blank,
        Payload::Command(command) => EntryPayload::Normal(LogPayload(command)),
        Payload::Membership(membership) => EntryPayload::Membership(decode_membership(membership)?),
    };

    Ok(Entry { log_id: LogId::new(CommittedLeaderId::new(entry.term), entry.index), payload })
}

fn encode_membership(membership: &Membership) -> RaftMembership {
    let voter_sets = membership.get_joint_config().iter();

    RaftMembership {
        voter_sets: voter_sets.map(|set| RaftVoterSet { nodes: set.iter().copied().collect() }).collect(),
        members: membership.nodes().map(|(id, _)| *id).collect(),
    }
}

fn decode_membership(membership: RaftMembership) -> Checked<Membership> {
    let voter_sets = membership.voter_sets.into_iter().map(|set| BTreeSet::from_iter(set.nodes)).collect();
    let members = BTreeSet::from_iter(membership.members);

    Membership::new(voter_sets, members).map_err(|_| "a voter is not a member")
}
