//! Pins the bytes of both encodings, and tests the choice between them. The files of version 1 were written by
//! openraft 0.10.0-alpha.37, whose encoding the releases up to 0.5.0 send.

#![allow(clippy::unwrap_used)]

use super::{compat::PostcardPeers, *};
use crate::stored_test::{joint, log_id, normal};
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use rollcall_contracts::CallError;
use rollcall_proto::{RaftAppendRequest, RaftEntry, RaftVote, raft_entry::Payload};
use rollcall_storage::{Entry, EntryPayload};
use rollcall_test_stored_bytes::{hex, stored_in};
use rollcall_types::{ClusterTime, NodeId};
use std::{cell::RefCell, fmt::Debug, future::ready};

const CLOCK: ClockReading =
    ClockReading { era: 3, is_synchronized: true, time: ClusterTime(1000), estimate: Some(ClusterTime(1001)) };

/// [`CLOCK`] in postcard, as it follows a message of release 0.5.0.
const POSTCARD_CLOCK: [u8; 7] = [3, 1, 0xe8, 0x07, 1, 0xe9, 0x07];

/// Checks messages against the files of both encodings.
fn check<T: RaftMessage + Debug>(name: &str, messages: &[(&str, T)]) {
    check_protobuf(name, messages);

    let written = encode_all(messages, None, Encoding::Postcard);
    for ((_, message), bytes) in messages.iter().zip(stored_in(1, name, &written)) {
        check_postcard(message, &bytes);
    }
}

fn check_protobuf<T: RaftMessage + Debug>(name: &str, messages: &[(&str, T)]) {
    let written = encode_all(messages, Some(CLOCK), Encoding::Protobuf);
    for ((_, message), bytes) in messages.iter().zip(stored_in(2, name, &written)) {
        check_bytes(message, Some(CLOCK), Encoding::Protobuf, &bytes);
    }
}

fn check_postcard<T: RaftMessage + Debug>(message: &T, bytes: &[u8]) {
    check_bytes(message, None, Encoding::Postcard, bytes);
    check_bytes(message, Some(CLOCK), Encoding::Postcard, &[bytes, &POSTCARD_CLOCK].concat());
}

fn check_bytes<T: RaftMessage + Debug>(message: &T, clock: Option<ClockReading>, encoding: Encoding, bytes: &[u8]) {
    assert_eq!(hex(&encode(message, clock, encoding).unwrap()), hex(bytes), "{message:?}");

    // Not every message can be compared, and `Debug` omits the bytes of commands.
    let received: Received<T> = decode(bytes).unwrap();
    assert_eq!(format!("{:?}", received.message), format!("{message:?}"));
    assert_eq!(encode(&received.message, received.clock, received.encoding).unwrap(), bytes);
}

