//! A client that reconnects at once neither loses nor overtakes the publishes of its previous connection.

use super::retained::retained;
use crate::{
    common::next_message,
    inboxes::devices::{arrive, persistent},
};
use rollcall_test_cluster::{
    Cluster, Options,
    mqtt::{Connection, Version},
};
use std::{collections::BTreeSet, thread, time::Duration};

const DEVICES: usize = 6;
const DISCONNECT: &[u8] = b"\xE0\x00";
const NO_MATCHING_SUBSCRIBERS: u8 = 0x10;
const TIMEOUT: Duration = Duration::from_secs(20);

/// A device sends DISCONNECT, closes its socket or goes silent. Returns the node for its next connection.
fn leave(old: &mut Connection, device: usize) -> usize {
    match device % 3 {
        0 => old.send(DISCONNECT).unwrap(),
        1 => old.finish_sending(),
        _ => {}
    }
    device % 2
}

#[test]
fn a_reconnect_loses_no_publish_behind_a_subscribe() {
    let mut cluster = Cluster::beside_others();
    let mut watcher = cluster.connect(0, "watcher");
    watcher.subscribe("state/+").unwrap();

    // A SUBSCRIBE waits for the lease of a killed node, which outlasts the wait of a takeover.
    for kills_node in [false, true] {
        let login = |device| persistent(Version::V311, &format!("plug-{kills_node}-{device}"));
        let devices: Vec<_> = (0..DEVICES).map(|device| arrive(&cluster, 0, &login(device)).0).collect();
        if kills_node {
            cluster.nodes[2].kill();
        }

        thread::scope(|scope| {
            for (device, mut old) in devices.into_iter().enumerate() {
                let cluster = &cluster;
                scope.spawn(move || {
                    let filter = format!("{}/{device}", u8::from(kills_node));

                    // One write, so that the PINGRESP shows that the node has read the SUBSCRIBE and the PUBLISH.
                    let publish = format!("\x30\x09\x00\x07state/{device}");
                    let packets: [&[u8]; 5] =
                        [b"\xC0\x00", b"\x82\x08\x00\x01\x00\x03", filter.as_bytes(), b"\x01", publish.as_bytes()];
                    old.send(&packets.concat()).unwrap();
                    old.next(TIMEOUT);
                    arrive(cluster, leave(&mut old, device), &login(device));
                });
            }
        });

        let topics: BTreeSet<_> = (0..DEVICES).map(|_| next_message(&mut watcher, TIMEOUT).topic).collect();
        assert_eq!(topics.len(), DEVICES);
    }
}

#[test]
fn a_retained_message_of_the_previous_connection_does_not_replace_a_newer_one() {
    let cluster = &Cluster::start(Options::alone("races retained commits against reconnects"));
    for device in 0..DEVICES {
        let id = format!("plant/{device}/state");
        let mut old = cluster.connect(0, &format!("plug-{device}"));
        (0..8).for_each(|_| old.begin_publish(&id, b"old", true).unwrap());
        let mut new = cluster.connect(leave(&mut old, device), &format!("plug-{device}"));
        assert_eq!(new.publish_acknowledged(&id, b"new", true), Ok(NO_MATCHING_SUBSCRIBERS));
    }

    let states = retained(cluster, 2, "late", DEVICES);
    assert_eq!(states.values().filter(|state| *state == b"new").count(), DEVICES);
}

#[test]
fn a_reconnect_loses_no_retained_qos_2_message_that_waits_for_its_commit() {
    let cluster = &Cluster::start(Options::alone("races retained commits against reconnects"));
    let mut watcher = cluster.connect(0, "watcher");
    watcher.subscribe("state/+").unwrap();
    for device in 0..DEVICES {
        let login = persistent(Version::V311, &format!("plug-{device}"));
        let mut old = arrive(cluster, 0, &login).0;
        old.send(format!("\x35\x0C\x00\x07state/{device}\x00\x01x").as_bytes()).unwrap();
        arrive(cluster, leave(&mut old, device), &login);
        assert_eq!(next_message(&mut watcher, TIMEOUT).topic, format!("state/{device}"));
    }
}
