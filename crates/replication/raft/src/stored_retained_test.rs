//! As `stored_test.rs`, of the retained messages of a partition, and of the parts of a backup that bring them and clients.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::{
    backup::{restore::partition_parts, restore_client::RestoreProposal},
    payload,
    replica::{
        ReplicatedState,
        partition::{Partition, PartitionEntry},
        restore::{RestoreOutcome, RestorePart},
    },
    stored_test::{BY, LIMITS, NOW, apply_log, assert_entry, assert_state, batch, hold, joint, log_id, normal},
};
use openraft::entry::RaftEntry as _;
use rollcall_presence::PartitionCommand;
use rollcall_retained::{
    RetainedBatch, RetainedCommand, RetainedLimits, RetainedOperation, RetainedOutcome, RetainedRefusal, WritePosition,
    WriterKey,
};
use rollcall_storage::{Entry, EntryPayload};
use rollcall_test_stored_bytes::{hex, read_stored, stored_in};
use rollcall_types::{
    BackupId, ClusterTime, Epoch, Incarnation, LogIndex, Message, MessageProperties, NodeId, PartitionId, QoS,
    RetainedVersion,
};

fn retained_message(topic: &str, expiry_s: Option<u32>) -> RetainedOperation {
    RetainedOperation::from_message(&Message {
        topic: topic.to_owned(),
        payload: vec![0, 1, 255],
        qos: QoS::AtLeastOnce,
        retain: true,
        properties: MessageProperties {
            utf8_payload: true,
            expiry_s,
            content_type: Some("text/plain".to_owned()),
            response_topic: Some("answers".to_owned()),
            correlation_data: Some(vec![7]),
            user: vec![("key".to_owned(), "value".to_owned())],
        },
    })
}

/// Which part of a backup is applied, and when, is part of the rules.
#[test]
fn backup_part_encoding_and_replay_are_stable() {
    let mut old = Partition::new(PartitionId(3), LIMITS);
    let retained = RetainedCommand { limits: RetainedLimits::default(), batches: vec![retained_batch(1)] };
    let presence = PartitionCommand { at: ClusterTime(1000), batches: vec![batch()], housekeeping: Vec::new() };
    old.apply(LogIndex(1), PartitionEntry { presence, retained, restore: None, identities: None, fleets: None });

    let backup = BackupId([7; 16]);
    let (time, parts, _) =
        partition_parts(backup, &ReplicatedState::encode(&old).unwrap(), Default::default()).unwrap();
    let parts: Vec<RestorePart> = parts.collect();
    assert_eq!((time, parts.len(), parts[1].last), (ClusterTime(1000), 2, true));

    let proposal =
        RestoreProposal { min_time: time, fences: vec![(NodeId(1), Incarnation(3))], part: parts[1].clone() };
    let entry = |part: &RestorePart| {
        let presence = PartitionCommand { at: ClusterTime(2000), batches: Vec::new(), housekeeping: Vec::new() };
        PartitionEntry {
            presence,
            retained: RetainedCommand::default(),
            restore: Some(part.clone()),
            identities: None,
            fleets: None,
        }
    };

    let mut new = Partition::new(PartitionId(3), LIMITS);
    let mut apply = |part: &RestorePart| new.apply(LogIndex(1), entry(part)).restore.unwrap();
    let at = |next, done| RestoreOutcome::Progress { next, done };
    assert_eq!(apply(&parts[1]), at(0, false), "too early");
    assert_eq!(apply(&parts[0]), at(1, false));

    let other = RestorePart { backup: BackupId([8; 16]), ..parts[0].clone() };
    assert_eq!(apply(&other), at(1, false), "one that has brought nothing gives way");
    assert_eq!(apply(&parts[0]), at(1, false));
    assert_eq!(apply(&parts[1]), at(2, true));
    assert_eq!(apply(&parts[1]), at(2, true), "late");
    assert_eq!(apply(&RestorePart { number: 2, ..parts[1].clone() }), at(2, true), "beyond the end");
    assert_eq!(apply(&other), RestoreOutcome::OtherBackup);

    let mut used = old.clone();
    let outcome = used.apply(LogIndex(2), entry(&parts[0]));
    assert_eq!((outcome.restore, used.restore_progress), (Some(RestoreOutcome::NotEmpty), None));
    assert_eq!((new.presence.online_count(), new.retained.len()), (0, 2));

    let outcomes = [at(300, false), at(300, true), RestoreOutcome::NotEmpty, RestoreOutcome::OtherBackup];
    for version in [2, 3] {
        let stored = read_stored(version, "restore");
        assert_eq!(payload::decode_up_to::<RestoreProposal>(2, &stored[0]), Ok(proposal.clone()));
        assert_entry(&stored[1], &entry(&parts[1]));
        assert_eq!(payload::decode_up_to::<[RestoreOutcome; 4]>(2, &stored[2]), Ok(outcomes));
        assert_state(&stored[4], &new);
    }

    // A proposal and its outcomes are still sent in these bytes.
    let stored = read_stored(3, "restore");
    assert_eq!(hex(&payload::encode_as(2, &proposal).unwrap()), hex(&stored[0]));
    assert_eq!(hex(&payload::encode_as(2, &outcomes).unwrap()), hex(&stored[2]));
}

