//! A record that a republish sink repeats takes effect once.

use rollcall_test_stored_bytes::{hold_in, stored_in};

use crate::world::*;

const OTHER_GROUP: InboxGroup = InboxGroup(3);

fn world() -> World {
    World::limited(10, 1 << 20, u64::MAX).with_policy(QueuePolicy::DropNewest)
}

fn record(number: u64) -> RecordSequence {
    RecordSequence { stream: "0-1-2".into(), number, removed_before: 0 }
}

fn message(number: u64) -> Operation {
    let publish = publish("t", &format!("m{number}"), ExactlyOnce);
    let other_groups = vec![(OTHER_GROUP, publish.to.clone())];
    let action = RepublishAction::Publish { publish: Some(publish), other_groups };
    Operation::Republish(Box::new(Republish { record: record(number), action }))
}

/// Two records for each sink.
fn records(number: u64, sinks: &[&str]) -> Operation {
    let spools = sinks.iter().map(|name| SpoolId::Sink((*name).into())).collect();
    let export = Export { record: Arc::new(EncodedRecord(vec![1])), unix_ms: 1, spools, dropped: Vec::new() };
    Operation::Republish(Box::new(Republish {
        record: record(number),
        action: RepublishAction::Export(vec![export; 2]),
    }))
}

#[test]
fn a_repeated_message_is_queued_and_relayed_once() {
    let mut world = world();
    world.subscriber("car", "t");
    world.operate_all([1, 1, 0, 1, 0, 2].map(message).to_vec());
    assert_eq!(world.inbox("car"), "0:m1 1:m0 2:m2");
    assert_eq!(world.text(Reader::Group(OTHER_GROUP)), "0:m1 1:m0 2:m2");
    assert_eq!([2, 3].map(|number| world.state.has_republished(&record(number))), [true, false]);
}

#[test]
fn each_spool_stores_the_records_of_a_message_once() {
    let mut world = world();
    world.operate_all(vec![records(0, &["a"]), records(0, &["a", "b"]), records(1, &["b"])]);
    let count = |name: &str| world.state.spools().all()[&SpoolId::Sink(name.into())].tail.sequence;
    assert_eq!(["a", "b"].map(count), [2, 4]);
    assert!(!world.state.has_republished(&record(0)), "the subscribers do not have it yet");
}

#[test]
fn the_commands_and_their_state_keep_their_bytes() {
    let mut world = world();
    world.operate_all(vec![records(4, &["a"]), message(4)]);
    hold_in(8, "republish-log", &world.log.iter().map(|entry| ("entry", entry.clone())).collect::<Vec<_>>());
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(8, "republish-snapshot", &[("after the log", snapshot.clone())]), [snapshot]);
}
