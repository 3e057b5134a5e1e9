//! `auth.filter_at_delivery`. The fake admission forbids every topic and filter that begins with `forbidden`.

use super::inbox_group::{FakeInboxes, node_with, subscribe_in_inbox};
use crate::{
    fakes::FakeRetained,
    world::{World, arrived, message, message_at, now, requested, topics},
};
use rollcall_broker::{BrokerConfig, Extensions, HeldClaim};
use rollcall_contracts::DeliveryTarget;
use rollcall_session::{ReasonCode, SubscribeResult};
use rollcall_types::{Destination, DisconnectReason, QoS};
use std::sync::Arc;
use tokio::task::JoinSet;

fn filtering() -> BrokerConfig {
    BrokerConfig { filter_at_delivery: true, ..BrokerConfig::default() }
}

fn forbid(world: &World, topic: &str) {
    world.admission.forbid(Some(topic));
}

async fn next_topic(held: &HeldClaim) -> String {
    arrived(held.connection(), 1).await[0].message.topic.clone()
}

#[tokio::test]
async fn a_wide_subscription_is_granted_and_kept_and_forbidden_messages_take_no_queue_space() {
    let world = World::new(BrokerConfig { client_queue_messages: 1, ..filtering() });
    let reader = world.connect("r").await;
    forbid(&world, "#");
    world.subscribe(&reader, "#");
    world.broker.access.recheck_all().await;

    for topic in ["forbidden/1", "free"] {
        world.broker.delivery.deliver_local(message(topic));
    }
    assert_eq!(topics(reader.connection()), ["free"]);

    let shared = world.broker.subscriber.subscribe(reader.connection(), None, &[], &[(requested("$share/g/#"), None)]);
    assert_eq!(now(shared), [SubscribeResult::Refused(ReasonCode::NotAuthorized)]);
}

#[tokio::test]
async fn messages_that_are_forbidden_after_they_were_queued_do_not_occupy_the_window() {
    let world = World::new(filtering());
    let reader = world.connect("r").await;
    world.subscribe_at(&reader, "#", QoS::ExactlyOnce);

    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce].repeat(20) {
        world.broker.delivery.deliver_local(message_at("t", qos));
    }

    world.broker.delivery.deliver_local(message_at("free", QoS::AtLeastOnce));
    forbid(&world, "t");
    assert_eq!(next_topic(&reader).await, "free");
}

#[tokio::test]
async fn retained_and_system_messages_are_filtered_and_point_to_point_messages_are_not() {
    let store = Arc::new(FakeRetained::default());
    store.kept.lock().unwrap().extend(["forbidden/1", "forbidden/2", "forbidden/3", "free"].map(message));

    let world = World::extended(filtering(), Extensions { retained: Some(store), ..Extensions::default() });
    let _tasks = JoinSet::from_iter([world.broker.retained.clone().run()]);
    let reader = world.connect("r").await;
    world.subscribe_for_retained(&reader, None, "#");
    assert_eq!(next_topic(&reader).await, "free");

    forbid(&world, "$SYS/broker/bytes/received");
    world.subscribe_for_retained(&reader, None, "$SYS/broker/bytes/+");
    assert_eq!(next_topic(&reader).await, "$SYS/broker/bytes/sent");

    let connection = reader.connection();
    let direct = message("forbidden/p2p/r");
    assert!(
        world.broker.point_to_point.deliver_locally(connection.client_id(), connection.epoch(), &direct, None).await
    );
    assert_eq!(next_topic(&reader).await, "forbidden/p2p/r");
}

#[tokio::test]
async fn a_shared_message_that_its_member_may_no_longer_read_goes_to_another_member() {
    let world = World::new(filtering());
    *world.peers.homes.lock().unwrap() = vec![(Destination::Local, true)];

    let _tasks = JoinSet::from_iter([world.broker.shared.clone().dispatch_orphans()]);
    let first = world.connect("first").await;
    let second = world.connect("second").await;

    world.subscribe_at(&first, "$share/g/t", QoS::AtLeastOnce);
    world.broker.delivery.deliver_local(message_at("t", QoS::AtLeastOnce));
    forbid(&world, "t");
    world.broker.access.recheck_all().await;
    assert!(topics(first.connection()).is_empty());

    world.admission.forbid(None);
    world.subscribe_at(&second, "$share/g/t", QoS::AtLeastOnce);
    first.release(DisconnectReason::NotAuthorized);
    assert_eq!(next_topic(&second).await, "t");
}

#[tokio::test]
async fn a_node_without_the_option_filters_an_inbox_only_if_a_node_with_it_has_used_the_group() {
    for (filter_at_delivery, expected) in [(true, "free"), (false, "t")] {
        let log = Arc::new(FakeInboxes::default());
        let (world, tasks) = node_with(BrokerConfig { filter_at_delivery, ..BrokerConfig::default() }, &log).await;
        let reader = world.connect_for("reader", false, 60).await;
        subscribe_in_inbox(&world, &reader, "#").await;
        reader.release(DisconnectReason::Normal);

        let writer = world.connect_for("writer", false, 60).await;
        for topic in ["t", "free"] {
            world
                .broker
                .publisher
                .publish(writer.connection(), &message_at(topic, QoS::AtLeastOnce), None)
                .outcome()
                .await;
        }

        log.until(|counts| counts.offline_sessions == 1).await;
        drop(tasks);

        let (other, _tasks) = node_with(BrokerConfig::default(), &log).await;
        forbid(&other, "t");
        assert_eq!(next_topic(&other.connect_for("reader", false, 60).await).await, expected);
    }
}
