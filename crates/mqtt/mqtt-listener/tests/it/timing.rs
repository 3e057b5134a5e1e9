//! Deadlines on real sockets, to one second.

use crate::{
    raw::{PINGREQ, PINGRESP, Raw, packet, publish_v3, publish_v5, subscribe_v3, text, v5, v311},
    transport::web_socket::Web,
    world::{World, until},
};
use rollcall_session::Limits;
use rollcall_types::{ClientId, DisconnectReason, Epoch};
use std::time::{Duration, Instant};

fn assert_about(took: Duration, wanted_ms: u64) {
    let took_ms = u64::try_from(took.as_millis()).unwrap();
    // Never early, and at most a second late.
    assert!((wanted_ms - 5..wanted_ms + 1000).contains(&took_ms), "{took_ms} ms instead of {wanted_ms}");
}

#[tokio::test]
async fn b_007_b_020_a_silent_client_is_closed_at_one_and_a_half_times_its_keep_alive_on_every_transport() {
    let world = World::new().await;
    let start = Instant::now();
    let mut five = world.connect(&v5("five", 1)).await;
    let mut three = world.connect(&v311("three", 1)).await;
    let mut web = Web::connect(world.ws(), &v311("web", 1)).await;
    let rest = five.rest().await;
    assert!(rest == b"\xe0\x01\x8d" || rest == b"\xe0\x02\x8d\x00", "{rest:02x?}");

    three.closed().await;
    web.closed().await;
    assert_about(start.elapsed(), 1500);

    until("three releases", || world.store.released().len() == 3).await;
    assert!(world.store.released().iter().all(|(_, reason)| *reason == DisconnectReason::KeepaliveTimeout));
}

#[tokio::test]
async fn b_120_a_client_that_pings_stays_and_is_closed_counting_from_its_last_packet() {
    let world = World::new().await;
    let mut raw = world.connect(&v311("a", 1)).await;
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_millis(900)).await;
        raw.is_alive().await;
    }

    let last = Instant::now();
    raw.closed().await;
    assert_about(last.elapsed(), 1500);
}

#[tokio::test]
async fn a_keep_alive_change_applies_without_closing_the_connection() {
    let world = World::new().await;
    let mut shorter = world.connect(&v5("shorter", 60)).await;
    let mut longer = world.connect(&v311("longer", 1)).await;
    for (client, epoch, keep_alive_s) in [("longer", 2, 60), ("shorter", 1, 1)] {
        let client_id = ClientId::new(client).unwrap();
        world.broker.data_plane.change_local_keep_alive(&client_id, Epoch(epoch), keep_alive_s).await.unwrap();
    }

    let last = Instant::now();
    shorter.is_alive().await;

    let rest = shorter.rest().await;
    assert!(rest == b"\xe0\x01\x8d" || rest == b"\xe0\x02\x8d\x00", "{rest:02x?}");
    assert_about(last.elapsed(), 1500);

    // Its own would have ended it by now.
    longer.is_alive().await;
}

#[tokio::test]
async fn a_client_stays_alive_while_slowly_receiving_a_large_message() {
    let world = World::new().await;
    let mut slow = world.subscriber(&v5("slow", 1)).await;
    let mut writer = world.connect(&v311("w", 0)).await;

    // More than the kernel keeps for it on both sides.
    let payload = vec![7; 1_000_000];
    let messages = 16;
    for _ in 0..messages {
        writer.send(&publish_v3("t", &payload)).await;
    }

    writer.is_alive().await;
    for _ in 0..6 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        slow.send(PINGREQ).await;
    }

    let mut answered = 0;
    let mut taken = 0;
    while (taken, answered) != (messages, 6) {
        match slow.packet().await {
            ping if ping == PINGRESP => answered += 1,
            message => {
                assert_eq!(message, publish_v5("t", &payload));
                taken += 1;
            }
        }
    }
}

#[tokio::test]
async fn a_large_packet_may_take_longer_than_the_keep_alive() {
    let world = World::new().await;
    let mut slow = world.connect(&v5("slow", 1)).await;
    let message = packet(0x32, &[&text("t")[..], b"\x00\x07\x00", &[7; 60_000]].concat());
    for part in message.chunks(10_000) {
        slow.send(part).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    assert_eq!(slow.packet().await[..4], *b"\x40\x03\x00\x07");

    // One that stops amid a packet is found as any other.
    slow.send(&message[..20_000]).await;

    let last = Instant::now();
    let rest = slow.rest().await;
    assert!(rest.starts_with(b"\xe0") && rest[2] == 0x8D, "{rest:02x?}");
    assert_about(last.elapsed(), 1500);
}

#[tokio::test]
async fn a_packet_of_the_client_comes_through_while_a_large_message_waits_for_it() {
    let world = World::new().await;
    let mut both = world.subscriber(&v311("both", 0)).await;
    let mut writer = world.connect(&v311("w", 0)).await;
    for _ in 0..16 {
        writer.send(&publish_v3("t", &[7; 1_000_000])).await;
    }

    writer.send(&subscribe_v3("up")).await;
    writer.packet().await;

    // It reads nothing meanwhile, and its own message is larger than what is read ahead.
    both.send(&publish_v3("up", &[1; 200_000])).await;
    assert_eq!(writer.packet().await, publish_v3("up", &[1; 200_000]));
}

#[tokio::test]
async fn b_123_a_socket_without_connect_is_closed_silently_at_its_deadline() {
    let world = World::with(Limits { connect_timeout_ms: 400, ..Limits::default() }).await;
    let start = Instant::now();
    let mut silent = world.open().await;
    let mut half = world.open().await;
    half.send(&v311("a", 60)[..7]).await;

    let mut web = Raw::open(world.ws()).await;
    web.send(b"GET /mqtt HTTP/1.1\r\n").await;

    let mut upgraded = Web::open(world.ws()).await;
    silent.closed().await;
    half.closed().await;
    web.closed().await;
    upgraded.closed().await;
    assert_about(start.elapsed(), 400);

    until("all sockets to be counted out", || world.broker.sockets.count() == 0).await;
}
