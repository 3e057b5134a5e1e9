//! A client whose requests must wait is still read, and its disconnect is noticed.

use crate::{
    fakes::FakeRetained,
    raw::{DISCONNECT, PINGREQ, PINGRESP, Raw, publish, v311},
    transport::web_socket::Web,
    world::{World, until},
};
use rollcall_broker::{BrokerConfig, Extensions};
use rollcall_session::Limits;
use rollcall_types::DisconnectReason;
use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use tokio::{io::AsyncWriteExt, sync::oneshot, time::timeout};

const BINARY_FRAME: u8 = 2;

fn kilobytes(count: usize) -> Vec<u8> {
    publish(0x32, 1, b"", &[0; 1016]).repeat(count)
}

async fn over_quota() -> World {
    let world = World::new().await;
    world.admission.over_quota.store(true, Ordering::SeqCst);
    world
}

async fn assert_released_soon(world: &World, reason: DisconnectReason) {
    let start = Instant::now();
    until("the release", || !world.store.released().is_empty()).await;
    assert_eq!(world.store.released()[0].1, reason);
    assert!(start.elapsed() < Duration::from_secs(4), "{:?}", start.elapsed());
}

/// Sends for a second, which fills all buffers.
async fn flood(raw: &mut Raw) {
    timeout(Duration::from_secs(1), raw.0.write_all(&kilobytes(32_000))).await.expect_err("bounded buffers");
}

#[tokio::test]
async fn a_disconnect_is_found_in_and_behind_the_backlog() {
    for count in [100, 1070] {
        let world = over_quota().await;
        let mut raw = world.connect(&v311("a", 0)).await;
        raw.send(&[&kilobytes(count), DISCONNECT].concat()).await;
        drop(raw);
        assert_released_soon(&world, DisconnectReason::Normal).await;
    }
}

#[tokio::test]
async fn a_close_behind_full_buffers_is_noticed_within_the_keep_alive() {
    let world = over_quota().await;
    flood(&mut world.connect(&v311("a", 1)).await).await;
    assert_released_soon(&world, DisconnectReason::KeepaliveTimeout).await;
}

#[tokio::test]
async fn a_throttled_web_socket_client_gets_its_pingresp_and_times_out_when_it_hangs() {
    let world = over_quota().await;
    let mut web = Web::connect(world.ws(), &v311("a", 1)).await;
    web.send(BINARY_FRAME, &[&kilobytes(50), PINGREQ].concat()).await;
    assert_eq!(web.packet().await, PINGRESP);
    assert_released_soon(&world, DisconnectReason::KeepaliveTimeout).await;
}

#[tokio::test]
async fn acknowledgements_overtake_waiting_publishes_which_keep_their_order() {
    let world = World::new().await;
    let mut subscriber = world.subscriber(&v311("a", 60)).await;
    let mut publisher = world.connect(&v311("b", 60)).await;
    publisher.send(&publish(0x34, 1, b"", b"")).await;

    let id = subscriber.packet().await[5..7].to_vec();
    world.admission.over_quota.store(true, Ordering::SeqCst);

    let publishes: Vec<_> = (1..=20).flat_map(|id| [0x32, 5, 0, 1, b'u', 0, id]).collect();
    subscriber.send(&[&publishes[..], &[0x50, 2], &id].concat()).await;
    assert_eq!(subscriber.packet().await, [0x62, 2, id[0], id[1]]);

    world.admission.over_quota.store(false, Ordering::SeqCst);
    for id in 1..=20 {
        assert_eq!(subscriber.packet().await, [0x40, 2, 0, id]);
    }

    subscriber.is_alive().await;
}

#[tokio::test]
async fn a_commit_that_hangs_does_not_hide_a_close() {
    let retained = Arc::new(FakeRetained::default());
    let (_commit, committed) = oneshot::channel();
    *retained.kept_late.lock().unwrap() = Some(committed);
    let world =
        World::extended(Limits::default(), Extensions { retained: Some(retained), ..Extensions::default() }).await;
    world.connect(&v311("a", 0)).await.send(&[publish(0x33, 2, b"", b"1"), kilobytes(100)].concat()).await;
    assert_released_soon(&world, DisconnectReason::ConnectionLost).await;
}

async fn rate_limited() -> World {
    World::with_broker(BrokerConfig { client_messages_per_second: 10, ..BrokerConfig::default() }).await
}

#[tokio::test]
async fn a_slowed_publisher_with_full_buffers_stays_connected_until_it_closes() {
    let world = rate_limited().await;
    let mut raw = world.connect(&v311("a", 1)).await;
    flood(&mut raw).await;

    for _ in 0..40 {
        assert_eq!(raw.packet().await, [0x40, 2, 0, 1]);
    }

    drop(raw);
    assert_released_soon(&world, DisconnectReason::ConnectionLost).await;
}

#[tokio::test]
async fn the_backlog_of_a_hung_client_does_not_extend_its_keep_alive() {
    let world = rate_limited().await;
    let mut raw = world.connect(&v311("a", 1)).await;
    raw.send(&kilobytes(500)).await;
    assert_released_soon(&world, DisconnectReason::KeepaliveTimeout).await;
}

#[tokio::test]
async fn an_invalid_header_behind_a_waiting_publish_is_a_protocol_error() {
    let world = over_quota().await;
    let mut raw = world.connect(&v311("a", 0)).await;
    raw.send(&[kilobytes(2), vec![0x30, 0x80, 0]].concat()).await;
    assert_released_soon(&world, DisconnectReason::ProtocolError).await;
}
