//! Clients that say DISCONNECT: it counts whatever stands before it and however soon they are gone, and it is on record when
//! they see the close.

use crate::{
    fakes::FakeRetained,
    raw::{DISCONNECT, PINGREQ, Raw, publish, publish_v3, subscribe_v3, v311},
    world::{World, message, until},
};
use rollcall_broker::Extensions;
use rollcall_contracts::DeliveryTarget;
use rollcall_session::{CloseReason, Limits};
use rollcall_types::DisconnectReason;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{io::AsyncWriteExt, sync::oneshot, time::timeout};

/// A client that has left while its release is under way, with or without ending its side.
async fn left(world: &World, ends_its_side: bool) -> Raw {
    let mut raw = world.connect(&v311("a", 60)).await;
    let released = world.store.released().len();
    world.store.hold();
    raw.send(DISCONNECT).await;

    if ends_its_side {
        raw.0.shutdown().await.unwrap();
    }

    until("the release", || world.store.released().len() > released).await;
    raw
}

/// Nothing comes, not even the close.
async fn sees_nothing(raw: &Raw) {
    timeout(Duration::from_millis(100), raw.0.peek(&mut [0])).await.expect_err("nothing");
}

#[tokio::test]
async fn the_socket_closes_after_the_disconnect_is_recorded() {
    let world = World::new().await;
    for ends_its_side in [false, true] {
        let mut raw = left(&world, ends_its_side).await;
        sees_nothing(&raw).await;
        world.store.answer();
        raw.closed().await;
    }
    assert!(world.store.released().iter().all(|(_, reason)| *reason == DisconnectReason::Normal));
}

#[tokio::test]
async fn a_lost_lease_immediately_closes_a_disconnecting_client() {
    let world = World::new().await;
    for ends_its_side in [false, true] {
        let mut raw = left(&world, ends_its_side).await;
        world.lease.lose();
        world.broker.drainer.close_all(DisconnectReason::NodeLost);
        assert!(
            world.broker.drainer.wait_all_closed(Duration::from_millis(1000)).await,
            "without an answer to its release"
        );

        raw.closed().await;
        world.store.answer();
        world.lease.begin_next();
    }
}

#[tokio::test]
async fn a_disconnect_is_honoured_after_packets_with_unread_responses() {
    let world = World::new().await;
    let all =
        [PINGREQ, &subscribe_v3("t"), &publish(0x32, 5, b"", b"1"), &publish(0x34, 5, b"", b"2"), PINGREQ, DISCONNECT]
            .concat();
    for number in 0..50 {
        let mut raw = world.connect(&v311("a", 60)).await;
        raw.send(&all).await;
        // With answers unread, which resets the connection.
        drop(raw);
        until("the release", || world.store.released().len() > number).await;
        assert_eq!(world.store.released()[number].1, DisconnectReason::Normal, "connection {number}");
    }
    assert_eq!(world.peers.published.lock().unwrap().len(), 100);
}

#[tokio::test]
async fn a_disconnect_is_honoured_while_deliveries_are_in_flight() {
    let world = World::new().await;
    for number in 0..100 {
        let mut raw = world.subscriber(&v311("a", 60)).await;
        raw.send(DISCONNECT).await;
        world.broker.delivery.deliver_local(message("t", vec![0; 100]));

        // Resets the connection, with a message unread.
        drop(raw);

        while world.store.released().len() <= number {
            world.broker.delivery.deliver_local(message("t", vec![0; 100]));
            tokio::task::yield_now().await;
        }
        assert_eq!(world.store.released()[number].1, DisconnectReason::Normal, "connection {number}");
    }
}