fn retained_batch(number: u64) -> RetainedBatch {
    let operations = vec![
        retained_message("a/b", None),
        retained_message("a/c", Some(60)),
        RetainedOperation::Clear { topic: "a/d".to_owned() },
    ];
    RetainedBatch { source: BY, number, operations }
}

#[test]
fn format_1_retained_message_encoding_and_replay_are_stable() {
    hold("retained-batch", &[("a batch on its way to a partition's leader", retained_batch(300))]);
    let refused = [RetainedRefusal::Messages, RetainedRefusal::Bytes].map(RetainedOutcome::Refused);
    let outcomes =
        [vec![RetainedOutcome::Stored, RetainedOutcome::Cleared, RetainedOutcome::Superseded], refused.into()];
    hold("retained-outcomes", &[("the outcomes of a batch", outcomes.concat())]);

    let entry = |at, batches, limits, retained| {
        let presence = PartitionCommand { at: ClusterTime(at), batches, housekeeping: Vec::new() };
        let retained = RetainedCommand { limits, batches: retained };
        normal(PartitionEntry { presence, retained, restore: None, identities: None, fleets: None }.encode().unwrap())
    };

    let wide = RetainedLimits { messages: 0, bytes: 70_000 };
    let tight = RetainedLimits { messages: 2, bytes: 0 };
    let more = RetainedBatch { operations: vec![retained_message("a/e", None)], ..retained_batch(2) };
    let log = [
        ("the first members", Entry::new(log_id(1, 1), EntryPayload::Membership(joint()))),
        ("a leader begins", Entry::new(log_id(2, 2), EntryPayload::Blank)),
        ("beside clients", Entry::new(log_id(2, 3), entry(1000, vec![batch()], wide, vec![retained_batch(1)]))),
        (
            "a retry, and one too many",
            Entry::new(log_id(3, 4), entry(2000, vec![], tight, vec![retained_batch(1), more])),
        ),
        ("one has expired", Entry::new(log_id(3, 5), entry(61_000, vec![batch()], wide, vec![]))),
    ];

    apply_log("partition-retained", Partition::new(PartitionId(3), LIMITS), NOW, &log);
}

#[test]
fn the_versions_of_topics_are_stored_in_format_8_and_survive_a_snapshot() {
    let delayed = |topic: &str| {
        let topic = topic.to_owned();
        let properties = MessageProperties::default();
        let message = Message { topic, payload: vec![1], qos: QoS::AtLeastOnce, retain: true, properties };
        RetainedOperation::StoreDelayed(Box::new(message), RetainedVersion { generation: 5, position: 2 })
    };

    let operations = vec![
        RetainedOperation::NextGeneration,
        RetainedOperation::AdvanceGeneration(5),
        RetainedOperation::Clear { topic: "cleared".to_owned() },
        delayed("cleared"),
        delayed("unchanged"),
    ];

    let outcomes = round_trip(8, "retained-versions", operations);
    assert_eq!(outcomes[3..], [RetainedOutcome::Outdated, RetainedOutcome::Stored]);
}

#[test]
fn the_order_of_writes_is_stored_in_format_9_and_survives_a_snapshot() {
    let topic = "a".to_owned();
    let properties = MessageProperties::default();
    let message = Message { topic, payload: vec![1], qos: QoS::AtLeastOnce, retain: true, properties };
    let positions = [WritePosition::of_will(Epoch(7)), WritePosition::of_publish(Epoch(7))];
    let mut operations = Vec::from(positions.map(|position| RetainedOperation::ordered(&message, "car", position)));
    operations.push(RetainedOperation::AdvanceWriter(WriterKey::new("car", "b"), positions[0]));

    let outcomes = round_trip(9, "retained-write-order", operations);
    assert_eq!(outcomes, [RetainedOutcome::Stored, RetainedOutcome::Outdated, RetainedOutcome::Stored]);
}

/// Applies the operations, and compares their entry and the resulting snapshot with the stored bytes.
fn round_trip(format: u8, name: &str, operations: Vec<RetainedOperation>) -> Vec<RetainedOutcome> {
    let batches = vec![RetainedBatch { operations, ..retained_batch(1) }];
    let retained = RetainedCommand { limits: RetainedLimits::default(), batches };
    let presence = PartitionCommand { at: ClusterTime(1000), batches: Vec::new(), housekeeping: Vec::new() };
    let entry = PartitionEntry { presence, retained, restore: None, identities: None, fleets: None };
    let mut state = Partition::new(PartitionId(3), LIMITS);
    let mut outcome = state.apply(LogIndex(1), entry.clone());

    let written = [("an entry", entry.encode().unwrap()), ("its state", ReplicatedState::encode(&state).unwrap())];
    let stored = stored_in(format, name, &written);
    assert_eq!(Partition::decode_command(&stored[0]).unwrap(), entry);
    assert_eq!(Partition::decode(&stored[1]).unwrap().retained, state.retained);

    outcome.retained.remove(0)
}

#[test]
fn the_origin_of_a_message_is_stored_in_format_8() {
    let mut operation = retained_message("a", None);
    operation.set_origin(1_700_000_000_000, "car 1");
    let stored = stored_in(8, "retained-origin", &[("an operation", payload::encode(&operation).unwrap())]);
    assert_eq!(payload::decode::<RetainedOperation>(&stored[0]).unwrap(), operation);
}
