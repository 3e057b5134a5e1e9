//! As `stored_test.rs`, of the cluster group.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::{
    payload::{self, CLUSTER_FORMAT_VERSION, FORMAT_VERSION},
    replica::ReplicatedState,
    stored_test::{apply_log, assert_state, joint, log_id, normal},
};
use openraft::entry::RaftEntry as _;
use rollcall_cluster::{
    Actor, BlockKind, BlockRule, ClusterChange, ClusterCommand, ClusterState, Condition, ManagedChange, ManagedRequest,
    RestoreStep, RestoredItem, Role, User,
};
use rollcall_storage::{Entry, EntryPayload};
use rollcall_test_stored_bytes::{hex, read_stored};
use rollcall_types::{BackupId, ClusterTime, LogIndex, NodeId, PartitionId, WallTime};
use std::collections::{BTreeMap, BTreeSet};

#[test]
fn format_1_cluster_log_replay_is_stable() {
    let command = |at, change| {
        let at = ClusterTime(at);
        normal(payload::encode(&ClusterCommand { at, change }).unwrap())
    };

    let user = User { username: "dev".to_owned(), password_hash: "$argon2id$".to_owned(), role: Role::Viewer };
    let form = ClusterChange::Form(Box::new(founding()));
    let log = [
        ("the first members", Entry::new(log_id(1, 1), EntryPayload::Membership(joint()))),
        ("a leader begins", Entry::new(log_id(2, 2), EntryPayload::Blank)),
        ("the cluster is founded", Entry::new(log_id(2, 3), command(1000, form))),
        ("another leader begins", Entry::new(log_id(3, 4), EntryPayload::Blank)),
        ("a user", Entry::new(log_id(3, 5), command(2000, ClusterChange::PutUser(user)))),
    ];

    let versions = (FORMAT_VERSION, CLUSTER_FORMAT_VERSION, CLUSTER_FORMAT_VERSION);
    apply_log("cluster", ClusterState::default(), versions, &log);
}

#[test]
fn a_managed_change_of_format_2_is_read_and_applied() {
    let by = Actor { name: "root".to_owned(), source: "192.0.2.1".to_owned(), node: "n1".to_owned() };
    let change = ManagedChange::PutBlockRule(Box::new(block_rule()));
    let managed = ManagedRequest { by, request: 7, only_if: Condition::Absent, change };
    let change = ClusterChange::Manage(Box::new(managed));
    let command =
        payload::encode_as(change.format_version(), &ClusterCommand { at: ClusterTime(2000), change }).unwrap();

    let mut state = ClusterState::default();
    let form = ClusterCommand { at: ClusterTime(1000), change: ClusterChange::Form(Box::new(founding())) };
    ReplicatedState::apply(&mut state, LogIndex(1), form);

    let stored = read_stored(2, "cluster-managed");
    assert_eq!((command[0], hex(&command[1..])), (10, hex(&stored[0][1..])));

    ReplicatedState::apply(&mut state, LogIndex(2), ClusterState::decode_command(&stored[0]).unwrap());
    assert_state(&stored[1], &state);
    assert_eq!(state.access().block_rules().len(), 1);
}

#[test]
fn format_5_stores_the_real_time_offset_without_early_expiry() {
    let mut state = ClusterState::default();
    let mut apply = |at, change: ClusterChange| {
        let command = ClusterCommand { at: ClusterTime(at), change };
        let bytes = payload::encode_as(command.change.format_version(), &command).unwrap();
        ReplicatedState::apply(&mut state, LogIndex(at), ClusterState::decode_command(&bytes).unwrap());
        let snapshot = ReplicatedState::encode(&state).unwrap();
        assert_eq!(<ClusterState as ReplicatedState>::decode(&snapshot).unwrap(), state);
        (snapshot, bytes, state.access().block_rules().len())
    };

    let change = ManagedChange::PutBlockRule(Box::new(block_rule()));
    let managed = ManagedRequest { by: Actor::default(), request: 7, only_if: Condition::Absent, change };
    apply(1000, ClusterChange::Form(Box::new(founding())));
    assert_eq!(apply(2000, ClusterChange::Manage(Box::new(managed))).2, 1);

    // The leader's clock is wrong for a while.
    let (snapshot, command, rules) = apply(3000, ClusterChange::RealTime { ahead_ms: 3_600_000 });
    assert_eq!(rules, 1);

    let written = [("real time is noted", command), ("the state of the cluster group with it", snapshot)];
    for ((what, present), bytes) in written.iter().zip(read_stored(5, "cluster-real-time")) {
        assert_eq!(hex(&present[1..]), hex(&bytes[1..]), "{what} is written in another way");
    }

    assert_eq!(apply(4000, ClusterChange::RealTime { ahead_ms: -2000 }).2, 1);
    assert_eq!(apply(10_000, ClusterChange::RealTime { ahead_ms: -2001 }).2, 1, "by cluster time it has expired");
    assert_eq!(apply(11_002, ClusterChange::RealTime { ahead_ms: -2000 }).2, 0);
}

