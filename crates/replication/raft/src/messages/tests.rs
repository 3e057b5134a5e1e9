//! Pins the bytes of the Raft messages.

#![allow(clippy::unwrap_used)]

use super::*;
use crate::stored_test::{joint, log_id, normal};
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use rollcall_proto::{RaftAppendRequest, RaftEntry, RaftVote, raft_entry::Payload};
use rollcall_storage::{Entry, EntryPayload};
use rollcall_test_stored_bytes::{hex, stored_in};
use rollcall_types::ClusterTime;
use std::fmt::Debug;

const CLOCK: ClockReading =
    ClockReading { era: 3, is_synchronized: true, time: ClusterTime(1000), estimate: Some(ClusterTime(1001)) };

/// Checks messages against their file.
fn check<T: RaftMessage + Debug>(name: &str, messages: &[(&str, T)]) {
    let written: Vec<_> =
        messages.iter().map(|(what, message)| (*what, encode(message, Some(CLOCK)).unwrap())).collect();

    for (((_, message), (_, written)), bytes) in messages.iter().zip(&written).zip(stored_in(2, name, &written)) {
        assert_eq!(hex(written), hex(&bytes), "{message:?}");

        // Not every message can be compared, and `Debug` omits the bytes of commands.
        let received: Received<T> = decode(&bytes).unwrap();
        assert_eq!(format!("{:?}", received.message), format!("{message:?}"));
        assert_eq!(encode(&received.message, received.clock).unwrap(), bytes);
    }
}

fn position() -> Option<LogId> {
    Some(log_id(11, 69_999))
}

fn leader() -> Vote {
    Vote::new_committed(12, 300)
}

fn append(entries: Vec<Entry>, position: Option<LogId>) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest { vote: leader(), prev_log_id: position, entries, leader_commit: position }
}

fn transfer_vote(from: Vote) -> VoteRequest<TypeConfig> {
    VoteRequest { leadership_transfer_from: Some(from), ..VoteRequest::new(Vote::new(13, 2), None) }
}

#[test]
fn appends_keep_their_bytes() {
    let entries = vec![
        Entry { log_id: log_id(12, 70_000), payload: EntryPayload::Blank },
        Entry { log_id: log_id(12, 70_001), payload: normal(vec![1, 0, 255]) },
        Entry { log_id: log_id(12, 70_002), payload: EntryPayload::Membership(joint()) },
    ];

    check("append", &[("entries", append(entries, position())), ("a heartbeat", append(Vec::new(), None))]);
}

#[test]
fn append_replies_keep_their_bytes() {
    let higher = AppendReply::HigherVote(Vote::new(13, 2));
    let replies = [("success", AppendReply::Accepted), ("conflict", AppendReply::Conflict), ("a higher vote", higher)];
    check("append-answer", &replies);
}

#[test]
fn votes_keep_their_bytes() {
    let ordinary = VoteRequest::<TypeConfig>::new(Vote::new(13, 2), position());
    let requests = [("a vote is asked for", ordinary), ("by a leader's wish, without a log", transfer_vote(leader()))];
    check("vote", &requests);

    let granted = VoteResponse::<TypeConfig>::new(Vote::new(13, 2), position(), true);
    check("vote-answer", &[("granted", granted), ("refused", VoteResponse::new(Vote::new(14, 3), None, false))]);
}

#[test]
fn transfers_keep_their_bytes() {
    let request = TransferLeaderRequest::<TypeConfig>::new(leader(), 2, position());
    check("transfer", &[("the leader hands its place over", request)]);

    let changed = TransferLeaderError::VoteChanged { expected: Vote::new(12, 300), actual: Vote::new(13, 2) };
    let lagging = TransferLeaderError::LogNotFlushed { expected: position(), actual: None };
    let replies: [(&str, TransferLeaderResponse<TypeConfig>); 3] =
        [("accepted", Ok(())), ("the vote changed", Err(changed)), ("the log lags", Err(lagging))];
    check("transfer-answer", &replies);
}

#[test]
fn snapshot_messages_keep_their_bytes() {
    let last_membership = StoredMembership::new(Some(log_id(3, 40)), joint());
    let head = SnapshotHeader { vote: leader(), last_log_id: position(), last_membership };

    check("snapshot-head", &[("the head of a snapshot", head)]);
    check("snapshot-answer", &[("installed", SnapshotResponse::<TypeConfig>::new(leader()))]);
}

#[test]
fn incomplete_older_and_newer_messages_are_rejected() {
    let error = |version, request: RaftAppendRequest| {
        let bytes = [vec![version], request.encode_to_vec()].concat();
        decode::<AppendEntriesRequest<TypeConfig>>(&bytes).unwrap_err().to_string()
    };
    let valid = RaftAppendRequest { vote: Some(RaftVote::default()), ..RaftAppendRequest::default() };
    let unknown_entry = RaftAppendRequest { entries: vec![RaftEntry::default()], ..valid.clone() };

    assert!(error(2, RaftAppendRequest::default()).contains("no vote"));
    assert!(error(2, unknown_entry).contains("no known payload"));
    assert!(error(1, valid.clone()).contains("too old"));
    assert!(error(3, valid).contains("upgrade this node"));
    assert!(decode::<AppendReply>(&[2]).is_err());
    assert!(AppendReply::Conflict.into_result(None, position()).is_err());
}

#[test]
fn a_command_is_shared_until_it_is_encoded() {
    let command = Bytes::from(vec![7; 1000]);
    let entry = Entry { log_id: log_id(1, 1), payload: EntryPayload::Normal(command.clone().into()) };
    let request = append(vec![entry], None);

    let converted = request.to_protobuf(None);
    assert!(matches!(&converted.entries[0].payload, Some(Payload::Command(sent)) if sent.as_ptr() == command.as_ptr()));

    let bytes = encode(&request, Some(CLOCK)).unwrap();
    assert_eq!(bytes.capacity(), bytes.len(), "the buffer has grown");
}
