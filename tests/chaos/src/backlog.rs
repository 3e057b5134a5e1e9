//! Messages queued for offline sessions, which must all be delivered after the fault. What does not belong here: faults.

use crate::placement::PARTITIONS;
use rollcall_test_cluster::mqtt::properties::{SESSION_EXPIRY, interval};
use rollcall_test_cluster::mqtt::{Arrival, Connect, Connection, Packet, Version, user_connect};
use rollcall_test_cluster::{Cluster, deadline};
use std::collections::BTreeSet;
use std::time::Duration;

/// Equal for all inbox groups, so that a node stores a known amount whichever groups it holds.
const SESSIONS_PER_GROUP: usize = 4;
/// The client ids among which the sessions are chosen.
const CANDIDATES_MAX: usize = 100;
/// Unacknowledged bytes of the publisher. A larger burst could cost a healthy node its lease on a small machine.
const WINDOW_BYTES: usize = 500_000;
/// A failover, on a busy machine.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// A publisher whose acknowledgement takes this long waits for a full queue.
const FULL_AFTER: Duration = Duration::from_secs(10);
const FILLING_MESSAGE_BYTES: usize = 100_000;
pub(crate) const SMALL_STORAGE_BYTES: u32 = 64 << 20;
/// Longer than any cell.
pub(crate) const LONG_EXPIRY_S: u32 = 3_600;

/// Offline sessions, each subscribed to the topic that is its client id.
pub(crate) struct Backlog {
    ids: Vec<String>,
    /// Acknowledged messages of each.
    messages: u16,
}

impl Backlog {
    /// Creates the sessions, without messages.
    pub(crate) fn subscribe(cluster: &Cluster, name: &str) -> Backlog {
        let mut ids: Vec<String> = Vec::new();
        for partition in 0..u32::from(PARTITIONS) {
            let candidates = (0..CANDIDATES_MAX).map(|number| format!("{name}-{number}"));
            ids.extend(candidates.filter(|id| cluster.answer(0, id).partition == partition).take(SESSIONS_PER_GROUP));
        }

        for id in &ids {
            subscribe_and_leave(cluster, 0, &session(id, LONG_EXPIRY_S), id);
        }

        Backlog { ids, messages: 0 }
    }

    /// Publishes to one offline session until the cluster acknowledges no more, or until twice the storage is acknowledged.
    pub(crate) fn fill_storage(cluster: &Cluster) -> Backlog {
        let id = "abandoned";
        subscribe_and_leave(cluster, 0, &session(id, LONG_EXPIRY_S), id);
        let (mut publisher, _) = connect(cluster, 0, &user_connect(Version::V5, "backlog-publisher"));

        let mut messages: u16 = 0;
        while usize::from(messages) * FILLING_MESSAGE_BYTES < 2 * SMALL_STORAGE_BYTES as usize {
            let mut payload = messages.to_be_bytes().to_vec();
            payload.resize(FILLING_MESSAGE_BYTES, 0);
            publisher.send_publish(id, &payload, 1, messages + 1).expect("the backlog is published");

            match publisher.next(FULL_AFTER) {
                Arrival::Packet(packet) => publisher.settle(&packet, &mut BTreeSet::from([messages + 1])),
                Arrival::Silence => break,
                other => panic!("the publisher of a full queue gets {other:?}"),
            }
            messages += 1;
        }

        assert!(
            usize::from(messages) * FILLING_MESSAGE_BYTES > SMALL_STORAGE_BYTES as usize / 2,
            "only {messages} fit"
        );
        Backlog { ids: vec![id.to_owned()], messages }
    }

    /// Queues more numbered messages of this size for each session.
    pub(crate) fn queue(&mut self, cluster: &Cluster, node: usize, messages: u16, bytes: usize) {
        let (mut publisher, _) = connect(cluster, node, &user_connect(Version::V5, "backlog-publisher"));
        let numbers = self.messages..self.messages + messages;
        let mut unsent = numbers.flat_map(|number| self.ids.iter().map(move |id| (id, number))).zip(1..=u16::MAX);
        let mut waiting = BTreeSet::new();
        loop {
            for ((id, number), packet_id) in unsent.by_ref().take(WINDOW_BYTES.div_ceil(bytes) - waiting.len()) {
                let mut payload = number.to_be_bytes().to_vec();
                payload.resize(bytes, 0);
                publisher.send_publish(id, &payload, 1, packet_id).expect("the backlog is published");
                waiting.insert(packet_id);
            }

            if waiting.is_empty() {
                break;
            }

            let packet = next_packet(&mut publisher, "an acknowledgement for the backlog");
            publisher.settle(&packet, &mut waiting);
        }

        self.messages += messages;
    }

    /// Every session resumes and gets all its messages in order.
    pub(crate) fn assert_delivered(&self, cluster: &Cluster) {
        for (id, node) in self.ids.iter().zip((0..cluster.nodes.len()).cycle()) {
            let (mut connection, is_present) = connect(cluster, node, &session(id, LONG_EXPIRY_S));
            assert!(is_present, "{id} has lost its session and {} messages", self.messages);

            for number in 0..self.messages {
                let packet = next_packet(&mut connection, &format!("message {number} of {id}"));
                let message = packet.delivered(Version::V5).unwrap_or_else(|| panic!("{id} gets {packet:?}"));
                assert_eq!(message.payload[..2], number.to_be_bytes(), "message {number} of {id}");
                connection.answer(&packet).expect("the message is acknowledged");
            }
        }
    }
}

/// A CONNECT that resumes or begins a persistent session.
pub(crate) fn session(id: &str, expiry_s: u32) -> Connect {
    Connect { clean: false, ..user_connect(Version::V5, id) }.with(&interval(SESSION_EXPIRY, expiry_s))
}

/// Connects, with retries. True if the session was present.
pub(crate) fn connect(cluster: &Cluster, node: usize, connect: &Connect) -> (Connection, bool) {
    let (connection, connack) = deadline::until(&format!("{} connects", connect.client_id()), REPLY_TIMEOUT, || {
        Connection::connect(cluster.nodes[node].addresses.mqtt, connect).map_err(|refused| format!("{refused:?}"))
    });
    (connection, connack.session_present)
}

pub(crate) fn subscribe_and_leave(cluster: &Cluster, node: usize, client: &Connect, filter: &str) {
    let (mut connection, _) = connect(cluster, node, client);
    connection.subscribe_at(filter, 1).expect("a SUBACK");
    connection.disconnect().expect("the client leaves");
}

pub(crate) fn next_packet(connection: &mut Connection, what: &str) -> Packet {
    match connection.next(REPLY_TIMEOUT) {
        Arrival::Packet(packet) => packet,
        other => panic!("expected {what}, got {other:?}"),
    }
}
