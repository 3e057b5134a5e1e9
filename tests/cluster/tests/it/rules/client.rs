//! An MQTT client that subscribes with conditions, and uses a sentinel message to show that nothing else is queued for it.

use crate::inboxes::devices::{WITHIN, arrive, next_packet, persistent};
use rollcall_client::mqtt::DISCONNECT;
use rollcall_test_cluster::Cluster;
use rollcall_test_cluster::mqtt::properties::{self, REASON};
use rollcall_test_cluster::mqtt::{
    Connect, Connection, Packet, Publish, Version, kind, subscribe_with, unsubscribe, user_connect,
};
use serde_json::{Value, json};

/// The prefix of each client's own sentinel topic.
pub(super) const SENTINELS: &str = "sentinels/";

/// A JSON payload with a number that identifies the message.
pub(crate) fn payload(number: u64, temp: u32) -> String {
    json!({"number": number, "temp": temp}).to_string()
}

/// A QoS 1 message with such a payload.
pub(crate) fn reading(topic: &str, number: u64, temp: u32) -> Publish {
    Publish::new(topic, payload(number, temp)).at(1, 1)
}

pub(super) fn number_of(message: &Publish) -> u64 {
    let number = serde_json::from_slice::<Value>(&message.payload).ok().and_then(|json| json["number"].as_u64());
    number.unwrap_or_else(|| panic!("an unexpected payload of {} bytes arrived", message.payload.len()))
}

pub(crate) struct Client {
    pub(super) id: String,
    connection: Connection,
    received: Vec<Publish>,
    last_packet_id: u16,
    /// The name of the user property in which conditions are sent.
    pub(super) where_property: &'static str,
}

impl Client {
    pub(crate) fn connect(cluster: &Cluster, place: usize, connect: &Connect) -> Self {
        let (connection, _) = arrive(cluster, place, connect);
        Client {
            id: connect.client_id(),
            connection,
            received: Vec::new(),
            last_packet_id: 0,
            where_property: "$where",
        }
    }

    pub(crate) fn clean(cluster: &Cluster, place: usize, id: &str) -> Self {
        Client::connect(cluster, place, &user_connect(Version::V5, id))
    }

    pub(crate) fn persistent(cluster: &Cluster, place: usize, id: &str) -> Self {
        Client::connect(cluster, place, &persistent(Version::V5, id))
    }

    /// A clean and a persistent subscriber at QoS 1. Different nodes evaluate their conditions: the subscriber's and the
    /// publisher's.
    #[track_caller]
    pub(super) fn pair(cluster: &Cluster, name: &str, filter: &str, conditions: &[&str]) -> [Self; 2] {
        [
            Client::clean(cluster, 2, &format!("{name}-clean")).subscribed(filter, 1, conditions),
            Client::persistent(cluster, 2, &format!("{name}-persistent")).subscribed(filter, 1, conditions),
        ]
    }

    /// Subscribes with one `$where` property per condition. Returns the code and the reason string of the SUBACK.
    #[track_caller]
    pub(crate) fn try_subscribe(&mut self, filter: &str, qos: u8, conditions: &[&str]) -> (u8, String) {
        let list: Vec<u8> =
            conditions.iter().flat_map(|condition| properties::user(self.where_property, condition)).collect();
        let version = self.connection.version();
        let id = self.next_packet_id();
        self.connection.send(&subscribe_with(version, id, &list, &[(filter, qos)])).unwrap();

        let suback = self.next_reply();
        assert_eq!(suback.kind(), kind::SUBACK, "{}: {suback:?}", self.id);

        let reason = properties::string(properties::of(&suback), REASON).unwrap_or_default();
        (*suback.body.last().unwrap(), reason.to_owned())
    }

    #[track_caller]
    pub(crate) fn subscribed(mut self, filter: &str, qos: u8, conditions: &[&str]) -> Self {
        assert_eq!(self.try_subscribe(filter, qos, conditions), (qos, String::new()), "{}: {conditions:?}", self.id);
        self
    }

    #[track_caller]
    pub(crate) fn unsubscribe(&mut self, filter: &str) {
        let id = self.next_packet_id();
        self.connection.send(&unsubscribe(self.connection.version(), id, &[filter])).unwrap();
        assert_eq!(self.next_reply().kind(), kind::UNSUBACK, "{}", self.id);
    }

    /// Publishes at QoS 1 or 2 and completes the handshake, which must succeed.
    #[track_caller]
    pub(crate) fn publish(&mut self, publish: Publish) {
        let publish = Publish { id: self.next_packet_id(), ..publish };
        self.connection.send(&publish.bytes(self.connection.version())).unwrap();
        for _ in 0..publish.qos {
            let reply = self.next_reply();
            assert!(reply.acknowledgement().is_some_and(|(_, code)| code < 0x80), "{}: {reply:?}", self.id);
        }
    }

    /// Sends a message without waiting for its acknowledgement.
    pub(crate) fn send(&mut self, publish: &Publish) {
        self.connection.send(&publish.bytes(self.connection.version())).unwrap();
    }

    #[track_caller]
    pub(crate) fn await_messages(&mut self, count: usize) {
        while self.received.len() < count {
            assert_eq!(self.read(), None, "{}", self.id);
        }
    }

    /// Waits for `count` messages. Returns them, and all others that precede a sentinel that is published afterwards.
    #[track_caller]
    pub(crate) fn take(&mut self, count: usize) -> Vec<Publish> {
        self.await_messages(count);
        let sentinel = format!("{SENTINELS}{}", self.id);
        assert_eq!(self.try_subscribe(&sentinel, 1, &[]).0, 1, "{}", self.id);

        self.publish(Publish::new(&sentinel, "").at(1, 1));
        while self.received.iter().all(|message| message.topic != sentinel.as_bytes()) {
            assert_eq!(self.read(), None, "{}", self.id);
        }

        self.received.drain(..).filter(|message| message.topic != sentinel.as_bytes()).collect()
    }

    /// Asserts that exactly the messages with these sorted numbers arrive, once each and in any order.
    #[track_caller]
    pub(crate) fn assert_receives(&mut self, expected: &[u64]) {
        let mut numbers: Vec<_> = self.take(expected.len()).iter().map(number_of).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, expected, "{}", self.id);
    }

    #[track_caller]
    pub(crate) fn disconnect(mut self) {
        self.connection.send(&DISCONNECT).unwrap();
        self.connection.to_the_end(WITHIN).unwrap();
    }

    fn next_packet_id(&mut self) -> u16 {
        self.last_packet_id += 1;
        self.last_packet_id
    }

    #[track_caller]
    fn next_reply(&mut self) -> Packet {
        loop {
            if let Some(reply) = self.read() {
                return reply;
            }
        }
    }

    /// Reads and acknowledges one packet. Returns it unless it is part of a delivery.
    #[track_caller]
    fn read(&mut self) -> Option<Packet> {
        let packet = next_packet(&mut self.connection);
        self.connection.answer(&packet).unwrap();
        if packet.kind() == kind::PUBLISH {
            self.received.push(Publish::read(self.connection.version(), packet.first, &packet.body).unwrap());
        }
        Some(packet).filter(|packet| !matches!(packet.kind(), kind::PUBLISH | kind::PUBREL))
    }
}
