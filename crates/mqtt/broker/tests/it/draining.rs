//! A planned stop, and the end of a lease.

use crate::world::{World, next, poll};
use rollcall_broker::{ConnectionCommand, DrainReport, HeldClaim, OpenSocket};
use rollcall_session::{CloseReason, ConnectRefusal};
use rollcall_types::{DisconnectReason, Epoch};
use std::{sync::atomic::Ordering, time::Duration};
use tokio::time::{Instant, timeout};

async fn clients(world: &World, count: usize) -> Vec<(OpenSocket, HeldClaim)> {
    let mut clients = vec![];
    for number in 0..count {
        let mut socket = world.broker.sockets.open();
        let held = world.connect(&number.to_string()).await;
        socket.mark_admitted();
        clients.push((socket, held));
    }

    clients
}

fn closing(clients: &[(OpenSocket, HeldClaim)]) -> usize {
    clients.iter().filter(|(_, held)| held.connection().close_reason().is_some()).count()
}

#[tokio::test(start_paused = true)]
async fn a_drain_continues_as_clients_reconnect_and_keeps_the_rest_if_cancelled() {
    let world = World::default();
    let clients = clients(&world, 400).await;
    let mut drain = world.broker.drainer.begin(CloseReason::Drained, None);
    let mut moving = Box::pin(drain.move_clients(|| Duration::from_secs(180)));
    assert!(timeout(Duration::from_secs(5), &mut moving).await.is_err());
    assert_eq!(closing(&clients), 256);

    let reconnected = clients[..10].iter().map(|(_, held)| (held.connection().client_id().clone(), Epoch(1000)));
    world.store.elsewhere.lock().unwrap().extend(reconnected);
    assert!(timeout(Duration::from_secs(1), moving).await.is_err());

    let mut cancelling = Box::pin(drain.cancel());
    let _ = poll(&mut cancelling);
    assert!(!world.broker.sockets.is_draining(), "CONNECTs do not wait for the closing connections");
    assert_eq!(closing(&clients), 276, "each reconnect frees a slot and adds one");

    world.connect("late").await;
}

#[tokio::test(start_paused = true)]
async fn a_drain_ends_in_time_if_no_client_reconnects() {
    for (count, limit_s, expected_s) in [(9, 180, 0), (400, 180, 10), (400, 4, 4)] {
        let world = World::default();
        let clients = clients(&world, count).await;
        let start = Instant::now();
        world.broker.drainer.begin(CloseReason::Shutdown, None).move_clients(|| Duration::from_secs(limit_s)).await;
        assert_eq!((closing(&clients), start.elapsed().as_secs()), (count, expected_s));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebalance_closes_the_newest_connections_before_its_cutoff() {
    let world = World::default();
    let clients = clients(&world, 5).await;
    let shedder = &world.broker.shedder;
    let cutoff = shedder.cutoff();
    let late = world.connect("late").await;

    shedder.shed(2, cutoff, false, None).await;
    assert_eq!((closing(&clients[..3]), closing(&clients[3..])), (0, 2));
    assert_eq!(shedder.shed(9, cutoff, false, None).await.clients.len(), 3);
    assert_eq!(late.connection().close_reason(), None);
}

#[tokio::test]
async fn b_131_a_drain_waits_for_the_sockets_and_the_releases() {
    let world = World::default();
    let clients = clients(&world, 9).await;

    let drain = world.broker.drainer.begin(CloseReason::Moved, Some("n2:1883".into()));
    let mut draining = Box::pin(drain.finish(Duration::from_secs(5)));
    assert!(poll(&mut draining).is_pending());
    assert!(clients.iter().all(|(_, held)| held.connection().close_reason() == Some(CloseReason::Moved)));
    assert_eq!(world.broker.drainer.server_reference().as_deref(), Some("n2:1883"));
    assert_eq!(world.refused("late").await, ConnectRefusal::ShuttingDown);

    for (socket, held) in clients {
        held.release(DisconnectReason::ServerShutdown);
        drop(socket);
    }

    assert_eq!(draining.await, DrainReport { notified: 9, still_open: 0, all_released: true });
    assert_eq!(world.store.released().len(), 9);
}

#[tokio::test]
async fn a_drain_ends_at_its_budget_even_if_a_socket_does_not_close() {
    let world = World::default();
    let clients = clients(&world, 1).await;
    world.store.all_released.store(false, Ordering::SeqCst);

    let report = world.broker.drainer.begin(CloseReason::Shutdown, None).finish(Duration::from_millis(60)).await;
    assert_eq!(report, DrainReport { notified: 1, still_open: 1, all_released: false });
    assert_eq!(
        next(clients[0].1.connection()),
        Some(ConnectionCommand::Close(CloseReason::NodeLost)),
        "patience is over"
    );
}

#[tokio::test]
async fn a_connect_in_flight_at_drain_start_is_rejected_and_released() {
    let world = World::default();
    world.store.hold();

    let mut connecting = world.connecting("a");
    assert!(poll(&mut connecting).is_pending());

    let socket = world.broker.sockets.open();
    let mut draining = Box::pin(world.broker.drainer.begin(CloseReason::Shutdown, None).finish(Duration::from_secs(5)));
    assert!(poll(&mut draining).is_pending());

    world.store.answer();
    assert_eq!(connecting.await.unwrap_err(), ConnectRefusal::ShuttingDown);
    assert_eq!(world.store.released().len(), 1);

    drop(socket);
    assert_eq!(draining.await.still_open, 0);
}

#[tokio::test]
async fn lease_expiry_closes_every_connection_silently() {
    let world = World::default();
    let clients = clients(&world, 3).await;
    world.broker.publisher.publish(clients[0].1.connection(), &crate::world::message("x"), None);

    let mut signal = world.broker.sockets.closing_signal();
    world.lease.lose();
    assert!(clients.iter().all(|(_, held)| !held.connection().may_send()), "even before anybody is told");

    world.broker.drainer.close_all(DisconnectReason::NodeLost);
    for (_, held) in &clients {
        assert_eq!(next(held.connection()), Some(ConnectionCommand::Close(CloseReason::NodeLost)));
        assert!(!held.connection().has_lease(), "no farewell either");
    }

    signal.wait().await;
    assert!(!world.broker.drainer.wait_all_closed(Duration::from_millis(5)).await);

    drop(clients);
    assert!(world.broker.drainer.wait_all_closed(Duration::from_millis(500)).await);

    world.lease.begin_next();
    world.connect("0").await;
}

#[tokio::test]
async fn a_lost_lease_suppresses_a_pending_disconnect_packet() {
    let world = World::default();
    let clients = clients(&world, 1).await;
    world.broker.drainer.close_all(DisconnectReason::ServerShutdown);
    world.broker.drainer.close_all(DisconnectReason::NodeLost);
    assert_eq!(next(clients[0].1.connection()), Some(ConnectionCommand::Close(CloseReason::NodeLost)));
}