#[tokio::test]
async fn a_disconnect_is_honoured_after_an_uncommitted_publish() {
    let retained = Arc::new(FakeRetained::default());
    let world =
        World::extended(Limits::default(), Extensions { retained: Some(retained.clone()), ..Extensions::default() })
            .await;
    let (answer, waiting) = oneshot::channel();
    *retained.kept_late.lock().unwrap() = Some(waiting);

    let mut raw = world.connect(&v311("a", 60)).await;
    raw.send(&[&publish(0x33, 5, b"", b"1")[..], &publish(0x32, 5, b"", b"2"), DISCONNECT].concat()).await;
    raw.0.shutdown().await.unwrap();
    sees_nothing(&raw).await;
    answer.send(()).unwrap();

    raw.closed().await;
    assert_eq!(world.store.released()[0].1, DisconnectReason::Normal);
    assert_eq!(world.peers.published.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn a_disconnect_is_honoured_after_over_quota_publishes() {
    let world = World::new().await;
    world.admission.over_quota.store(true, Ordering::SeqCst);
    let mut raw = world.connect(&v311("a", 60)).await;
    raw.send(&[&publish(0x32, 5, b"", b"1")[..], &publish(0x32, 5, b"", b"2"), DISCONNECT].concat()).await;
    drop(raw);
    until("the release", || !world.store.released().is_empty()).await;
    assert_eq!(world.store.released()[0].1, DisconnectReason::Normal);
}

#[tokio::test]
async fn a_client_need_not_wait_for_connack_to_publish_and_leave() {
    let world = World::new().await;
    for ends_early in [false, true] {
        let released = world.store.released().len();
        world.store.hold();

        let mut raw = world.open().await;
        raw.send(&[&v311("a", 60)[..], &publish(0x32, 5, b"", b"1"), DISCONNECT].concat()).await;
        if ends_early {
            drop(raw);
        }

        until("the claim", || world.store.asked() > released).await;
        world.store.answer();
        until("the release", || world.store.released().len() > released).await;
        assert_eq!(world.store.released()[released].1, DisconnectReason::Normal);
    }
    assert_eq!(world.peers.published.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn a_reconnect_claims_only_after_a_waiting_disconnect_is_released() {
    let retained = Arc::new(FakeRetained::default());
    let extensions = Extensions { retained: Some(retained.clone()), ..Extensions::default() };
    let world = World::extended(Limits::default(), extensions).await;
    let (_never_committed, waiting) = oneshot::channel();
    *retained.kept_late.lock().unwrap() = Some(waiting);

    let mut old = world.connect(&v311("a", 60)).await;
    old.send(&[&publish(0x33, 5, b"", b"1")[..], DISCONNECT].concat()).await;
    old.0.shutdown().await.unwrap();
    sees_nothing(&old).await;

    let _new = world.connect(&v311("a", 60)).await;
    assert_eq!(world.store.released()[0].1, DisconnectReason::Normal);
}

#[tokio::test]
async fn an_immediate_reconnect_overtakes_neither_a_burst_nor_its_disconnect() {
    let world = World::new().await;
    let mut old = world.connect(&v311("a", 60)).await;
    for round in 1..=10 {
        old.send(&[&publish_v3("t", b"1").repeat(500), DISCONNECT].concat()).await;
        drop(old);
        old = world.connect(&v311("a", 60)).await;
        assert_eq!(world.peers.published.lock().unwrap().len(), 500 * round);
        let reasons: Vec<_> = world.store.released().into_iter().map(|(_, reason)| reason).collect();
        assert_eq!(reasons, vec![DisconnectReason::Normal; round], "any other end fires the will");
    }
}

#[tokio::test]
async fn a_retained_publish_waits_for_a_pending_read_only_until_its_connection_ends() {
    enum End {
        Disconnect,
        Close,
        Takeover,
        Drain,
    }

    for end in [End::Disconnect, End::Close, End::Takeover, End::Drain] {
        // No task serves the reads, so they stay pending.
        let retained = Arc::new(FakeRetained::default());
        let extensions = Extensions { retained: Some(retained.clone()), ..Extensions::default() };
        let world = World::extended(Limits::default(), extensions).await;
        let mut raw = world.connect(&v311("a", 60)).await;
        raw.send(&subscribe_v3("#")).await;

        raw.packet().await;
        raw.send(&[publish(0x33, 5, b"", b"1"), publish(0x33, 6, b"", b"2")].concat()).await;
        sees_nothing(&raw).await;
        assert!(retained.kept.lock().unwrap().is_empty());

        match end {
            End::Disconnect => raw.send(DISCONNECT).await,
            End::Close => raw.0.shutdown().await.unwrap(),
            End::Takeover => drop(world.connect(&v311("a", 60)).await),
            End::Drain => {
                let mut drain = world.broker.drainer.begin(CloseReason::Shutdown, None);
                drain.move_clients(|| Duration::ZERO).await;
                sees_nothing(&raw).await;
                raw.send(DISCONNECT).await;
                drain.finish(Duration::from_secs(10)).await;
            }
        }

        let stored = until("both messages", || retained.kept.lock().unwrap().len() == 2);
        timeout(Duration::from_secs(5), stored).await.expect("they must not wait for the read's timeout");
    }
}