#[test]
fn the_cluster_snapshot_includes_restore_progress() {
    let mut state = ClusterState::default();
    let mut apply = |index, change| {
        let command = ClusterCommand { at: ClusterTime(1000 + index), change };
        let bytes = payload::encode_as(command.change.format_version(), &command).unwrap();
        ReplicatedState::apply(&mut state, LogIndex(index), ClusterState::decode_command(&bytes).unwrap());
        let snapshot = ReplicatedState::encode(&state).unwrap();
        assert_eq!(<ClusterState as ReplicatedState>::decode(&snapshot).unwrap(), state);
        state.is_restoring()
    };

    let backup = BackupId([7; 16]);
    let by = Actor::default();
    let user = User { username: "dev".to_owned(), password_hash: "$argon2id$".to_owned(), role: Role::Admin };
    let step = |step| ClusterChange::Restore(Box::new(step));
    assert!(!apply(1, ClusterChange::Form(Box::new(founding()))));
    assert!(apply(2, step(RestoreStep::Begin { backup, partitions: 1, by, attempt: 1 })));

    let items = vec![RestoredItem::User(user)];
    assert!(apply(3, step(RestoreStep::Accounts { backup, number: 0, items })));
    assert!(!apply(4, step(RestoreStep::Complete { backup, accounts: 1 })));
}

#[test]
fn inbox_groups_come_with_the_snapshot_of_the_cluster_group_in_format_6() {
    let mut state = ClusterState::default();
    let changes =
        [ClusterChange::Form(Box::new(founding())), ClusterChange::FoundInboxes { asked: [NodeId(1)].into() }];
    for (index, change) in (1..).zip(changes) {
        ReplicatedState::apply(&mut state, LogIndex(index), ClusterCommand { at: ClusterTime(1000), change });
    }

    assert_state(&read_stored(6, "cluster-inboxes")[0], &state);
}

#[test]
fn the_snapshot_of_the_cluster_group_ends_in_sections_in_format_7() {
    let mut state = ClusterState::default();
    let asked = BTreeSet::from([NodeId(1)]);
    let changes = [
        ClusterChange::Form(Box::new(founding())),
        ClusterChange::FoundInboxes { asked: asked.clone() },
        ClusterChange::AdoptFormat { version: 7, asked },
    ];

    for (index, change) in (1..).zip(changes) {
        ReplicatedState::apply(&mut state, LogIndex(index), ClusterCommand { at: ClusterTime(1000), change });
    }

    assert_state(&read_stored(7, "cluster-sections")[0], &state);
}

#[test]
fn deletions_of_users_are_stored_only_after_format_7_is_adopted() {
    let mut state = ClusterState::default();
    let asked = BTreeSet::from([NodeId(1)]);
    let put_and_delete = |name: &str| {
        let user = User { username: name.to_owned(), password_hash: "$argon2id$".to_owned(), role: Role::Client };
        [ClusterChange::PutUser(user), ClusterChange::DeleteUser { username: name.to_owned() }]
    };

    let changes = [ClusterChange::Form(Box::new(founding())), ClusterChange::FoundInboxes { asked: asked.clone() }]
        .into_iter()
        .chain(put_and_delete("before"))
        .chain([ClusterChange::AdoptFormat { version: 7, asked }])
        .chain(put_and_delete("after"));
    for (index, change) in (1..).zip(changes) {
        ReplicatedState::apply(&mut state, LogIndex(index), ClusterCommand { at: ClusterTime(1000), change });
    }

    let deletions = ["before", "after"].map(|name| state.deleted_users().last_deletion(name));
    assert_eq!(deletions, [None, Some(ClusterTime(1000))]);

    assert_state(&read_stored(7, "cluster-deleted-users")[0], &state);
}

fn block_rule() -> BlockRule {
    BlockRule {
        name: "b".to_owned(),
        kind: BlockKind::Username,
        include: "mallory".to_owned(),
        excludes: Vec::new(),
        expires_at: Some(WallTime::from_unix_ms(9000)),
        remark: String::new(),
    }
}

fn founding() -> rollcall_cluster::ClusterBootstrap {
    let member = rollcall_cluster::BootstrapMember {
        id: NodeId(1),
        name: rollcall_types::NodeName("n1".to_owned()),
        directory: rollcall_cluster::DirectoryId([1; 16]),
        addresses: rollcall_cluster::NodeAddresses::default(),
    };

    rollcall_cluster::ClusterBootstrap {
        cluster_id: "0123456789abcdef0123456789abcdef".to_owned(),
        name: "main".to_owned(),
        partitions: 1,
        replicas: 1,
        lease_ms: 4000,
        members: vec![member],
        placement: BTreeMap::from([(PartitionId(0), vec![NodeId(1)])]),
        users: Vec::new(),
        policies: Vec::new(),
        offline_record_keep_s: 60,
    }
}
