//! The entries and snapshots that replicas of any format have stored are still read, and applied alike. What a newer
//! release wrote is refused with a sentence.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::{
    payload::{self, FEED_FORMAT_VERSION, FORMAT_VERSION, PARTITION_FORMAT_VERSION},
    reads::presence_reads::{PartitionQuery, PartitionQueryResult, PartitionResponse, query_state},
    replica::{
        AnyReplica, Replica, ReplicatedState,
        partition::{Partition, PartitionEntry, PartitionOutcome},
    },
};
use openraft::entry::RaftEntry as _;
use rollcall_cluster::ClusterChange;
use rollcall_identities::{DeviceKey, IdentityChange, IdentityCommand, IdentityUpdate, KeyUpdate, Precondition};
use rollcall_presence::{
    Batch, ClaimDetails, FeedEntry, MaintenanceStep, Offline, Operation, Outcome, PartitionCommand, PartitionLimits,
    Transition, UnpackedConnectionDetails,
};
use rollcall_retained::RetainedCommand;
use rollcall_storage::{
    CommittedLeaderId, EmptyNode, Entry, EntryPayload, LogId, LogPayload, Membership,
    stored_form::{Stored, StoredForm as _},
};
use rollcall_test_stored_bytes::{hex, read_stored, stored, stored_in};
use rollcall_types::{
    ClientId, ClusterTime, DisconnectReason, Epoch, FeedPosition, Incarnation, LogIndex, NodeId, OperationNumber,
    Owner, PartitionId, Protocol,
};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::{BTreeMap, BTreeSet};

/// Holds values against a file: they are still encoded as they are stored there, and what is stored decodes to what is
/// encoded so. Two values that differ have different bytes.
pub(crate) fn hold<T: Serialize + DeserializeOwned>(name: &str, values: &[(&str, T)]) {
    let written: Vec<_> = values.iter().map(|(what, value)| (*what, payload::encode(value).unwrap())).collect();
    for ((what, present), bytes) in written.iter().zip(stored(name, &written)) {
        assert_eq!(hex(present), hex(&bytes), "{name}: {what} is written in another way");
        let read: T = payload::decode(&bytes).unwrap();
        assert_eq!(hex(&payload::encode(&read).unwrap()), hex(&bytes), "{name}: {what} is read as something else");
        let refusal = payload::decode::<T>(&newer(&bytes)).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(refusal.contains("newer than this program knows") && refusal.contains("upgrade"), "{name}: {refusal}");
    }
}

/// Checks that stored bytes decode to the entry, and that the current format represents it too.
#[track_caller]
pub(crate) fn assert_entry(stored: &[u8], entry: &PartitionEntry) {
    assert_eq!(Partition::decode_command(stored).as_ref(), Ok(entry));
    assert_eq!(Partition::decode_command(&entry.encode().unwrap()).as_ref(), Ok(entry));
}

/// Like [`assert_entry`], for a snapshot.
#[track_caller]
pub(crate) fn assert_state<S: ReplicatedState + PartialEq + std::fmt::Debug>(stored: &[u8], state: &S) {
    assert_eq!(&S::decode(stored).unwrap(), state);
    assert_eq!(&S::decode(&state.encode().unwrap()).unwrap(), state);
}

/// As the release after this one would mark it.
fn newer(bytes: &[u8]) -> Vec<u8> {
    [&[bytes[0] + 1], &bytes[1..]].concat()
}

pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}

/// A configuration of two halves, with a learner.
pub(crate) fn joint() -> Membership {
    let halves = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3, 300])];
    let nodes: BTreeMap<u64, EmptyNode> = [1, 2, 3, 4, 300].map(|id| (id, EmptyNode::default())).into();
    Membership::new(halves, nodes).unwrap()
}

pub(crate) fn normal(bytes: Vec<u8>) -> EntryPayload {
    EntryPayload::Normal(LogPayload::from(bytes))
}

pub(crate) const LIMITS: PartitionLimits =
    PartitionLimits { feed_entries_max: 100, feed_age_ms_max: rollcall_presence::FEED_AGE_MS_MAX_DEFAULT };

/// Of a partition: the last format that has a snapshot of these logs, the newest that one may have, and that its commands may have.
pub(crate) const NOW: (u8, u8, u8) = (FEED_FORMAT_VERSION, PARTITION_FORMAT_VERSION, PARTITION_FORMAT_VERSION);

