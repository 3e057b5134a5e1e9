//! Sockets against claims: what stays wrong for the grace is put right, what is only late is left alone.

use crate::world::{World, id, next, poll};
use rollcall_broker::{BrokerConfig, ConnectionCommand, ReconcileReport};
use rollcall_session::CloseReason;
use rollcall_types::{ClientId, DisconnectReason, Epoch};

fn world() -> World {
    World::new(BrokerConfig { reconcile_grace_ms: 100_000, ..BrokerConfig::default() })
}

fn check_all(world: &World, claims: Vec<(ClientId, Epoch)>) -> ReconcileReport {
    world.broker.reconciler.reconcile(world.broker.reconciler.client_ids(), claims)
}

#[tokio::test]
async fn a_claim_without_a_socket_is_released_after_the_grace() {
    let world = world();
    let claims = || vec![(id("ghost"), Epoch(7))];
    let waits = ReconcileReport { mismatched: 1, ..ReconcileReport::default() };
    assert_eq!(check_all(&world, claims()), waits);

    world.lease.pass(50_000);
    assert_eq!(check_all(&world, claims()), waits);

    world.lease.pass(50_000);
    assert_eq!(check_all(&world, claims()).released, 1);
    assert_eq!(world.store.released(), vec![(Epoch(7), DisconnectReason::ConnectionLost)]);
}

#[tokio::test]
async fn a_socket_whose_epoch_is_not_current_is_closed_after_the_grace() {
    let world = world();
    let held = world.connect("a").await;
    assert_eq!(check_all(&world, vec![]).mismatched, 1);
    assert_eq!(next(held.connection()), None);
    world.lease.pass(100_000);
    assert_eq!(check_all(&world, vec![]).closed, 1);
    assert_eq!(next(held.connection()), Some(ConnectionCommand::Close(CloseReason::Takeover)));
}

#[tokio::test]
async fn state_that_is_consistent_within_the_grace_period_is_not_repaired() {
    let world = world();
    let held = world.connect("a").await;
    let claims = || vec![(id("a"), held.connection().epoch())];
    assert_eq!(check_all(&world, claims()), ReconcileReport::default());

    check_all(&world, vec![]);
    world.lease.pass(60_000);
    assert_eq!(check_all(&world, claims()), ReconcileReport::default(), "the replica caught up");

    check_all(&world, vec![]);
    world.lease.pass(60_000);
    assert_eq!(check_all(&world, vec![]).closed, 0, "the grace began anew");
    assert!(held.connection().may_send());
}

#[tokio::test]
async fn the_claim_of_an_in_flight_connect_is_not_orphaned() {
    let world = world();
    world.store.hold();

    let mut connecting = world.connecting("a");
    assert!(poll(&mut connecting).is_pending());

    for _ in 0..3 {
        assert_eq!(check_all(&world, vec![(id("a"), Epoch(1))]), ReconcileReport::default());
        world.lease.pass(100_000);
    }
}

#[tokio::test]
async fn a_partial_pass_leaves_other_sockets_alone_and_reports_its_mismatches_for_the_next() {
    let world = world();
    let _checked = world.connect("a").await;
    let other = world.connect("b").await;
    let reconciler = &world.broker.reconciler;
    assert_eq!(reconciler.reconcile(vec![id("a")], vec![(id("ghost"), Epoch(7))]).mismatched, 2);

    let unsettled = Vec::from_iter(reconciler.unsettled());
    assert_eq!(unsettled, [id("a"), id("ghost")]);

    world.lease.pass(100_000);
    assert_eq!(reconciler.reconcile(unsettled, vec![]), ReconcileReport { mismatched: 1, released: 0, closed: 1 });
    assert_eq!(next(other.connection()), None);
}

#[tokio::test]
async fn a_connect_in_progress_during_a_full_pass_is_checked_again() {
    let world = world();
    world.store.hold();
    let mut connecting = world.connecting("a");
    assert!(poll(&mut connecting).is_pending());
    assert_eq!(check_all(&world, vec![]), ReconcileReport::default());
    assert_eq!(Vec::from_iter(world.broker.reconciler.unsettled()), [id("a")]);
}
