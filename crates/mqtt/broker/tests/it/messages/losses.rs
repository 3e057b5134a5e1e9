//! Which dropped messages the broker reports as lost.

use super::inbox_group::{FakeInboxes, node_with, subscribe_in_inbox};
use crate::{
    fakes::FakeRetained,
    world::{World, id, message_at, peer, publishes, request, topics},
};
use rollcall_broker::{BrokerConfig, Extensions, HeldClaim};
use rollcall_contracts::RetainError;
use rollcall_session::{ConnectRequest, PublishOutcome};
use rollcall_types::{DisconnectReason, Message, Protocol, QoS};
use std::sync::Arc;

async fn mqtt_3_client(world: &World) -> HeldClaim {
    world.broker.connector.connect(ConnectRequest { protocol: Protocol::V311, ..request("old") }, peer()).await.unwrap()
}

fn losses(world: &World, client: &str) -> String {
    Vec::from_iter(world.broker.losses.of_client(&id(client)).iter().map(|one| format!("{} {}", one.count, one.reason)))
        .join(", ")
}

#[tokio::test]
async fn an_mqtt_3_message_that_cannot_be_retained_is_rejected() {
    let store = Arc::new(FakeRetained::default());
    let world = World::with(Extensions { retained: Some(store.clone()), ..Extensions::default() });
    let client = mqtt_3_client(&world).await;
    world.subscribe(&client, "t");

    let message = Arc::new(Message { retain: true, ..Message::clone(&message_at("t", QoS::AtLeastOnce)) });
    for error in [RetainError::LimitReached, RetainError::TooLarge] {
        *store.refuse.lock().unwrap() = Some(error);
        let outcome = world.broker.publisher.publish(client.connection(), &message, None).outcome().await;
        assert_eq!(outcome, PublishOutcome::RetainedLimit);
        assert!(topics(client.connection()).is_empty());
    }
}

#[tokio::test]
async fn a_denied_publish_is_lost_only_if_it_is_acknowledged_and_has_a_persistent_recipient() {
    let config = BrokerConfig { acknowledges_denied_publishes: true, ..BrokerConfig::default() };
    let (world, _tasks) = node_with(config, &Arc::new(FakeInboxes::default())).await;
    let old = mqtt_3_client(&world).await;
    let new = world.connect("new").await;
    let publish = |from: &HeldClaim, qos| world.publish(from.connection(), &message_at("forbidden/t", qos));
    publish(&old, QoS::AtLeastOnce);

    publish(&old, QoS::AtMostOnce);
    publish(&new, QoS::AtLeastOnce);
    *world.peers.spread.lock().unwrap() = None;
    publish(&old, QoS::AtLeastOnce);
    assert_eq!([losses(&world, "old"), losses(&world, "new")], ["1 publish_denied", ""]);

    world.publish(old.connection(), &message_at("forbidden/p2p/lock", QoS::AtLeastOnce));
    assert_eq!(losses(&world, "old"), "2 publish_denied", "a p2p message needs no subscription");
}

#[tokio::test]
async fn an_oversized_message_is_lost_only_for_a_persistent_session() {
    let (world, _tasks) = node_with(BrokerConfig::default(), &Arc::new(FakeInboxes::default())).await;
    let kept = world.connect_for("kept", false, 60).await;
    subscribe_in_inbox(&world, &kept, "t").await;
    kept.release(DisconnectReason::Normal);

    let session = world.store.session.lock().unwrap().take();
    let clean = world.connect("clean").await;
    *world.store.session.lock().unwrap() = session;
    world.subscribe_at(&clean, "t", QoS::AtLeastOnce);
    world.broker.publisher.publish(clean.connection(), &message_at("t", QoS::AtLeastOnce), None).outcome().await;

    for held in [clean, world.connect_for("kept", false, 60).await] {
        held.connection().discard_oversized(&publishes(held.connection())[0]);
    }
    assert_eq!([losses(&world, "kept"), losses(&world, "clean")], ["1 packet_too_large", ""]);
}
