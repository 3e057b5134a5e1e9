//! The bytes of entries, outcomes, snapshots and questions, as they were once written.

use std::collections::BTreeSet;

use rollcall_test_stored_bytes::{decode, encode, hold_in, stored_in};

use crate::world::*;

const VERSION: u8 = 6;

/// Has every kind of step and outcome, and leaves something in every part of the state.
fn history() -> World {
    let mut world = World::limited(3, 1 << 20, 0);
    world.now = ClusterTime(1_700_000_000_123);
    world.node = NodeId(1);
    world.operate(Operation::Attach(connection("car", 1).into()));
    world.housekeep(InboxMaintenance::SetLimits(InboxLimits { messages: 3, bytes: 1 << 20, group_bytes: 1 << 30 }));
    world.housekeep(restore(0, "saved"));
    world.subscriber("away", JOBS);
    world.fence();
    world.apply(world.log[1].steps.clone());
    world.publish_times(2, job("orphan", AtLeastOnce));
    world.housekeep(InboxMaintenance::Reassign(JOBS.into()));
    world.housekeep(InboxMaintenance::RemoveOrphans(1));

    let [car, _, gone] = ["car", "van", "gone"].map(|name| world.subscriber(name, JOBS));
    world.subscribe(car, Subscription { subscription_id: NonZeroU32::new(300), no_local: true, ..with_retained("#") });
    world.operate(copy(car, &["a", "b"]));
    world.publish(expiring(retained("t", "brief"), 1));
    for hash in 0..4 {
        let mut job = Publish { id: 70 + hash, publisher: Some((client("car"), Epoch(1))), ..job("job", ExactlyOnce) };
        job.to.choice = MemberChoice::ByHash(hash);
        world.report(Progress { released: vec![NonZeroU16::MIN], ..below(car, 0) });
        world.operate(accept(car, job));
    }
    world.housekeep(InboxMaintenance::Relayed(InboxGroup(3), 3));
    world.operate(Operation::Send(client("car"), Epoch(1), direct("direct", 5)));
    let AttachResult { attachment: car, next, .. } = world.attach(connection("car", 2));

    let new = world.attach(Attach { expects_import: true, session: Epoch(0), ..connection("new", 4) }).attachment;
    world.subscribe(new, subscription("t", ExactlyOnce));

    let messages = vec![(4, None), (6, Some(direct("imported", 8)))];
    let import = Import { messages, sent_below: 5, awaiting_pubrel: vec![NonZeroU16::MAX], is_last: false };
    world.operate(Operation::Import(new, import.into()));
    world.housekeep(from_group(0, 1, vec![publish("t", "taken", ExactlyOnce)]));
    world.housekeep(from_feed(vec![publish("t", "will", AtLeastOnce)], &[("van", 5)], &[("sensor", 6)]));
    world.report(Progress { finished: vec![next], received: vec![next - 1], ..below(car, 1) });
    world.operate(Operation::Unsubscribe(gone, vec![JOBS.into()]));

    world.detach(gone, 1, 20);
    world.housekeep(InboxMaintenance::Revoke(client("gone"), Epoch(1), "t".into()));
    world.housekeep(InboxMaintenance::Delete(client("gone"), Epoch(1)));
    world.now = world.now.plus_ms(2000);
    world.housekeep(InboxMaintenance::Expire(100));
    world
}

#[test]
fn the_stored_log_gives_the_stored_outcomes_and_the_stored_snapshot() {
    let world = history();
    hold_in(VERSION, "log", &world.log.iter().map(|entry| ("entry", entry.clone())).collect::<Vec<_>>());
    hold_in(VERSION, "log-outcomes", &world.outcomes.iter().map(|all| ("outcomes", all.clone())).collect::<Vec<_>>());
    let stored = stored_in(VERSION, "snapshot", &[("behind the log", encode(&world.state))]).remove(0);
    assert_eq!(encode(&world.state), stored);
    assert_eq!(encode(&decode::<InboxState>(&stored)), stored);
}

#[test]
fn the_stored_log_has_every_variant() {
    let world = history();
    let [mut operations, mut housekeeping, mut outcomes] = [const { BTreeSet::new() }; 3];
    for step in world.log.iter().flat_map(|entry| &entry.steps) {
        match step {
            Step::Batch(batch) => operations.extend(batch.operations.iter().map(|one| encode(one)[0])),
            Step::Maintenance(one) => housekeeping.extend([encode(one)[0]]),
        }
    }

    for outcome in world.outcomes.iter().flatten() {
        match outcome {
            StepOutcome::Batch(all) => outcomes.extend(all.iter().map(|one| encode(one)[0])),
            StepOutcome::Maintenance(one) => outcomes.extend([encode(one)[0]]),
            StepOutcome::Refused => {}
        }
    }
    assert_eq!([operations.len(), housekeeping.len(), outcomes.len()], [10, 10, 11]);
}

#[test]
fn query_and_response_encoding_is_stable() {
    let World { state, now, node, .. } = history();
    let readers = [
        Reader::Connection(Attachment(5)),
        Reader::Client(client("saved")),
        Reader::Group(InboxGroup(3)),
        Reader::Orphans,
    ];
    let asks = readers.map(|reader| InboxReadRequest { reader, from: 1, max_messages: 20, max_bytes: 3000 });
    hold_in(VERSION, "read", &asks.map(|ask| ("ask and page", (ask.clone(), state.read(&ask, now).unwrap()))));

    let queries = [
        Query::Session(client("car")),
        Query::Sessions(Some(client("new")), 2),
        filters("$", "#"),
        Query::FeedOffset(PartitionId(2)),
    ];

    hold_in(
        VERSION,
        "query",
        &queries.map(|query| ("query and answer", (query.clone(), state.execute_query(&query, now)))),
    );

    hold_in(VERSION, "changed", &[("changed", state.changes_after(node, LogIndex(10)))]);
    hold_in(VERSION, "route-changes", &[("routes", state.route_changes(LogIndex(0), 4).unwrap())]);
}

#[test]
fn a_snapshot_is_unaffected_by_later_writes() {
    let mut world = history();
    let snapshot = world.state.snapshot();
    let bytes = encode(&world.state);
    world.fence();
    assert_ne!(encode(&world.state), bytes);
    assert_eq!(encode(&snapshot), bytes);
}
