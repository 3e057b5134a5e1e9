//! Sessions that outlive their connections, on the wire.

use crate::{
    fakes::{FakeInboxes, FakeRetained},
    raw::{DISCONNECT, Raw, publish, subscribe_v3, subscribe_v5},
    world::{World, until},
};
use rollcall_broker::Extensions;
use rollcall_client::mqtt::{Connect, Version};
use rollcall_contracts::{FanOut, InboxLog as _, RetainError};
use rollcall_inbox::{InboxMaintenance, Recipients};
use rollcall_session::Limits;
use rollcall_types::{InboxGroup, LogIndex, QueuePolicy};
use std::sync::{Arc, atomic::Ordering};
use tokio::{sync::oneshot, task::JoinSet};

/// A broker that stores its persistent sessions in a fake inbox group, and routes every message to that group too.
async fn with_inboxes(extensions: Extensions) -> (World, JoinSet<()>) {
    let inboxes = Arc::new(FakeInboxes::default());
    inboxes.propose_maintenance(InboxGroup(0), InboxMaintenance::SetPolicy(QueuePolicy::DropNewest)).await.unwrap();

    let world = World::extended(Limits::default(), Extensions { inboxes: Some(inboxes), ..extensions }).await;
    world.store.track_sessions();

    let to = Recipients { plain: true, routes_index: LogIndex(u64::MAX), ..Recipients::default() };
    *world.peers.spread.lock().unwrap() = Some(FanOut { inboxes: vec![(InboxGroup(0), to)], ..FanOut::local_only() });

    let tasks = JoinSet::from_iter([world.broker.clone().run_inbox_tasks()]);
    (world, tasks)
}

/// CONNECT without clean session.
fn v311_kept(client: &str) -> Vec<u8> {
    Connect::new(Version::V311, client).keep_alive(0).persistent(false).bytes()
}

/// CONNECT without clean start and with a session expiry of two minutes.
fn v5_kept(client: &str) -> Vec<u8> {
    Connect::new(Version::V5, client).keep_alive(0).persistent(false).bytes()
}

/// PUBREL of message 2.
fn is_pubrel(packet: &[u8]) -> bool {
    packet[0] == 0x62 && packet[2..4] == [0, 2]
}

/// Connects; CONNACK must say success, and whether a session was there.
async fn connect(world: &World, connect: &[u8], session_present: bool) -> Raw {
    let mut raw = world.open().await;
    raw.send(connect).await;
    let connack = raw.packet().await;
    assert_eq!((connack[0], connack[2], connack[3]), (0x20, u8::from(session_present), 0), "{connack:02x?}");
    raw
}

async fn leave(world: &World, mut raw: Raw, last: &[u8]) {
    let before = world.broker.sessions.online_count();
    raw.send(last).await;
    drop(raw);
    until("it to have left", || world.broker.sessions.online_count() < before).await;
}

#[tokio::test]
async fn messages_that_came_meanwhile_are_delivered_on_return_and_unacknowledged_ones_again() {
    let (world, _tasks) = with_inboxes(Extensions::default()).await;
    for (kept, none) in [(v311_kept("r3"), &b""[..]), (v5_kept("r5"), b"\x00")] {
        let mut reader = connect(&world, &kept, false).await;
        reader.send(&if none.is_empty() { subscribe_v3("t") } else { subscribe_v5("t") }).await;
        reader.packet().await;

        let mut writer = world.connect(&crate::raw::v311("w", 60)).await;
        writer.send(&publish(0x32, 1, b"", b"1")).await;
        assert_eq!(reader.packet().await, publish(0x32, 1, none, b"1"));

        writer.packet().await;
        leave(&world, reader, b"").await;
        writer.send(&publish(0x30, 1, b"", b"")[..]).await;
        writer.send(&publish(0x34, 2, b"", b"2")).await;
        writer.packet().await;

        let mut reader = connect(&world, &kept, true).await;
        assert_eq!(reader.packet().await, publish(0x3A, 1, none, b"1"), "with DUP");
        assert_eq!(reader.packet().await, publish(0x34, 2, none, b"2"), "without, and no QoS 0");

        reader.send(b"\x40\x02\x00\x01\x50\x02\x00\x02").await;
        assert!(is_pubrel(&reader.packet().await));

        leave(&world, reader, DISCONNECT).await;
        let mut reader = connect(&world, &kept, true).await;
        assert!(is_pubrel(&reader.packet().await), "again");

        reader.send(b"\x70\x02\x00\x02").await;
        reader.is_alive().await;
        leave(&world, reader, DISCONNECT).await;
    }
}

