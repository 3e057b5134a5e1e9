//! Devices with a will and a subscription that contains their client id. They act in waves, so that requests are batched.

use crate::common::assert_hears;
use rollcall_test_cluster::Cluster;
use rollcall_test_cluster::mqtt::{Arrival, Connection, Packet, Version, kind, subscribe, user_connect};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const WAVE: usize = 100;
const PUBLISH_WINDOW: usize = 20;
const PAYLOAD: [u8; 64] = [b'x'; 64];

#[derive(Clone, Copy, Debug)]
pub(super) struct Profile {
    pub(super) is_persistent: bool,
    /// The last level of the filter, after `devices/ID/`.
    pub(super) level: &'static str,
}

pub(super) const PROFILES: [Profile; 4] = [
    Profile { is_persistent: false, level: "#" },
    Profile { is_persistent: true, level: "#" },
    Profile { is_persistent: false, level: "cmd" },
    Profile { is_persistent: true, level: "cmd" },
];

pub(super) struct Devices {
    profile: Profile,
    connections: Vec<(String, Connection)>,
}

impl Devices {
    /// Connects `count` devices to the `hosts` in turn.
    pub(super) fn connect(cluster: &Cluster, hosts: &[usize], prefix: &str, count: usize, profile: Profile) -> Devices {
        let mut connections = Vec::new();
        for first in (0..count).step_by(WAVE) {
            for number in first..count.min(first + WAVE) {
                let id = format!("{prefix}{number:06}");
                let connect = user_connect(Version::V5, &id).keep_alive(0);
                let connect = if profile.is_persistent { connect.persistent(false) } else { connect };
                let address = cluster.nodes[hosts[number % hosts.len()]].addresses.mqtt;
                let mut connection = Connection::open(address, Version::V5).unwrap();
                connection.send(&connect.will(&format!("status/{id}"), "offline", 1, false).bytes()).unwrap();
                connections.push((id, connection));
            }

            for (id, connection) in &mut connections[first..] {
                assert_eq!(receive(connection, kind::CONNACK).body[1], 0, "the CONNACK of {id}");
            }
        }

        Devices { profile, connections }
    }

    pub(super) fn subscribe(&mut self) {
        for wave in self.connections.chunks_mut(WAVE) {
            for (id, connection) in wave.iter_mut() {
                let filter = format!("devices/{id}/{}", self.profile.level);
                connection.send(&subscribe(Version::V5, 1, &[(&filter, 1)])).unwrap();
            }

            for (id, connection) in wave {
                assert_eq!(receive(connection, kind::SUBACK).body.last(), Some(&1), "the SUBACK of {id}");
            }
        }
    }

    /// Each device receives one QoS 1 message.
    pub(super) fn receive_from(&mut self, backend: &mut Connection) {
        for window in self.connections.chunks_mut(PUBLISH_WINDOW) {
            for ((id, _), packet_id) in window.iter().zip(1..) {
                backend.send_publish(&format!("devices/{id}/cmd"), &PAYLOAD, 1, packet_id).unwrap();
            }

            for (id, connection) in window {
                assert!(matches!(receive(backend, kind::PUBACK).acknowledgement(), Some((_, 0))));
                assert_hears(connection, &format!("devices/{id}/cmd"), &PAYLOAD, TIMEOUT);
            }
        }
    }

    /// Closes the sockets without DISCONNECT, and waits until `host` reports the last device of each wave offline.
    pub(super) fn drop_sockets(mut self, cluster: &Cluster, host: usize) {
        while let Some(last) = self.connections.last().map(|(id, _)| id.clone()) {
            self.connections.truncate(self.connections.len().saturating_sub(WAVE));
            cluster.wait_online(&[host], &last, false, TIMEOUT);
        }
    }
}

fn receive(connection: &mut Connection, wanted: u8) -> Packet {
    match connection.next(TIMEOUT) {
        Arrival::Packet(packet) if packet.kind() == wanted => packet,
        other => panic!("expected packet type {wanted}, got {other:?}"),
    }
}
