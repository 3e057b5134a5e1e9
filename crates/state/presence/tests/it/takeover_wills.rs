//! The will of a takeover is kept until its publisher confirms it, and is reissued otherwise.

use crate::world::{World, client, details, owner, release, will};
use rollcall_presence::{
    Batch, ClaimDetails, MaintenanceStep, Operation, Outcome, UNCONFIRMED_WILLS_MAX, WILL_CONFIRM_TIMEOUT_MS,
    WillReport,
};
use rollcall_types::{DisconnectReason, Epoch, Incarnation, NodeId, OperationNumber, QoS};

fn claim(will_qos: Option<QoS>) -> Operation {
    let will = will_qos.map(|qos| {
        let mut will = will("status", 0);
        will.message.qos = qos;
        will
    });
    Operation::ClaimWithHistory { details: Box::new(ClaimDetails { will, ..details("c") }), with_session: true }
}

fn listed(outcome: &Outcome) -> Vec<(u64, bool)> {
    let Outcome::ClaimedWithWills { wills, .. } = outcome else { return Vec::new() };
    assert!(wills.iter().all(|will| will.may_have_topic("status") && !will.may_have_topic("data")));
    wills.iter().map(|will| (will.epoch.0, will.is_own)).collect()
}

fn report(world: &mut World, node: u64, report: WillReport) -> bool {
    world.operate(owner(node, 1), Operation::ReportWill(report)) == Outcome::Changed
}

fn confirm(world: &mut World, node: u64) -> bool {
    report(world, node, WillReport::Published(client("c"), Epoch(1)))
}

/// The client is on node 1 with epoch 1. Only node 2 reports wills.
fn connected(qos: QoS) -> World {
    let mut world = World::new(100);
    report(&mut world, 2, WillReport::Enable);
    world.operate(owner(1, 1), claim(Some(qos)));
    world
}

fn taken_over(next_will: Option<QoS>) -> World {
    let mut world = connected(QoS::AtLeastOnce);
    assert_eq!(listed(&world.operate(owner(2, 1), claim(next_will))), [(1, true)]);
    world.restore();
    world
}

fn fence(world: &mut World, node: u64) {
    world.housekeep(MaintenanceStep::Fence { node: NodeId(node), up_to: Incarnation(1) });
}

/// Returns the epochs of the wills that enter the feed.
fn fire(world: &mut World, limit: u32) -> Vec<u64> {
    let cursor = world.state.feed().last_position();
    world.housekeep(MaintenanceStep::FireWills { limit });
    world.state.feed().after(cursor, usize::MAX).unwrap().iter().map(|entry| entry.epoch.0).collect()
}

fn reissued_after(world: &World, claim: u64) -> Option<usize> {
    world.state.reissued_wills(&client("c"), Epoch(claim)).map(|wills| wills.len())
}

#[test]
fn a_will_that_its_publisher_confirms_is_not_reissued() {
    let mut world = taken_over(None);
    assert!(!confirm(&mut world, 3));
    assert_eq!(reissued_after(&world, 2), None);
    assert!(confirm(&mut world, 2));
    assert_eq!(reissued_after(&world, 2), Some(0));
    fence(&mut world, 2);
    assert_eq!(world.state.next_will_due(), None);
}

#[test]
fn a_fence_reissues_the_will_once_and_before_the_lost_connections_will() {
    let mut world = taken_over(Some(QoS::AtLeastOnce));
    fence(&mut world, 1);
    assert!(fire(&mut world, 9).is_empty());
    fence(&mut world, 2);
    assert_eq!(fire(&mut world, 1), [1]);
    assert_eq!(fire(&mut world, 9), [2]);
    assert_eq!(world.state.next_will_due(), None);
}

#[test]
fn a_later_claim_learns_of_the_will_before_and_after_it_is_reissued() {
    let mut world = taken_over(None);
    assert_eq!(listed(&world.operate(owner(3, 1), claim(None))), [(1, false)]);

    fence(&mut world, 2);
    assert_eq!(reissued_after(&world, 3), None);
    assert_eq!(fire(&mut world, 9), [1]);
    assert_eq!((reissued_after(&world, 2), reissued_after(&world, 3)), (None, Some(1)));

    let retry = Batch { owner: owner(3, 1), first: OperationNumber(1), operations: vec![claim(None)] };
    assert_eq!(listed(&world.apply(world.command(vec![retry], Vec::new()))[0][0]), [(1, false)]);

    let position = world.state.feed().last_position();
    let outcome = world.operate(owner(3, 1), claim(None));
    let Outcome::ClaimedWithHistory { history, .. } = outcome else { panic!("{outcome:?}") };
    assert_eq!((Some(history.wills[0].position), history.wills[0].publisher), (position, None));
}

#[test]
fn a_failed_will_is_reissued_although_the_next_connection_disconnected_cleanly() {
    let mut world = taken_over(Some(QoS::AtLeastOnce));
    world.operate(owner(2, 1), release("c", 2, DisconnectReason::Normal));
    report(&mut world, 2, WillReport::Failed(client("c"), Epoch(1)));
    assert_eq!(fire(&mut world, 9), [1]);
}

#[test]
fn a_will_is_reissued_after_the_timeout_and_can_no_longer_be_confirmed() {
    let mut world = taken_over(None);
    world.now = WILL_CONFIRM_TIMEOUT_MS - 1;
    assert!(fire(&mut world, 9).is_empty());
    world.now += 1;
    assert_eq!(fire(&mut world, 9), [1]);
    assert!(!confirm(&mut world, 2));
}

#[test]
fn no_will_is_kept_at_qos_0_or_for_a_node_that_does_not_report() {
    for (qos, node) in [(QoS::AtMostOnce, 2), (QoS::AtLeastOnce, 3)] {
        let mut world = connected(qos);
        assert!(listed(&world.operate(owner(node, 1), claim(None))).is_empty());
        assert_eq!(world.state.next_will_due(), None);
    }
}

#[test]
fn the_unconfirmed_wills_of_one_client_are_bounded() {
    let mut world = connected(QoS::AtLeastOnce);
    for takeovers in 1..UNCONFIRMED_WILLS_MAX + 3 {
        let outcome = world.operate(owner(2, 1), claim(Some(QoS::AtLeastOnce)));
        assert_eq!(listed(&outcome).len(), takeovers.min(UNCONFIRMED_WILLS_MAX));
    }
}

#[test]
fn a_restore_fires_the_clients_latest_will() {
    for (next_will, fired) in [(None, QoS::AtLeastOnce), (Some(QoS::ExactlyOnce), QoS::ExactlyOnce)] {
        let (last_epoch, clients) = taken_over(next_will).state.into_restored(0);
        let mut world = World::new(100);
        world.state.restore(last_epoch, clients.collect());
        world.restore();
        assert_eq!(world.state.will_of("c").unwrap().will.message.qos, fired);
        assert_eq!(fire(&mut world, 9).len(), 1);
    }
}
