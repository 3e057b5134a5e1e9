//! Sessions that outlive their connections on one node, and shared subscriptions.

use crate::world::{World, id, message_at, next, publishes, topics};
use rollcall_broker::ConnectionCommand;
use rollcall_contracts::DeliveryTarget;
use rollcall_session::{CloseReason, Outgoing, Packet};
use rollcall_types::{DisconnectReason, Epoch, Incarnation, QoS};

#[tokio::test]
async fn an_offline_session_queues_messages_until_it_expires() {
    let world = World::default();
    let first = world.connect_for("a", true, 100).await;
    world.subscribe_at(&first, "t", QoS::ExactlyOnce);
    first.release(DisconnectReason::ConnectionLost);
    assert_eq!(world.broker.sessions.online_count(), 0);
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
        world.broker.delivery.deliver_local(message_at("t", qos));
    }
    world.lease.pass(99_000);
    world.broker.sessions.end_expired();
    let second = world.connect_for("a", false, 100).await;
    assert!(second.session_present());
    let got: Vec<_> = publishes(second.connection()).iter().map(|publish| publish.delivery.qos).collect();
    assert_eq!(got, [QoS::AtLeastOnce, QoS::ExactlyOnce], "QoS 0 is not kept");
    assert_eq!(world.broker.sessions.offline_count(), 0, "it is held again");
    second.release(DisconnectReason::Normal);
    world.lease.pass(100_000);
    // Whether the sweep came by or not.
    let third = world.connect_for("a", false, 100).await;
    assert!(!third.session_present());
    third.release(DisconnectReason::Normal);
    world.lease.pass(100_000);
    world.broker.sessions.end_expired();
    assert_eq!(world.broker.sessions.offline_count(), 0);
}

#[tokio::test]
async fn a_session_does_not_outlive_the_term_that_served_it() {
    let world = World::default();
    let held = world.connect_for("a", true, 100).await;
    world.subscribe_at(&held, "t", QoS::AtLeastOnce);
    held.release(DisconnectReason::NodeLost);
    world.lease.lose();
    world.lease.begin_next();
    let anew = world.connect_for("a", false, 100).await;
    assert!(!anew.session_present(), "messages were acknowledged without it");
    world.subscribe_at(&anew, "t", QoS::AtLeastOnce);
    anew.release(DisconnectReason::ConnectionLost);
    world.broker.sessions.end_from_earlier_terms(Incarnation(2)).await;
    assert_eq!(world.broker.sessions.offline_count(), 1);
    world.broker.sessions.end_from_earlier_terms(Incarnation(3)).await;
    assert_eq!(world.broker.sessions.offline_count(), 0);
}

#[tokio::test]
async fn a_session_that_ended_leaves_no_subscription_behind() {
    let world = World::default();
    let writer = world.connect("w").await;
    for (clean_start, expiry_s) in [(true, 0), (true, 1), (true, 100)] {
        let held = world.connect_for("a", clean_start, expiry_s).await;
        world.subscribe_at(&held, "t", QoS::AtLeastOnce);
        world.subscribe_at(&held, "$share/g/t", QoS::AtLeastOnce);
        held.release(DisconnectReason::ConnectionLost);
        world.lease.pass(1000);
        world.broker.sessions.end_expired();
        let verdict = world.publish(writer.connection(), &message_at("t", QoS::AtLeastOnce));
        let kept = expiry_s == 100;
        assert_eq!(verdict, rollcall_session::PublishOutcome::Accepted { matched: kept }, "{expiry_s}");
    }
    // A clean start discards the last one.
    world.connect_for("a", true, 0).await.release(DisconnectReason::Normal);
    let verdict = world.publish(writer.connection(), &message_at("t", QoS::AtLeastOnce));
    assert_eq!(verdict, rollcall_session::PublishOutcome::Accepted { matched: false });
}

#[tokio::test]
async fn b_051_a_session_of_expiry_zero_ends_at_a_takeover() {
    let world = World::default();
    let old = world.connect_for("a", true, 0).await;
    world.subscribe_at(&old, "t", QoS::AtLeastOnce);
    let new = world.connect_for("a", false, 100).await;
    assert!(!new.session_present());
    world.broker.delivery.deliver_local(message_at("t", QoS::AtLeastOnce));
    assert_eq!(topics(new.connection()), [""; 0]);
    old.release(DisconnectReason::Takeovered);
    assert_eq!(world.broker.sessions.online_count(), 1);
}

#[tokio::test]
async fn a_takeover_transfers_queued_and_in_flight_messages_in_either_close_order() {
    for old_ends_first in [true, false] {
        let world = World::default();
        let old = world.connect_for("a", true, 100).await;
        world.subscribe_at(&old, "t", QoS::AtLeastOnce);
        world.broker.delivery.deliver_local(message_at("t", QoS::AtLeastOnce));
        assert_eq!(publishes(old.connection()).len(), 1);
        world.broker.delivery.deliver_local(message_at("t", QoS::AtLeastOnce));
        let new = world.connect_for("a", false, 100).await;
        assert!(new.session_present());
        assert_eq!(next(old.connection()), Some(ConnectionCommand::Close(CloseReason::Takeover)));
        let old_connection = old.connection().clone();
        if old_ends_first {
            old.release(DisconnectReason::Takeovered);
        }
        let dups: Vec<_> = publishes(new.connection()).iter().map(|publish| publish.dup).collect();
        assert_eq!(dups, [true, false]);
        assert!(old_connection.with_session(|session| session.is_none()), "the old one touches it no more");
        new.release(DisconnectReason::ConnectionLost);
        let again = world.connect_for("a", false, 100).await;
        assert_eq!(publishes(again.connection()).len(), 2, "neither was acknowledged");
    }
}

