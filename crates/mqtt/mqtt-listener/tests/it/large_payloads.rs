//! A large payload is held once while slow clients read it, and no other packet interrupts it.

use crate::{
    raw::{PINGREQ, PINGRESP, publish_v3, publish_v5, subscribe_v3, v5, v311},
    transport::web_socket::{BINARY, Web},
    world::{World, message, until},
};
use rollcall_contracts::DeliveryTarget;

/// More than the kernel buffers for a client that does not read.
const IMAGE_BYTES: usize = 12 << 20;
const WRITE_BUFFER_BYTES_MIN: usize = 8000;
const WRITE_BUFFER_BYTES_MAX: usize = 64 << 10;

/// Publishes an image to `t`, and waits until the node holds it once, with a small buffer for each subscriber.
pub(crate) async fn publish_image(world: &World, subscribers: usize) -> Vec<u8> {
    let mut image = (0..251).collect::<Vec<u8>>().repeat(IMAGE_BYTES / 250);
    image.truncate(IMAGE_BYTES);
    world.broker.delivery.deliver_local(message("t", image.clone()));
    let [min, max] = [WRITE_BUFFER_BYTES_MIN, WRITE_BUFFER_BYTES_MAX].map(|bytes| IMAGE_BYTES + subscribers * bytes);
    until("one image and the write buffers", || (min..max).contains(&world.broker.delivery.memory.used())).await;
    image
}

#[tokio::test]
async fn slow_clients_share_a_payload_and_their_write_buffers_are_counted() {
    let world = World::new().await;
    let mut tcp = world.subscriber(&v311("tcp", 0)).await;
    let lost = world.subscriber(&v311("lost", 0)).await;
    let mut web = Web::connect(world.ws(), &v311("web", 0)).await;
    web.send(BINARY, &subscribe_v3("t")).await;
    web.packet().await;
    let expected = publish_v3("t", &publish_image(&world, 3).await);
    drop(lost);

    let start = tcp.exactly(1).await;
    tcp.send(PINGREQ).await;
    assert!([start, tcp.exactly(expected.len() - 1).await].concat() == expected, "the image over TCP");
    assert_eq!(tcp.packet().await, PINGRESP);
    let mut received = Vec::<u8>::new();
    while received.len() < expected.len() {
        received.extend(web.frame().await.1);
    }
    assert!(received == expected, "the image over WebSocket");
    until("the release of the memory", || world.broker.delivery.memory.used() == 0).await;
}

#[tokio::test]
async fn a_disconnect_follows_the_rest_of_the_payload() {
    let world = World::new().await;
    let mut slow = world.subscriber(&v5("slow", 0)).await;
    let expected = publish_v5("t", &publish_image(&world, 1).await);
    // A second CONNECT is a protocol error.
    slow.send(&v5("slow", 0)).await;
    assert!(slow.exactly(expected.len()).await == expected, "the whole image");
    assert_eq!(slow.packet().await[0], 0xE0);
}
