//! A will follows the messages of its own connection, and precedes those of the client's next one.

use super::retained::retained;
use crate::{
    common::{next_message, next_text},
    inboxes::devices::{arrive, persistent, subscribed},
};
use rollcall_test_cluster::mqtt::{Connection, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options};
use std::{collections::BTreeSet, thread, time::Duration};

/// Each partition then has nodes without a replica, which read its feed from a peer.
const NODES: usize = 5;
const THREADS: usize = 8;
const DEVICES: usize = 320;
const TIMEOUT: Duration = Duration::from_secs(15);

/// Loses a connection, reconnects at once and reports that the device is online.
fn reconnect(cluster: &Cluster, device: usize) -> Connection {
    let topic = format!("plant/{device}/state");
    let connect = user_connect(Version::V5, &format!("plug-{device}")).will(&topic, "offline", 1, true);
    drop(arrive(cluster, device % NODES, &connect));
    let (mut new, _) = arrive(cluster, device / NODES % NODES, &connect);
    new.publish_acknowledged(&topic, b"online", true).unwrap();
    new
}

#[test]
fn a_retained_will_never_replaces_the_message_of_the_next_connection() {
    let cluster = &Cluster::start(Options { nodes: NODES, ..Options::alone("races wills against reconnects") });
    let mut watchers: Vec<_> = (0..NODES).map(|node| cluster.connect(node, &format!("watcher-{node}"))).collect();
    for watcher in &mut watchers {
        watcher.subscribe("plant/+/state").unwrap();
    }

    let _online = thread::scope(|scope| {
        let share = move |first| (first..DEVICES).step_by(THREADS).map(|device| reconnect(cluster, device));
        let threads: Vec<_> = (0..THREADS).map(|first| scope.spawn(move || share(first).collect::<Vec<_>>())).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
    });

    for watcher in &mut watchers {
        let mut seen = BTreeSet::new();
        for _ in 0..2 * DEVICES {
            let message = next_message(watcher, TIMEOUT);
            assert_eq!(message.payload == b"offline", seen.insert(message.topic.clone()), "{}", message.topic);
        }
    }

    let states = retained(cluster, 0, "late", DEVICES);
    assert_eq!(states.values().filter(|state| *state == b"online").count(), DEVICES);
}

#[test]
fn a_will_follows_the_unacknowledged_message_of_its_own_connection() {
    let cluster = &Cluster::beside_others();
    let mut backend = subscribed(cluster, 0, &persistent(Version::V5, "backend"), "state", 1);
    for (topic, retain) in [("state", false), ("state", true), ("state/p2p/backend", false)] {
        for device in 0..12 {
            let connect = user_connect(Version::V5, &format!("plug-{device}")).will(topic, "offline", 1, retain);
            let (mut plug, _) = arrive(cluster, device % 3, &connect);
            plug.begin_publish(topic, b"online", retain).unwrap();

            match device % 2 {
                0 => plug.finish_sending(),
                _ => plug.publish("invalid/#", b"").unwrap(),
            }

            for expected in ["online", "offline"] {
                assert_eq!(next_text(&mut backend, TIMEOUT), expected, "{topic} of device {device}");
            }
        }
    }
}