pub(crate) const BY: Owner = Owner { node: NodeId(1), incarnation: Incarnation(2) };

fn claim(id: &str) -> Operation {
    Operation::Claim(Box::new(ClaimDetails {
        client_id: ClientId::new(id).unwrap(),
        username: "alice".to_owned(),
        protocol: Protocol::V5,
        clean_start: true,
        keep_alive_s: 60,
        session_expiry_s: 300,
        peer: "192.0.2.1:50000".to_owned(),
        bind_account: true,
        will: None,
    }))
}

pub(crate) fn batch() -> Batch {
    let reason = DisconnectReason::KeepaliveTimeout;
    let release = Operation::Release { client_id: ClientId::new("a").unwrap(), epoch: Epoch(1), reason };
    Batch { owner: BY, first: OperationNumber(1), operations: vec![claim("a"), claim("b"), release] }
}

#[test]
fn format_1_proposal_and_outcome_encoding_is_stable() {
    hold("batch", &[("a batch on its way to a partition's leader", batch())]);
    let claimed = Outcome::Claimed { epoch: Epoch(1), displaced: None };
    hold("outcomes", &[("the outcomes of a batch", vec![claimed, Outcome::NotCurrent])]);

    let leave = ClusterChange::Leave { node: NodeId(4) };
    hold("change", &[("a change on its way to the cluster group's leader", leave)]);

    let entry = FeedEntry {
        position: FeedPosition { index: LogIndex(70_000), ordinal: 2 },
        at: ClusterTime(1000),
        client_id: ClientId::new("a").unwrap(),
        epoch: Epoch(1),
        owner: BY,
        transition: Transition::Connected,
        facts: None,
    };

    let facts = UnpackedConnectionDetails {
        connected_at: ClusterTime(1000),
        prev_epoch: Some(Epoch(300)),
        username: "alice".into(),
        peer: "192.0.2.1:50000".into(),
        session_expiry_s: 300,
        keep_alive_s: 60,
        protocol: Protocol::V5,
        clean_start: true,
    };

    let full = FeedEntry { facts: Some(facts.into()), ..entry };
    let what = "an entry of the feed, on its way to a follower";

    let present = payload::encode_as(FEED_FORMAT_VERSION, &full).unwrap();
    let bytes = stored_in(FEED_FORMAT_VERSION, "feed-entry", &[(what, present.clone())]).remove(0);
    assert_eq!(hex(&present), hex(&bytes));
    assert_eq!(payload::decode_up_to(FEED_FORMAT_VERSION, &bytes), Ok(full));

    let refusal = payload::decode_up_to::<FeedEntry>(FEED_FORMAT_VERSION, &newer(&bytes)).unwrap_err().to_string();
    assert!(refusal.contains("format version 3 is newer than this program knows (2); upgrade"), "{refusal}");
}

/// Applies the log of a file entry by entry, and holds what the replica has then against the snapshot of a file, and the
/// snapshots that earlier versions made of the same log.
pub(crate) fn apply_log<S: ReplicatedState>(
    name: &str,
    empty: S,
    (last_stored, known, commands): (u8, u8, u8),
    log: &[(&str, Entry)],
) {
    let written: Vec<_> =
        log.iter().map(|(what, entry)| (*what, payload::encode(&entry.to_layout()).unwrap())).collect();
    let replica = Replica::new(empty);
    let mut outcomes = Vec::new();
    for ((what, _), bytes) in written.iter().zip(stored(&format!("{name}-log"), &written)) {
        let Stored::<Entry>(entry) = payload::decode(&bytes).unwrap();
        outcomes.push((*what, replica.apply(&entry, true).unwrap()));
    }

    // Later formats have appended parts to an outcome.
    for (stored, (what, outcome)) in read_stored(1, &format!("{name}-log-outcomes")).iter().zip(&outcomes) {
        assert!(stored.is_empty() && outcome.is_empty() || outcome[1..].starts_with(&stored[1..]), "{what}");
    }

    let (last, membership, snapshot) = replica.snapshot(None).unwrap();
    assert_eq!((last, membership.membership()), (Some(log_id(3, 5)), &joint()));

    // A replica that gets the snapshot instead of the log goes on from the same state.
    for version in FORMAT_VERSION..=last_stored {
        let stored = read_stored(version, &format!("{name}-snapshot")).remove(0);
        replica.restore(last, membership.clone(), &stored).unwrap();
        assert_eq!(hex(&replica.snapshot(None).unwrap().2), hex(&snapshot), "read from version {version}");
    }

    let unknown = [&[known + 1], &snapshot[1..]].concat();
    let refusal = replica.restore(last, membership, &unknown).unwrap_err().to_string();
    assert!(refusal.contains(&format!("format version {} is newer", known + 1)), "{refusal}");
    let EntryPayload::Normal(command) = &log.last().unwrap().1.payload else { panic!("the last entry is a command") };
    let unknown = [&[commands + 1], &command.as_ref()[1..]].concat();
    let entry = Entry::new(log_id(3, 6), normal(unknown));
    let refusal = replica.apply(&entry, true).unwrap_err().to_string();
    assert!(refusal.contains(&format!("format version {} is newer", commands + 1)), "{refusal}");
    assert_eq!(replica.position().index, 5, "nothing of it was applied");
}

