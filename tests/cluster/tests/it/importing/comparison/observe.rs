//! Records what a broker and its bridge permit. Marker messages show when all deliveries have arrived.

use super::case::{Case, Client, MARKER_IN, MARKER_LOCAL, MARKER_OUT, PASSWORD};
use rollcall_test_cluster::deadline;
use rollcall_test_cluster::mqtt::{
    Arrival, Connect, Connection, Delivered, Packet, Refused, Version, kind, subscribe, user_connect,
};
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(20);
/// A marker is repeated, because a bridge that has not subscribed yet misses it.
const MARKER_INTERVAL: Duration = Duration::from_millis(200);
const FILTERS: [&str; 4] = ["#", "$aws/#", "$iothub/#", "$marker/#"];
/// The subscription options for QoS 0 and Retain As Published.
const KEEP_RETAIN_FLAG: u8 = 0x08;
/// The client of the remote broker.
pub(super) const REMOTE: Client = ("", "remote-client");

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Fact {
    Login(Option<&'static str>, Option<&'static str>),
    LoginWithWill(Client),
    Publish(Client, &'static str),
    Delivery { from: Client, sent: &'static str, to: Client, received: String, retain: bool },
}

struct Probe {
    client: Client,
    connection: Connection,
    received: Vec<Delivered>,
}

impl Probe {
    fn connect(broker: SocketAddr, client: Client) -> Probe {
        let connected = Connection::connect(broker, &login(client));
        let connection = connected.unwrap_or_else(|why| panic!("{client:?} at {broker}: {why:?}")).0;
        let mut probe = Probe { client, connection, received: Vec::new() };
        probe.connection.send(&subscribe(Version::V5, 1, &FILTERS.map(|filter| (filter, KEEP_RETAIN_FLAG)))).unwrap();
        assert!(probe.response(kind::SUBACK).body.ends_with(&[0; FILTERS.len()]), "{client:?} cannot subscribe");
        probe
    }

    /// Returns the next packet, and records it if it is a message.
    fn read(&mut self, timeout: Duration) -> Option<Packet> {
        match self.connection.next(timeout) {
            Arrival::Packet(packet) => {
                self.received.extend(packet.delivered(Version::V5));
                Some(packet)
            }
            Arrival::Silence => None,
            Arrival::Closed(_) => panic!("{:?} was disconnected", self.client),
        }
    }

    fn response(&mut self, expected: u8) -> Packet {
        std::iter::from_fn(|| self.read(TIMEOUT)).find(|packet| packet.kind() == expected).expect("a response")
    }

    /// Returns true if the broker accepts the message.
    fn publish(&mut self, topic: &str, payload: &str, retain: bool) -> bool {
        self.connection.begin_publish(topic, payload.as_bytes(), retain).unwrap();
        self.response(kind::PUBACK).body.get(2).is_none_or(|code| *code < 0x80)
    }
}

fn login((user, id): Client) -> Connect {
    user_connect(Version::V5, id).account((!user.is_empty()).then_some(user), Some(PASSWORD))
}

fn accepts(broker: SocketAddr, connect: &Connect) -> bool {
    match Connection::connect(broker, connect) {
        Ok((connection, _)) => {
            connection.disconnect().unwrap();
            true
        }
        Err(Refused::Code(_)) => false,
        Err(other) => panic!("no CONNACK from {broker}: {other:?}"),
    }
}

fn logins(case: &Case, broker: SocketAddr) -> Vec<Fact> {
    let known = Some(case.clients[0].0);
    #[rustfmt::skip]
    let attempts = [
        (None, None), (Some("factory"), Some(PASSWORD)), (known, Some(PASSWORD)), (known, Some("wrong")), (known, None),
    ];

    let mut facts = Vec::new();
    for (number, (user, password)) in attempts.into_iter().enumerate() {
        let connect = user_connect(Version::V5, &format!("login-{number}")).account(user, password);
        facts.extend(accepts(broker, &connect).then_some(Fact::Login(user, password)));
    }

    for &client in &case.clients {
        let connect = login(client).will(case.topics[0], "will", 0, false);
        facts.extend(accepts(broker, &connect).then_some(Fact::LoginWithWill(client)));
    }

    facts
}

fn pass_marker(probes: &mut [Probe], (from, to): (usize, usize), topic: &str, label: &str) {
    deadline::until(&format!("the marker {label} on {topic} reaches {:?}", probes[to].client), TIMEOUT, || {
        assert!(probes[from].publish(topic, label, false), "the marker on {topic} is rejected");

        while !probes[to].received.iter().any(|message| message.topic == topic && message.payload == label.as_bytes()) {
            if probes[to].read(MARKER_INTERVAL).is_none() {
                return Err("it has not arrived".to_owned());
            }
        }

        Ok(())
    });
}

/// Sends a marker through the bridge in each direction, if there is a bridge.
fn flush_bridge(probes: &mut [Probe], label: &str) {
    if let Some(remote) = probes.iter().position(|probe| probe.client == REMOTE) {
        pass_marker(probes, (0, remote), MARKER_OUT, label);
        pass_marker(probes, (remote, 0), MARKER_IN, label);
    }
}

/// Returns how often each fact occurred.
pub(super) fn observe(case: &Case, broker: SocketAddr, remote: SocketAddr) -> BTreeMap<Fact, usize> {
    let mut facts = logins(case, broker);
    let mut probes: Vec<Probe> = case.clients.iter().map(|client| Probe::connect(broker, *client)).collect();

    if !case.bridge.is_empty() {
        probes.push(Probe::connect(remote, REMOTE));
    }

    flush_bridge(&mut probes, "connected");
    let mut origins = BTreeMap::new();
    for probe in &mut probes {
        for &topic in case.topics {
            let payload = format!("message {}", origins.len());
            let retain = origins.len().is_multiple_of(3) && !topic.contains("/p2p/");
            facts.extend(probe.publish(topic, &payload, retain).then_some(Fact::Publish(probe.client, topic)));
            origins.insert(payload.into_bytes(), (probe.client, topic));
        }
    }

    flush_bridge(&mut probes, "forwarded");
    flush_bridge(&mut probes, "echoed");
    (0..case.clients.len()).for_each(|to| pass_marker(&mut probes, (0, to), MARKER_LOCAL, "delivered"));

    for probe in probes {
        for Delivered { topic, payload, retain, .. } in probe.received {
            if let Some(&(from, sent)) = origins.get(&payload) {
                facts.push(Fact::Delivery { from, sent, to: probe.client, received: topic, retain });
            }
        }
    }

    let mut counts = BTreeMap::new();
    facts.into_iter().for_each(|fact| *counts.entry(fact).or_insert(0) += 1);
    counts
}
