//! Clients that say nothing, or too little, do not keep others out.

use crate::{
    raw::{Raw, v311},
    world::{World, until},
};
use rollcall_mqtt_listener::ListenerConfig;
use std::{net::SocketAddr, time::Duration};
use tokio::time::timeout;

/// Sockets before CONNACK at most.
const PENDING_MAX: usize = 8;
/// A healthy client is let in within this.
const PROMPTLY: Duration = Duration::from_secs(1);

async fn small() -> World {
    let mqtt = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
    World::with_config(ListenerConfig { mqtt, pending_max: PENDING_MAX, ..ListenerConfig::default() }).await
}

async fn connects_promptly(world: &World) {
    let connected = timeout(PROMPTLY, world.connect(&v311("healthy", 60))).await;
    connected.expect("a CONNACK in time").is_alive().await;
}

#[tokio::test]
async fn silent_sockets_are_evicted_oldest_first() {
    let world = small().await;
    let mut silent = Vec::new();
    for number in 0..PENDING_MAX {
        silent.push(world.open().await);
        if number == 0 {
            until("the first to be accepted", || world.broker.sockets.count() == 1).await;
            // It has said nothing for long, and goes once there are too many; the others are left in peace for a while.
            world.lease.pass(5_000);
        }
    }

    connects_promptly(&world).await;
    silent.remove(0).closed().await;

    // Where the healthy one took its time, another has made room for the next.
    let left = world.broker.sockets.pending();
    assert!(left == PENDING_MAX - 1 || left == PENDING_MAX - 2, "{left}: no more went than had to");

    silent.drain(..PENDING_MAX - 1 - left);
    for (number, mut slow) in silent.into_iter().enumerate() {
        // Late is not never.
        slow.send(&v311(&format!("slow-{number}"), 60)).await;
        assert_eq!(slow.packet().await, b"\x20\x02\x00\x00");
    }
}

#[tokio::test]
async fn trickling_bytes_does_not_prevent_eviction() {
    let world = small().await;
    let mut tricklers = Vec::new();
    for _ in 0..2 * PENDING_MAX {
        tricklers.push(world.open().await);
    }

    let trickle = async {
        for byte in v311("a-long-client-id-of-which-only-a-byte-comes-at-a-time", 60) {
            for trickler in &mut tricklers {
                // An error means that it is closed already, as it should be.
                drop(trickler.0.try_write(&[byte]));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };

    let connect = v311("healthy", 60);
    tokio::select! {
        () = trickle => panic!("nobody was let in meanwhile"),
        connected = timeout(2 * PROMPTLY, world.connect(&connect)) => {
            connected.expect("a CONNACK in time").is_alive().await;
        }
    }
}

#[tokio::test]
async fn sockets_waiting_on_the_node_are_not_evicted() {
    let world = small().await;
    world.store.hold();

    let mut waiting = Vec::new();
    for number in 0..PENDING_MAX {
        let mut raw = world.open().await;
        raw.send(&v311(&format!("c{number}"), 60)).await;
        waiting.push(raw);
        until("its claim", || world.store.asked() == number + 1).await;
    }

    let mut later: Raw = world.open().await;
    later.send(&v311("later", 60)).await;

    let early = timeout(Duration::from_millis(500), later.packet()).await;
    assert!(early.is_err(), "{early:?}: it waits to be accepted");
    assert_eq!((world.store.asked(), world.broker.sockets.count()), (PENDING_MAX, PENDING_MAX));

    world.store.answer();
    for raw in &mut waiting {
        assert_eq!(raw.packet().await, b"\x20\x02\x00\x00");
    }
    assert_eq!(later.packet().await, b"\x20\x02\x00\x00");
}