#[test]
fn a_keep_alive_change_of_format_2_is_read_and_applied() {
    let change =
        Operation::ChangeKeepAlive { client_id: ClientId::new("a").unwrap(), epoch: Epoch(1), keep_alive_s: 1200 };
    let with = Batch { operations: vec![claim("a"), change], ..batch() };
    let outcomes = vec![Outcome::Claimed { epoch: Epoch(1), displaced: None }, Outcome::Changed];

    let command = PartitionCommand { at: ClusterTime(1000), batches: vec![with.clone()], housekeeping: Vec::new() };
    let entry = PartitionEntry {
        presence: command,
        retained: RetainedCommand::default(),
        restore: None,
        identities: None,
        fleets: None,
    };

    let stored = read_stored(2, "keep-alive");
    assert_eq!(payload::decode_up_to::<Batch>(PARTITION_FORMAT_VERSION, &stored[0]), Ok(with));
    assert_entry(&stored[1], &entry);

    let mut partition = Partition::new(PartitionId(3), LIMITS);
    assert_eq!(partition.apply(LogIndex(1), entry).presence, [outcomes]);
    assert_eq!(partition.presence.record("a").unwrap().keep_alive_s(), 1200);
}

#[test]
fn guarded_claims_and_feed_limit_changes_of_format_3_are_read() {
    let Operation::Claim(details) = claim("a") else { unreachable!() };
    let guarded = Batch { operations: vec![Operation::GuardedClaim(details)], ..batch() };
    let bound = MaintenanceStep::BoundFeed { entries_max: 70_000 };
    let entry = |batches, housekeeping| {
        let presence = PartitionCommand { at: ClusterTime(1000), batches, housekeeping };
        PartitionEntry { presence, retained: RetainedCommand::default(), restore: None, identities: None, fleets: None }
    };

    let entries = [entry(vec![guarded.clone()], Vec::new()), entry(Vec::new(), vec![bound])];
    let stored = read_stored(3, "guarded");
    assert_eq!(payload::decode_up_to::<Batch>(PARTITION_FORMAT_VERSION, &stored[0]), Ok(guarded));
    assert_entry(&stored[1], &entries[0]);
    assert_entry(&stored[2], &entries[1]);
}

#[test]
fn the_real_time_offset_of_format_5_is_read() {
    let mut partition = Partition::new(PartitionId(3), LIMITS);
    let entry = |at, first, operations, housekeeping| {
        let batches = vec![Batch { owner: BY, first: OperationNumber(first), operations }];
        let presence = PartitionCommand { at: ClusterTime(at), batches, housekeeping };
        PartitionEntry { presence, retained: RetainedCommand::default(), restore: None, identities: None, fleets: None }
    };

    let entries = [
        entry(1000, 1, vec![claim("a")], Vec::new()),
        entry(2000, 2, vec![claim("b")], vec![MaintenanceStep::RealTime { ahead_ms: 3_600_000 }]),
    ];

    for (index, entry) in (1..).map(LogIndex).zip(&entries) {
        partition.apply(index, entry.clone());
    }

    let stored = read_stored(5, "real-time");
    assert_entry(&stored[0], &entries[1]);
    assert_state(&stored[1], &partition);

    let read = <Partition as ReplicatedState>::decode(&stored[1]).unwrap();
    let since = |id| read.presence.clients().summary(&ClientId::new(id).unwrap()).map(|facts| facts.since);
    assert_eq!((since("a"), since("b")), (Some(ClusterTime(1000)), Some(ClusterTime(3_602_000))));

    let feed_entries = read.presence.feed().after(None, 9).unwrap();
    let feed_entries: Vec<_> = feed_entries.iter().map(|entry| entry.in_real_time(read.presence.real_time())).collect();
    let connected_at = |entry: &FeedEntry| entry.facts.as_ref().map(rollcall_presence::ConnectionDetails::connected_at);
    assert_eq!((feed_entries[0].at, connected_at(&feed_entries[0])), (ClusterTime(1000), Some(ClusterTime(1000))));
    assert_eq!(
        (feed_entries[1].at, connected_at(&feed_entries[1])),
        (ClusterTime(3_602_000), Some(ClusterTime(3_602_000)))
    );
}

