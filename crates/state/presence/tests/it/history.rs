//! The wills and revoked claims that a claim reports.

use crate::world::{World, details, owner, release, round_trip, will};
use rollcall_presence::{Batch, ClaimDetails, ClaimHistory, MaintenanceStep, Operation, Outcome, RECENT_WILL_MS};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::{DisconnectReason, Incarnation, NodeId, OperationNumber};

fn claim(id: &str, topic: &str) -> Operation {
    let details = Box::new(ClaimDetails { will: Some(will(topic, 0)), ..details(id) });
    Operation::ClaimWithHistory { details, with_session: true }
}

fn connect(world: &mut World, node: u64, id: &str, topic: &str) -> (u64, ClaimHistory) {
    match world.operate(owner(node, 1), claim(id, topic)) {
        Outcome::ClaimedWithHistory { epoch, history, .. } => (epoch.0, *history),
        other => panic!("{other:?}"),
    }
}

fn connect_and_drop(world: &mut World, id: &str, topic: &str) -> ClaimHistory {
    let (epoch, history) = connect(world, 1, id, topic);
    world.operate(owner(1, 1), release(id, epoch, DisconnectReason::ConnectionLost));
    history
}

fn wills(history: &ClaimHistory) -> Vec<(&str, Option<u64>, bool)> {
    history.wills.iter().map(|will| (will.topic.as_str(), will.publisher.map(|node| node.0), will.is_recent)).collect()
}

fn revoked(history: &ClaimHistory) -> Vec<u64> {
    history.revoked.iter().map(|claim| claim.owner.node.0).collect()
}

#[test]
fn a_claim_reports_each_distinct_will_and_every_unfenced_previous_owner() {
    let mut world = World::new(100);
    connect_and_drop(&mut world, "other", "o");
    assert_eq!(connect_and_drop(&mut world, "a", "x"), ClaimHistory::default());
    connect_and_drop(&mut world, "a", "x");
    connect(&mut world, 1, "a", "y");
    connect(&mut world, 2, "a", "y");
    let (_, history) = connect(&mut world, 3, "a", "y");
    assert_eq!(wills(&history), [("y", Some(3), true), ("y", Some(2), true), ("x", None, true)]);
    assert_eq!((revoked(&history), history.unlisted_through), (vec![1, 2], None));

    world.housekeep(MaintenanceStep::Fence { node: NodeId(2), up_to: Incarnation(1) });
    assert_eq!(revoked(&connect(&mut world, 4, "a", "y").1), [1, 3]);

    world.now = RECENT_WILL_MS + 1;
    let (_, history) = connect(&mut world, 5, "a", "y");
    assert_eq!((wills(&history), revoked(&history)), (vec![("y", Some(5), true), ("x", None, false)], vec![4]));
}

#[test]
fn a_retry_and_a_replica_from_a_snapshot_report_the_same_history() {
    let mut world = World::new(100);
    connect_and_drop(&mut world, "a", "x");
    world.now = RECENT_WILL_MS;
    connect(&mut world, 1, "a", "y");

    let first = world.operate(owner(2, 1), claim("a", "z"));
    world.now += 5000;

    for _ in 0..2 {
        let batch = Batch { owner: owner(2, 1), first: OperationNumber(1), operations: vec![claim("a", "z")] };
        assert_eq!(world.apply(world.command(vec![batch], Vec::new()))[0][0], first);
        world.state = round_trip(&world.state).with_shared_details().with_revoked_claims_rebuilt();
    }

    hold_in(8, "history-operation", &[("operation: a claim requests its history", claim("a", "z"))]);
    hold_in(8, "history-outcome", &[("outcome: two wills and a revoked claim", first)]);
}

#[test]
fn wills_beyond_the_limits_of_the_list_are_reported_by_position() {
    for (count, topic_bytes) in [(17, 2), (1, 4000)] {
        let mut world = World::new(100);
        let topic = |number: usize| format!("{number:0topic_bytes$}");
        connect_and_drop(&mut world, "a", &topic(0));

        let oldest = world.state.feed().last_position();
        for number in 1..count {
            connect_and_drop(&mut world, "a", &topic(number));
        }

        let (_, history) = connect(&mut world, 1, "a", "x");
        assert_eq!((history.wills.len(), history.unlisted_through), (count - 1, oldest));
    }
}

#[test]
fn a_recent_will_that_the_feed_has_evicted_is_reported_by_position() {
    let mut world = World::new(4);
    connect_and_drop(&mut world, "a", "x");
    let position = world.state.feed().last_position();
    connect_and_drop(&mut world, "b", "x");
    assert_eq!(connect_and_drop(&mut world, "new", "x"), ClaimHistory::default());
    let (_, history) = connect(&mut world, 1, "a", "x");
    assert!(history.wills.is_empty() && history.unlisted_through >= position, "{history:?}");
}