fn encode_all<'a, T: RaftMessage>(
    messages: &[(&'a str, T)],
    clock: Option<ClockReading>,
    encoding: Encoding,
) -> Vec<(&'a str, Vec<u8>)> {
    messages.iter().map(|(what, message)| (*what, encode(message, clock, encoding).unwrap())).collect()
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
    check_protobuf("append-answer", &replies);

    let names = ["success", "a part of it", "nothing of it", "conflict", "a higher vote"];
    let stored = stored_in(1, "append-answer", &names.map(|name| (name, Vec::new())));
    check_postcard(&AppendReply::Accepted, &stored[0]);
    check_postcard(&AppendReply::Conflict, &stored[3]);
    check_postcard(&higher, &stored[4]);

    for partial in &stored[1..3] {
        assert!(decode::<AppendReply>(partial).is_err(), "it must not count as an acknowledgement");
    }
}

#[test]
fn votes_keep_their_bytes() {
    let ordinary = VoteRequest::<TypeConfig>::new(Vote::new(13, 2), position());
    let requests = [("a vote is asked for", ordinary), ("by a leader's wish, without a log", transfer_vote(leader()))];
    check_protobuf("vote", &requests);

    let written = encode_all(&requests, None, Encoding::Postcard);
    for (((_, request), (_, written)), stored) in requests.iter().zip(&written).zip(stored_in(1, "vote", &written)) {
        assert_eq!(hex(written), hex(&stored));

        let mut received = decode(&stored).unwrap();
        compat::resolve_transfer(&mut received, leader());
        assert_eq!(&received.message, request);
    }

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
fn a_transfer_overrides_only_the_lease_of_the_leader_that_requested_it() {
    let resolved = |encoding, own_vote| {
        let mut received = decode(&encode(&transfer_vote(leader()), None, encoding).unwrap()).unwrap();
        compat::resolve_transfer(&mut received, own_vote);
        received.message.leadership_transfer_from
    };
    let later_leader = Vote::new_committed(13, 1);
    let earlier_leader = Vote::new_committed(11, 1);

    assert_eq!(resolved(Encoding::Postcard, leader()), Some(leader()));
    assert_eq!(resolved(Encoding::Postcard, later_leader), None);
    assert_eq!(resolved(Encoding::Postcard, earlier_leader), None);
    assert_eq!(resolved(Encoding::Protobuf, later_leader), Some(leader()));
}

#[test]
fn incomplete_and_newer_messages_are_rejected() {
    let error = |version, request: RaftAppendRequest| {
        let bytes = [vec![version], request.encode_to_vec()].concat();
        decode::<AppendEntriesRequest<TypeConfig>>(&bytes).unwrap_err().to_string()
    };
    let valid = RaftAppendRequest { vote: Some(RaftVote::default()), ..RaftAppendRequest::default() };
    let unknown_entry = RaftAppendRequest { entries: vec![RaftEntry::default()], ..valid.clone() };

    assert!(error(2, RaftAppendRequest::default()).contains("no vote"));
    assert!(error(2, unknown_entry).contains("no known payload"));
    assert!(error(3, valid).contains("upgrade this node"));
    assert!(decode::<AppendReply>(&[2]).is_err());
    assert!(AppendReply::Conflict.into_result(None, position()).is_err());
}

#[test]
fn a_command_is_shared_until_it_is_encoded() {
    let command = Bytes::from(vec![7; 1000]);
    let entry = Entry { log_id: log_id(1, 1), payload: EntryPayload::Normal(command.clone().into()) };
    let request = append(vec![entry], None);

    let converted = protobuf::ProtobufForm::to_protobuf(&request, None);
    assert!(matches!(&converted.entries[0].payload, Some(Payload::Command(sent)) if sent.as_ptr() == command.as_ptr()));

    for encoding in [Encoding::Protobuf, Encoding::Postcard] {
        let bytes = encode(&request, Some(CLOCK), encoding).unwrap();
        assert_eq!(bytes.capacity(), bytes.len(), "the buffer has grown");
    }
}

type Peer = fn(Encoding) -> Result<Bytes, CallError>;

/// Release 0.5.0 passes every request to `payload::decode`, or to a function with the same version check.
const PREVIOUS_RELEASE: Peer = |encoding| {
    let request = encode(&AppendReply::Accepted, None, encoding).unwrap();
    payload::decode::<u8>(&request).map(|_| Bytes::new()).map_err(|error| CallError::Refused(error.to_string()))
};
const THIS_RELEASE: Peer = |_| Ok(Bytes::new());

/// Makes one call. Returns whether it succeeded, and the encodings that it tried.
async fn call(peers: &PostcardPeers, node: u64, peer: Peer) -> (bool, Vec<Encoding>) {
    let tried = RefCell::new(Vec::new());
    let send = |encoding| {
        tried.borrow_mut().push(encoding);
        ready(peer(encoding))
    };
    let result = peers.call(NodeId(node), send).await;

    (result.is_ok(), tried.take())
}

#[tokio::test]
async fn postcard_goes_only_to_a_peer_that_refused_protobuf() {
    let peers = PostcardPeers::default();

    assert_eq!(call(&peers, 1, PREVIOUS_RELEASE).await, (true, vec![Encoding::Protobuf, Encoding::Postcard]));
    assert_eq!(call(&peers, 1, PREVIOUS_RELEASE).await, (true, vec![Encoding::Postcard]));
    assert_eq!(call(&peers, 2, THIS_RELEASE).await, (true, vec![Encoding::Protobuf]));

    let without_replica: Peer = |_| Err(CallError::Refused("no replica".to_owned()));
    assert_eq!(call(&peers, 2, without_replica).await, (false, vec![Encoding::Protobuf]));
}

#[tokio::test]
async fn a_peer_gets_protobuf_again_after_a_restart_or_a_refusal_but_not_after_a_timeout() {
    let cases: [(Peer, Encoding); 3] = [
        (|_| Err(CallError::Unreachable(String::new())), Encoding::Protobuf),
        (|_| Err(CallError::Refused(String::new())), Encoding::Protobuf),
        (|_| Err(CallError::Unknown(String::new())), Encoding::Postcard),
    ];

    for (failing, next) in cases {
        let peers = PostcardPeers::default();
        call(&peers, 1, PREVIOUS_RELEASE).await;

        assert_eq!(call(&peers, 1, failing).await, (false, vec![Encoding::Postcard]));
        assert_eq!(call(&peers, 1, THIS_RELEASE).await, (true, vec![next]));
    }
}