/// A record records how the connection before it ended, and so does the answer about one client.
#[test]
fn a_client_that_came_back_is_stored_and_reported_in_format_3() {
    let mut partition = Partition::new(PartitionId(3), LIMITS);
    let Operation::Claim(details) = claim("a") else { unreachable!() };

    let release = Operation::Release {
        client_id: details.client_id.clone(),
        epoch: Epoch(1),
        reason: DisconnectReason::KeepaliveTimeout,
    };

    let mut apply = |index, first, operations| {
        let batches = vec![Batch { owner: BY, first: OperationNumber(first), operations }];
        let presence = PartitionCommand { at: ClusterTime(1000 * index), batches, housekeeping: Vec::new() };
        partition.apply(
            LogIndex(index),
            PartitionEntry {
                presence,
                retained: RetainedCommand::default(),
                restore: None,
                identities: None,
                fleets: None,
            },
        );
    };
    apply(1, 1, vec![Operation::GuardedClaim(details.clone()), release]);
    apply(2, 3, vec![Operation::GuardedClaim(details.clone())]);

    let seen = PartitionResponse {
        index: LogIndex(2),
        result: query_state(&partition, &PartitionQuery::Client(details.client_id.clone())),
    };

    let ended = Offline { at: ClusterTime(1000), reason: DisconnectReason::KeepaliveTimeout };
    assert!(
        matches!(&seen.result, PartitionQueryResult::Client(Some((facts, Some(end)))) if facts.online() && *end == ended)
    );

    let stored = read_stored(3, "client");
    assert_state(&stored[0], &partition);
    assert_eq!(hex(&stored[1]), hex(&payload::encode(&PartitionQuery::Client(details.client_id.clone())).unwrap()));
    assert_eq!(hex(&stored[2]), hex(&payload::encode(&seen).unwrap()));
}

#[test]
fn format_1_partition_log_replay_is_stable() {
    let command = |at, batches, housekeeping| {
        let at = ClusterTime(at);
        normal(payload::encode(&PartitionCommand { at, batches, housekeeping }).unwrap())
    };

    let fence = vec![MaintenanceStep::Fence { node: BY.node, up_to: BY.incarnation }];
    let log = [
        ("the first members", Entry::new(log_id(1, 1), EntryPayload::Membership(joint()))),
        ("a leader begins", Entry::new(log_id(2, 2), EntryPayload::Blank)),
        ("clients connect, one goes", Entry::new(log_id(2, 3), command(1000, vec![batch()], Vec::new()))),
        ("another leader begins", Entry::new(log_id(3, 4), EntryPayload::Blank)),
        ("the node is lost", Entry::new(log_id(3, 5), command(2000, Vec::new(), fence))),
    ];
    apply_log("partition", Partition::new(PartitionId(3), LIMITS), NOW, &log);
}

#[test]
fn the_sessions_of_a_partition_are_stored_in_format_6() {
    let mut partition = Partition::new(PartitionId(3), LIMITS);
    let Operation::Claim(details) = claim("b") else { unreachable!() };

    let operations = vec![claim("a"), Operation::SessionClaim(details)];
    let batches = vec![Batch { owner: BY, first: OperationNumber(1), operations }];
    let presence = PartitionCommand { at: ClusterTime(1000), batches, housekeeping: Vec::new() };
    partition.apply(
        LogIndex(1),
        PartitionEntry {
            presence,
            retained: RetainedCommand::default(),
            restore: None,
            identities: None,
            fleets: None,
        },
    );

    assert_state(&read_stored(6, "partition-sessions")[0], &partition);
}

