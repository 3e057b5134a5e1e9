//! A node recognizes the second copy of a republished message.

use crate::world::{World, deliveries, id, message_at};
use rollcall_broker::{BrokerConfig, HeldClaim};
use rollcall_contracts::{DeliveryTarget as _, NodeDelivery};
use rollcall_routing::hash_of_client;
use rollcall_types::{QoS, QueuePolicy};

const SINK: &str = "$sink/out";
const FIRST_ID: u64 = 1 << 63;

/// Returns true if a full queue has rejected the message.
fn forward(world: &World, number: u64) -> bool {
    let publisher = Some(id(SINK));
    let client_hash = !hash_of_client(SINK) | 1;
    let part = NodeDelivery { id: FIRST_ID + number, publisher, client_hash, ..NodeDelivery::all_subscribers() };
    world.broker.delivery.deliver_part(message_at("t", QoS::ExactlyOnce), &part).rejected
}

async fn subscriber(world: &World, name: &str, filter: &str) -> HeldClaim {
    let client = world.connect(name).await;
    world.subscribe_at(&client, filter, QoS::ExactlyOnce);
    client
}

fn count(client: &HeldClaim) -> usize {
    deliveries(client.connection()).len()
}

#[tokio::test]
async fn each_subscription_gets_one_copy() {
    let world = World::default();
    let plain = subscriber(&world, "plain", "t").await;
    let members = [subscriber(&world, "a", "$share/g/t").await, subscriber(&world, "b", "$share/g/t").await];
    assert_eq!([0, 1, 0, 1, 2].map(|number| forward(&world, number)), [false; 5]);
    assert_eq!((count(&plain), members.iter().map(count).sum::<usize>()), (3, 3));
}

#[tokio::test]
async fn a_retry_reaches_only_the_queue_that_rejected_the_message() {
    let world = World::new(BrokerConfig {
        queue_policy: QueuePolicy::Reject,
        client_queue_messages: 4,
        ..BrokerConfig::default()
    });
    let full = subscriber(&world, "full", "t").await;
    assert_eq!([0, 1, 2, 3].map(|number| forward(&world, number)), [false; 4]);

    let healthy = subscriber(&world, "healthy", "t").await;
    assert!(forward(&world, 4) && forward(&world, 4));
    assert_eq!(count(&full), 4);
    assert!(!forward(&world, 4));
    assert_eq!((count(&full), count(&healthy)), (1, 1));
}

#[tokio::test]
async fn a_busy_client_gets_a_point_to_point_message_once() {
    let world = World::default();
    let client = world.connect("car").await;
    let message = message_at("a/p2p/car", QoS::AtMostOnce);
    for number in [FIRST_ID].into_iter().chain(0..100).chain([FIRST_ID]) {
        assert!(
            world
                .broker
                .point_to_point
                .deliver_locally(&id("car"), client.connection().epoch(), &message, Some(number))
                .await
        );
    }
    assert_eq!(count(&client), 101);
}