#[tokio::test]
async fn a_session_is_out_of_date_once_its_client_was_on_another_node() {
    let world = World::default();
    let held = world.connect_for("a", true, 100).await;
    held.release(DisconnectReason::ConnectionLost);
    world.store.elsewhere.lock().unwrap().insert(id("a"), Epoch(1000));
    assert!(!world.connect_for("a", false, 100).await.session_present());
}

#[tokio::test]
async fn b_158_another_account_never_gets_a_session() {
    let world = World::default();
    world.connect_for("a", true, 100).await.release(DisconnectReason::Normal);
    let other = |clean_start| rollcall_session::ConnectRequest {
        username: Some("other".into()),
        clean_start,
        session_expiry_s: 100,
        ..crate::world::request("a")
    };
    for clean_start in [false, true] {
        let refused = world.broker.connector.connect(other(clean_start), crate::world::peer()).await.unwrap_err();
        assert_eq!(refused, rollcall_session::ConnectRefusal::OtherAccount, "neither taken nor discarded");
    }
    assert!(world.connect_for("a", false, 100).await.session_present());
    // Its time is over a while after its client left; then the id is free.
    world.lease.pass(100_000);
    let held = world.broker.connector.connect(other(true), crate::world::peer()).await.unwrap();
    assert!(!held.session_present());
}

/// Or the client id would be kept for its account long after there was anything to guard.
#[tokio::test]
async fn a_changed_session_expiry_is_recorded_before_the_release() {
    let world = World::default();
    world.connect_for("kept", true, 100).await.release(DisconnectReason::Normal);
    world.connect_for("none", true, 0).await.release(DisconnectReason::Normal);
    assert!(world.store.session_expiries.lock().unwrap().is_empty(), "as claimed");
    let held = world.connect_for("a", true, 100).await;
    let epoch = held.connection().epoch();
    let disconnect = Packet::Disconnect { reason: 0, session_expiry_s: Some(0) };
    let mut machine = opened();
    held.connection().with_session(|session| {
        machine.handle(rollcall_session::Event::Packet(disconnect), session, world_time());
    });
    held.release(DisconnectReason::Normal);
    assert_eq!(*world.store.session_expiries.lock().unwrap(), [(id("a"), epoch, 0)]);
}

#[tokio::test]
async fn a_shared_subscription_prefers_connected_members() {
    let world = World::default();
    let away = world.connect_for("away", true, 100).await;
    let here = world.connect_for("here", true, 100).await;
    for held in [&away, &here] {
        world.subscribe_at(held, "$share/g/+", QoS::AtLeastOnce);
    }
    away.release(DisconnectReason::ConnectionLost);
    for _ in 0..3 {
        world.broker.delivery.deliver_local(message_at("t", QoS::AtLeastOnce));
    }
    assert_eq!(topics(here.connection()).len(), 3);
    here.release(DisconnectReason::ConnectionLost);
    for _ in 0..4 {
        world.broker.delivery.deliver_local(message_at("u", QoS::AtLeastOnce));
    }
    let away = world.connect_for("away", false, 100).await;
    assert_eq!(topics(away.connection()), ["u", "u"], "when nobody is there they take turns too");
}

#[tokio::test]
async fn unacknowledged_messages_of_an_ended_session_go_to_another_member() {
    let world = World::default();
    let first = world.connect_for("first", true, 0).await;
    world.subscribe_at(&first, "$share/g/t", QoS::AtLeastOnce);
    for _ in 0..3 {
        world.broker.delivery.deliver_local(message_at("t", QoS::AtLeastOnce));
    }
    let Some(ConnectionCommand::Send(Outgoing::Publish(publish))) = next(first.connection()) else { panic!() };
    let second = world.connect_for("second", true, 0).await;
    world.subscribe_at(&second, "$share/g/t", QoS::AtLeastOnce);
    let acknowledged = Packet::PubAck(publish.packet_id.unwrap());
    let mut machine = opened();
    first.connection().with_session(|session| {
        machine.handle(rollcall_session::Event::Packet(acknowledged), session, world_time());
    });
    first.release(DisconnectReason::ConnectionLost);
    assert_eq!(topics(second.connection()), ["t", "t"], "all but the acknowledged one");
}

fn world_time() -> rollcall_types::BootTime {
    rollcall_types::BootTime(1)
}

/// A connection's machine that is open.
pub(crate) fn opened() -> rollcall_session::Connection {
    use rollcall_session::{Connect, Connection, Event, Limits};
    let mut machine = Connection::new(Limits::default().into(), 1, world_time());
    let connect = Connect {
        protocol: rollcall_types::Protocol::V5,
        client_id: "first".into(),
        clean_start: true,
        keep_alive_s: 0,
        username: None,
        password: None,
        will: None,
        session_expiry_s: 0,
        receive_maximum: 10,
        topic_alias_maximum: 0,
        authentication_method: None,
        authentication_data: Vec::new(),
        user_properties: Vec::new(),
    };
    machine.handle(Event::Packet(Packet::Connect(Box::new(connect))), None, world_time());
    machine.handle(Event::Admitted { session_present: false }, None, world_time());
    machine
}