#[tokio::test]
async fn a_clean_start_discards_the_session_and_an_expiry_of_zero_ends_it() {
    let (world, _tasks) = with_inboxes(Extensions::default()).await;
    let raw = connect(&world, &v311_kept("a"), false).await;
    leave(&world, raw, b"").await;

    let raw = connect(&world, &crate::raw::v311("a", 60), false).await;
    leave(&world, raw, b"").await;
    let raw = connect(&world, &v5_kept("a"), false).await;

    // DISCONNECT with session expiry 0.
    leave(&world, raw, b"\xe0\x07\x00\x05\x11\x00\x00\x00\x00").await;
    connect(&world, &v5_kept("a"), false).await;
}

#[tokio::test]
async fn an_undelivered_qos_2_publish_is_accepted_again_after_reconnect() {
    let (world, _tasks) = with_inboxes(Extensions::default()).await;
    world.admission.over_quota.store(true, Ordering::SeqCst);

    let first = connect(&world, &v311_kept("w"), false).await;
    leave(&world, first, &publish(0x34, 5, b"", b"late")).await;
    world.admission.over_quota.store(false, Ordering::SeqCst);

    let mut second = connect(&world, &v311_kept("w"), true).await;
    second.send(&publish(0x3C, 5, b"", b"late")).await;
    assert_eq!(second.packet().await, b"\x50\x02\x00\x05");
    assert_eq!(world.peers.published.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn an_mqtt_3_publish_that_fails_after_disconnect_is_not_acknowledged() {
    let retained = Arc::new(FakeRetained::default());
    let (world, _tasks) = with_inboxes(Extensions { retained: Some(retained.clone()), ..Extensions::default() }).await;
    let first = connect(&world, &v311_kept("w"), false).await;
    let (answer, waiting) = oneshot::channel();
    *retained.kept_late.lock().unwrap() = Some(waiting);
    *retained.refuse.lock().unwrap() = Some(RetainError::Unavailable);
    leave(&world, first, &publish(0x35, 5, b"", b"lost")).await;

    let mut second = connect(&world, &v311_kept("w"), true).await;
    second.send(&publish(0x3D, 5, b"", b"lost")).await;
    second.is_alive().await;
    answer.send(()).unwrap();
    second.is_alive().await;
    leave(&world, second, b"").await;
    *retained.refuse.lock().unwrap() = None;

    let mut third = connect(&world, &v311_kept("w"), true).await;
    third.send(&publish(0x3D, 5, b"", b"lost")).await;
    assert_eq!(third.packet().await, b"\x50\x02\x00\x05");
}

#[tokio::test]
async fn a_qos_2_publish_completed_after_disconnect_is_acknowledged_on_reconnect_without_redelivery() {
    let (world, _tasks) = with_inboxes(Extensions::default()).await;
    let mut first = connect(&world, &v311_kept("w"), false).await;
    let (answer, waiting) = oneshot::channel();
    *world.peers.answer.lock().unwrap() = Some(waiting);
    first.send(&publish(0x34, 5, b"", b"once")).await;
    first.is_alive().await;
    leave(&world, first, b"").await;

    // The CONNACK waits until the inbox has recorded the publish.
    let resumed = v311_kept("w");
    let (mut second, ()) = tokio::join!(connect(&world, &resumed, true), async { answer.send(true).unwrap() });
    second.send(&publish(0x3C, 5, b"", b"once")).await;

    assert_eq!(second.packet().await, b"\x50\x02\x00\x05");
    assert_eq!(world.peers.published.lock().unwrap().len(), 1);
}
