//! How sessions end with their connections, and what remains of them.

use crate::{
    messages::inbox_group::{node_with, node_with_sessions},
    world::{World, id, message_at, next, topics},
};
use rollcall_broker::{BrokerConfig, ConnectionCommand};
use rollcall_contracts::DeliveryTarget;
use rollcall_session::{Outgoing, Packet};
use rollcall_types::{DisconnectReason, Epoch, QoS};
use std::sync::Arc;

#[tokio::test]
async fn a_session_that_ended_leaves_no_subscription_behind() {
    let world = World::default();
    let writer = world.connect("w").await;
    let held = world.connect("a").await;
    world.subscribe_at(&held, "t", QoS::AtLeastOnce);
    world.subscribe_at(&held, "$share/g/t", QoS::AtLeastOnce);

    held.release(DisconnectReason::ConnectionLost);

    let verdict = world.publish(writer.connection(), &message_at("t", QoS::AtLeastOnce));
    assert_eq!(verdict, rollcall_session::PublishOutcome::Accepted { matched: false });
}

/// Release 0.1.0 kept sessions in memory, so its client records name a session that has no inbox.
#[tokio::test]
async fn a_client_record_of_the_first_release_gets_a_new_session_that_it_then_resumes() {
    let (world, _tasks) = node_with(BrokerConfig::default(), &Arc::default()).await;
    *world.store.session.lock().unwrap() = Some(Epoch(0));

    let first = world.connect_for("a", false, 100).await;
    assert!(!first.session_present());
    first.release(DisconnectReason::Normal);

    assert!(world.connect_for("a", false, 100).await.session_present());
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

/// Or the client id would be kept for its account long after there was anything to guard.
#[tokio::test]
async fn a_changed_session_expiry_is_recorded_before_the_release() {
    let (world, _tasks) = node_with_sessions().await;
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
