//! One owner per client id, and nobody's end touches another's connection.

use crate::{
    order_timeouts::OrderTimeouts,
    world::{World, id, next, poll},
};
use rollcall_broker::ConnectionCommand;
use rollcall_contracts::{ClaimEndListener, ClaimEndReason};
use rollcall_session::CloseReason;
use rollcall_types::{DisconnectReason, Epoch};

#[tokio::test]
async fn b_062_b_081_a_takeover_notifies_the_old_connection_immediately_and_serves_the_new_one() {
    let world = World::default();
    let old = world.connect("a").await;
    let new = world.connect("a").await;

    assert_eq!(next(old.connection()), Some(ConnectionCommand::Close(CloseReason::Takeover)));
    assert!(!old.connection().may_send() && old.connection().has_lease(), "only the farewell is left");
    assert!(new.connection().may_send());
    assert_eq!(next(new.connection()), None, "it is not told to step down by itself");
    assert_eq!(world.broker.sessions.online_count(), 1);
}

#[tokio::test]
async fn b_078_b_083_b_089_the_end_of_the_old_connection_does_not_touch_the_new_one() {
    let world = World::default();
    let old = world.connect("a").await;
    world.subscribe(&old, "t");

    let new = world.connect("a").await;
    world.subscribe(&new, "t");

    let old_epoch = old.connection().epoch();
    old.release(DisconnectReason::Takeovered);
    assert_eq!(world.broker.sessions.online_count(), 1);
    assert!(new.connection().may_send());
    assert_eq!(world.store.released(), vec![], "the old claim is over in the log: nothing to release");

    // A late word about the old epoch changes nothing either.
    world.broker.connections.claim_ended(&id("a"), old_epoch, ClaimEndReason::Takeover);
    world.broker.connections.claim_ended(&id("a"), old_epoch, ClaimEndReason::Kicked);
    assert_eq!(next(new.connection()), None);

    let verdict = world.publish(new.connection(), &crate::world::message("t"));
    assert_eq!(verdict, rollcall_session::PublishOutcome::Accepted { matched: true });
    assert!(matches!(next(new.connection()), Some(ConnectionCommand::Send(_))));

    new.release(DisconnectReason::Normal);
    assert_eq!(world.broker.sessions.online_count(), 0);
}

#[tokio::test]
async fn b_091_the_takeover_notification_may_precede_or_follow_the_claim_response() {
    for store_first in [true, false] {
        let world = World::default();
        let old = world.connect("a").await;
        let old_epoch = old.connection().epoch();
        world.store.hold();

        let mut connecting = world.connecting("a");
        assert!(poll(&mut connecting).is_pending());

        if store_first {
            world.broker.connections.claim_ended(&id("a"), old_epoch, ClaimEndReason::Takeover);
            assert_eq!(next(old.connection()), Some(ConnectionCommand::Close(CloseReason::Takeover)));
        } else {
            assert_eq!(next(old.connection()), None, "not before the claim is committed");
        }

        world.store.answer();
        let new = connecting.await.unwrap();

        if !store_first {
            world.broker.connections.claim_ended(&id("a"), old_epoch, ClaimEndReason::Takeover);
        }
        assert_eq!(next(old.connection()), Some(ConnectionCommand::Close(CloseReason::Takeover)));

        old.release(DisconnectReason::Takeovered);
        assert!(new.connection().may_send());
        assert_eq!(next(new.connection()), None);
        assert_eq!(world.broker.sessions.online_count(), 1);
        assert_eq!(world.store.released(), vec![]);
    }
}

#[tokio::test]
async fn the_old_connection_may_be_gone_before_the_new_claim_is_answered() {
    let world = World::default();
    let old = world.connect("a").await;
    world.store.hold();

    let mut connecting = world.connecting("a");
    assert!(poll(&mut connecting).is_pending());

    let old_epoch = old.connection().epoch();
    old.release(DisconnectReason::ConnectionLost);
    assert_eq!(world.store.released(), vec![(old_epoch, DisconnectReason::ConnectionLost)]);

    world.store.answer();
    let new = connecting.await.unwrap();
    assert!(new.connection().may_send());
    assert_eq!(world.broker.sessions.online_count(), 1);
}

#[tokio::test]
async fn remote_takeover_kick_and_node_loss_have_distinct_close_reasons() {
    let world = World::default();
    for (kind, order) in [
        (ClaimEndReason::Takeover, CloseReason::Takeover),
        (ClaimEndReason::Kicked, CloseReason::Kick),
        (ClaimEndReason::NodeLost, CloseReason::NodeLost),
    ] {
        let held = world.connect("a").await;
        let epoch = held.connection().epoch();
        world.broker.connections.claim_ended(&id("b"), epoch, kind);
        world.broker.connections.claim_ended(&id("a"), Epoch(epoch.0 - 1), kind);
        assert_eq!(next(held.connection()), None, "another client, an earlier epoch");

        world.broker.connections.claim_ended(&id("a"), epoch, kind);
        assert!(!held.connection().may_send());
        assert_eq!(next(held.connection()), Some(ConnectionCommand::Close(order)));

        held.release(DisconnectReason::Kicked);
    }
    assert_eq!(world.store.released(), vec![], "claims ended by others are not released");
}

#[tokio::test]
async fn the_end_of_a_later_claim_closes_a_connection_that_missed_its_takeover() {
    let world = World::default();
    let held = world.connect("a").await;
    let later = Epoch(held.connection().epoch().0 + 2);

    // The client had come back here, was displaced before that was answered, and is known elsewhere by its last claim only.
    world.store.hold();

    let mut connecting = world.connecting("a");
    assert!(poll(&mut connecting).is_pending());

    world.broker.connections.claim_ended(&id("a"), later, ClaimEndReason::Kicked);
    assert_eq!(next(held.connection()), Some(ConnectionCommand::Close(CloseReason::Takeover)));
    assert!(!held.connection().may_send());

    world.store.answer();
    assert_eq!(connecting.await.unwrap_err(), rollcall_session::ConnectRefusal::Displaced);
}

#[tokio::test]
async fn a_failed_claim_leaves_the_old_connection_alone() {
    let world = World::default();
    let old = world.connect("a").await;
    world.store.refuse(rollcall_contracts::ClaimError::Unavailable);
    world.refused("a").await;
    assert!(old.connection().may_send());
    assert_eq!(next(old.connection()), None);
}

#[tokio::test(start_paused = true)]
async fn a_takeover_that_stops_waiting_for_the_old_connection_is_counted() {
    let timeouts = OrderTimeouts::record();
    let world = World::default();
    let _idle = world.connect("a").await;
    let stuck = world.connect("a").await;
    assert_eq!(timeouts.count("takeover"), 0);

    stuck.record_waiting_disconnect();
    let _new = world.connect("a").await;
    assert_eq!(timeouts.count("takeover"), 1);
}
