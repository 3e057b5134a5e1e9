//! Clients with persistent sessions, and numbered messages for them.

use rollcall_test_cluster::mqtt::properties::{SESSION_EXPIRY, interval};
use rollcall_test_cluster::mqtt::{Arrival, Connect, Connection, Delivered, Packet, Version, kind, user_connect};
use rollcall_test_cluster::{Cluster, deadline};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// A lease, a fence and an election, on a busy machine.
pub(crate) const WITHIN: Duration = Duration::from_secs(20);
const EXPIRY_S: u32 = 3_600;
/// Messages that a publisher has under way.
const WINDOW: usize = 8;
/// Both versions at both QoS, and enough client ids to meet several inbox groups.
const FLEET: u8 = 8;

/// A CONNECT that resumes a session, or begins one that outlasts the scenario.
pub(crate) fn persistent(version: Version, id: &str) -> Connect {
    Connect { clean: false, ..user_connect(version, id) }.with(&interval(SESSION_EXPIRY, EXPIRY_S))
}

/// Connects, again if refused, as clients do; true when a session was there.
pub(crate) fn arrive(cluster: &Cluster, place: usize, connect: &Connect) -> (Connection, bool) {
    let what = format!("{} is let in at n{}", connect.client_id(), place + 1);
    let (connection, connack) = deadline::until(&what, WITHIN, || {
        Connection::connect(cluster.nodes[place].addresses.mqtt, connect).map_err(|refused| format!("{refused:?}"))
    });
    (connection, connack.session_present)
}

/// Connects to a session that must be there.
#[track_caller]
pub(crate) fn resume(cluster: &Cluster, place: usize, connect: &Connect) -> Connection {
    let (connection, present) = arrive(cluster, place, connect);
    assert!(present, "{} finds no session at n{}", connect.client_id(), place + 1);
    connection
}

/// Connects and subscribes.
#[track_caller]
pub(crate) fn subscribed(cluster: &Cluster, place: usize, connect: &Connect, filter: &str, qos: u8) -> Connection {
    let (mut connection, _) = arrive(cluster, place, connect);
    assert_eq!(connection.subscribe_at(filter, qos), Ok(Vec::new()), "{}", connect.client_id());
    connection
}

/// The next packet, unanswered.
#[track_caller]
pub(crate) fn next_packet(connection: &mut Connection) -> Packet {
    match connection.next(WITHIN) {
        Arrival::Packet(packet) => packet,
        other => panic!("no packet but {other:?}"),
    }
}

/// Publishes the numbers from a clean session, until each is acknowledged.
#[track_caller]
pub(crate) fn publish(cluster: &Cluster, place: usize, topic: &str, qos: u8, mut numbers: Range<u16>) {
    let (mut publisher, _) = arrive(cluster, place, &user_connect(Version::V5, "publisher"));
    let mut waiting = BTreeSet::new();
    while !numbers.is_empty() || !waiting.is_empty() {
        for number in numbers.by_ref().take(WINDOW - waiting.len()) {
            publisher.send_publish(topic, number.to_string().as_bytes(), qos, number + 1).unwrap();
            waiting.insert(number + 1);
        }
        let packet = next_packet(&mut publisher);
        publisher.settle(&packet, &mut waiting);
    }

    publisher.disconnect().unwrap();
}

/// The number in a payload, which may be padded.
pub(crate) fn number_of(message: &Delivered) -> u16 {
    std::str::from_utf8(&message.payload).unwrap().trim().parse().unwrap()
}

/// The numbers of at least so many messages, with their handshakes finished.
#[track_caller]
pub(crate) fn take(connection: &mut Connection, count: usize) -> Vec<u16> {
    let mut numbers = Vec::new();
    let mut unreleased = BTreeSet::new();
    while numbers.len() < count || !unreleased.is_empty() {
        let packet = match connection.next(WITHIN) {
            Arrival::Packet(packet) if matches!(packet.kind(), kind::PUBLISH | kind::PUBREL) => packet,
            other => panic!("{other:?} after {numbers:?} of {count} messages; no PUBREL for {unreleased:?}"),
        };
        connection.answer(&packet).unwrap();

        if let Some(message) = packet.delivered(connection.version()) {
            numbers.push(number_of(&message));
            unreleased.extend(message.packet_id.filter(|_| message.qos == 2));
        } else {
            unreleased.remove(&packet.id());
        }
    }

    numbers
}

/// These numbers come next, once each and in order.
#[track_caller]
pub(crate) fn assert_gets(connection: &mut Connection, numbers: Range<u16>) {
    assert_eq!(take(connection, numbers.len()), numbers.collect::<Vec<_>>());
}

/// Devices that subscribe to one topic and are away.
pub(crate) struct Fleet {
    topic: &'static str,
    devices: Vec<Connect>,
    /// Acknowledged to the publisher, and not yet taken.
    owed: Range<u16>,
}

impl Fleet {
    /// They subscribe at this node and leave.
    #[track_caller]
    pub(crate) fn away_from(cluster: &Cluster, place: usize, topic: &'static str) -> Fleet {
        let mut devices = Vec::new();
        for number in 0..FLEET {
            let version = if number < FLEET / 2 { Version::V311 } else { Version::V5 };
            let device = persistent(version, &format!("{topic}-{number}"));
            subscribed(cluster, place, &device, topic, 1 + number % 2).disconnect().unwrap();
            devices.push(device);
        }

        Fleet { topic, devices, owed: 0..0 }
    }

    /// So many more messages are acknowledged by this node.
    #[track_caller]
    pub(crate) fn queue(&mut self, cluster: &Cluster, place: usize, qos: u8, count: u16) {
        publish(cluster, place, self.topic, qos, self.owed.end..self.owed.end + count);
        self.owed.end += count;
    }

    /// Each finds its session at this node, gets what it is owed, and leaves. One more message shows that the subscription
    /// holds, and that no double waited before it.
    #[track_caller]
    pub(crate) fn collect(&mut self, cluster: &Cluster, place: usize) {
        let mut connections = Vec::new();
        for device in &self.devices {
            let mut connection = resume(cluster, place, device);
            assert_gets(&mut connection, self.owed.clone());
            connections.push(connection);
        }

        self.owed.start = self.owed.end;
        self.queue(cluster, place, 1, 1);

        for mut connection in connections {
            assert_gets(&mut connection, self.owed.clone());
            connection.disconnect().unwrap();
        }

        self.owed.start = self.owed.end;
    }
}

/// SIGTERM, and the process has ended well.
#[track_caller]
pub(crate) fn stop(cluster: &mut Cluster, place: usize) {
    cluster.nodes[place].terminate();
    let status = cluster.nodes[place].ended(WITHIN);
    assert!(status.success(), "n{} ended with {status}", place + 1);
}