#[test]
fn a_missing_device_key_is_stored_as_fifteen_bytes() {
    let key = DeviceKey::absent([7; 15]);
    assert_eq!(hex(&postcard::to_vec(&key).unwrap()), "0f070707070707070707070707070707");
    assert_eq!(key.reveal(), None);
}

#[test]
fn device_identities_are_stored_in_format_7() {
    let update = |only_if, enabled| IdentityUpdate {
        only_if,
        enabled,
        primary_key: KeyUpdate::Set(DeviceKey::from([1; 32])),
        secondary_key: KeyUpdate::Initial(DeviceKey::from([2; 32])),
        properties: Some(Box::new([("site".to_owned(), "north".to_owned())])),
    };

    let changes = [
        ("a", IdentityChange::Put(update(Precondition::Absent, None))),
        ("a", IdentityChange::Put(update(Precondition::Present, Some(false)))),
        ("b", IdentityChange::Restore(update(Precondition::None, None).resolve(None, 5))),
        ("c", IdentityChange::Delete),
    ];

    let changes = changes.map(|(id, change)| (ClientId::new(id).unwrap(), change)).to_vec();
    let batches = vec![Batch { owner: BY, first: OperationNumber(1), operations: vec![claim("a")] }];
    let entry = PartitionEntry {
        presence: PartitionCommand { at: ClusterTime(1000), batches, housekeeping: Vec::new() },
        retained: RetainedCommand::default(),
        restore: None,
        identities: Some(IdentityCommand { bytes_max: 1 << 20, changes }),
        fleets: None,
    };

    let mut partition = Partition::new(PartitionId(3), LIMITS);
    let outcome = partition.apply(LogIndex(1), entry.clone());
    assert_eq!(PartitionOutcome::decode(&Partition::encode_outcome(&outcome).unwrap()), Ok(outcome));

    let stored = read_stored(7, "partition-identities");
    assert_entry(&stored[0], &entry);
    assert_state(&stored[2], &partition);

    let changes = vec![(ClientId::new("a").unwrap(), IdentityChange::Merge(update(Precondition::None, None)))];
    let merge = PartitionEntry { identities: Some(IdentityCommand { bytes_max: 1 << 20, changes }), ..entry };
    assert_entry(&read_stored(9, "property-merge")[0], &merge);
}

#[test]
fn the_user_name_of_an_identity_is_stored_in_format_10() {
    let update = IdentityUpdate {
        only_if: Precondition::None,
        enabled: Some(false),
        primary_key: KeyUpdate::Set(DeviceKey::from([1; 32])),
        secondary_key: KeyUpdate::Initial(DeviceKey::from([2; 32])),
        properties: None,
    };

    let change = IdentityChange::PutWithUsername { update, merge: true, username: Some("ada".to_owned()) };
    let entry = PartitionEntry {
        presence: PartitionCommand { at: ClusterTime(1000), batches: Vec::new(), housekeeping: Vec::new() },
        retained: RetainedCommand::default(),
        restore: None,
        identities: Some(IdentityCommand { bytes_max: 1 << 20, changes: vec![(ClientId::new("a").unwrap(), change)] }),
        fleets: None,
    };

    let mut partition = Partition::new(PartitionId(3), LIMITS);
    partition.apply(LogIndex(1), entry.clone());
    let changes = partition.identities.clone().into_restored().collect();
    let restore = PartitionEntry { identities: Some(IdentityCommand { bytes_max: 1 << 20, changes }), ..entry.clone() };

    let written = [
        ("an entry that sets a user name", entry.encode().unwrap()),
        ("an entry that restores it", restore.encode().unwrap()),
        ("the state of the partition", ReplicatedState::encode(&partition).unwrap()),
    ];
    let stored = stored_in(10, "identity-username", &written);
    for ((what, present), bytes) in written.iter().zip(&stored) {
        assert_eq!((hex(present), present[0]), (hex(bytes), 10), "{what} is written in another way");
    }

    assert_eq!(Partition::decode_command(&stored[0]), Ok(entry));
    assert_eq!(Partition::decode_command(&stored[1]), Ok(restore));
    assert_eq!(<Partition as ReplicatedState>::decode(&stored[2]).unwrap(), partition);
}
