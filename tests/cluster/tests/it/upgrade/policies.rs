//! A fleet whose policies confined nobody keeps every message through a rolling upgrade.

use super::load::{PATIENCE, attempt};
use super::{STOPPED_WITHIN, refused};
use crate::access::confinement::use_default_policy;
use crate::common::{account_connect, json_of, size};
use crate::rules::{api, put_rule};
use rollcall_test_cluster::ending::StopsThreads;
use rollcall_test_cluster::mqtt::{Arrival, Connect, Connection, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, binary, deadline, tools};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

const METER: (&str, &str) = ("meter-shared", "a-long-secret");
const THREADS: usize = 20;

/// A client with a persistent session that reconnects to the next node.
struct Client<'a> {
    nodes: &'a [SocketAddr],
    node: usize,
    connect: Connect,
    connection: Option<Connection>,
}

impl<'a> Client<'a> {
    fn new(nodes: &'a [SocketAddr], node: usize, connect: Connect, filter: &str) -> Self {
        let mut client = Client { nodes, node, connect: Connect { keep_alive_s: 0, ..connect }, connection: None };
        client.retry("a client subscribes", |connection| connection.subscribe_at(filter, 1).map(drop));
        client
    }

    fn retry(&mut self, what: &str, mut step: impl FnMut(&mut Connection) -> Result<(), String>) {
        attempt(what, || {
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => {
                    self.node += 1;
                    let address = self.nodes[self.node % self.nodes.len()];
                    Connection::connect(address, &self.connect).map_err(|refused| format!("{refused:?}"))?.0
                }
            };

            step(&mut connection)?;
            self.connection = Some(connection);
            Ok(())
        });
    }

    fn send(&mut self, topic: &str, payload: &str) {
        self.retry("a message is acknowledged", |connection| {
            connection.send_publish(topic, payload.as_bytes(), 1, 1)?;
            loop {
                let Arrival::Packet(packet) = connection.next(PATIENCE) else {
                    return Err(format!("no PUBACK: {topic}"));
                };
                if packet.acknowledgement().is_some() {
                    return Ok(());
                }

                // A reconnect repeats the last command if its PUBACK was lost.
                connection.answer(&packet)?;
            }
        });
    }

    fn receive(&mut self, mut missing: BTreeSet<String>) {
        self.retry("the acknowledged messages arrive", |connection| {
            while !missing.is_empty() {
                let Arrival::Packet(packet) = connection.next(PATIENCE) else { return Err(format!("{missing:?}")) };
                if let Some(message) = packet.delivered(Version::V311) {
                    missing.remove(&String::from_utf8(message.payload).unwrap());
                }
                connection.answer(&packet)?;
            }

            Ok(())
        });
    }
}

/// Exchanges a command and a report with each device in each round, on topics that only the default policy allows.
/// MQTT 3 acknowledges a denied message too, so a moment of confinement would lose one.
fn run_devices(nodes: &[SocketAddr], group: usize, count: usize, rounds: &AtomicUsize, is_over: &AtomicBool) {
    let persistent = |connect| Connect { clean: false, ..connect };
    let backend = |name: &str, filter: &str| {
        Client::new(nodes, group, persistent(user_connect(Version::V311, &format!("{name}-{group}"))), filter)
    };
    let mut commander = backend("commander", "unused");
    let mut collector = backend("collector", &format!("reports/{group}/+"));

    let device = |number: usize| {
        let id = format!("meter-{group}-{number}");
        let connect = persistent(account_connect(METER, Version::V311, &id));
        (Client::new(nodes, number, connect, &format!("commands/{id}")), id)
    };
    let mut devices: Vec<_> = (0..count).map(device).collect();

    while !is_over.load(SeqCst) {
        let payload = |id: &str| format!("{id} {}", rounds.load(SeqCst));
        for (device, id) in &mut devices {
            commander.send(&format!("commands/{id}"), &payload(id));
            device.receive([payload(id)].into());
            device.send(&format!("reports/{group}/{id}"), &payload(id));
        }

        collector.receive(devices.iter().map(|(_, id)| payload(id)).collect());
        rounds.fetch_add(1, SeqCst);
    }
}

#[test]
fn no_device_that_was_allowed_loses_a_message_in_a_rolling_upgrade() {
    let before = binary::rollcall_before();
    if !tools::available("upgrade::policies", "the previous release in ROLLCALL_BIN_BEFORE", before.is_some()) {
        return;
    }

    let mut cluster = Cluster::start(Options { program: before, ..Options::server_defaults() });
    if !refused::has_serving_format(&cluster) {
        return;
    }

    use_default_policy(&cluster);
    put_rule(&cluster, &format!("users/{}", METER.0), &json!({"password": METER.1, "role": "client"}));
    let meters = json!({"effect": "allow", "username": "meter-*", "actions": ["connect", "pub", "sub"],
        "resources": ["meters/${ClientId}/#"]});
    put_rule(&cluster, "policies/meters", &meters);

    let devices = size("ROLLCALL_FLEET_DEVICES").unwrap_or(1_000);
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.addresses.mqtt).collect();
    let rounds: Vec<_> = (0..THREADS).map(|_| AtomicUsize::new(0)).collect();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopsThreads::by(|| is_over.store(true, SeqCst));
        let spawn = |(group, rounds)| {
            let nodes = &nodes;
            let is_over = &is_over;
            scope.spawn(move || run_devices(nodes, group, devices / THREADS, rounds, is_over))
        };
        let threads: Vec<_> = rounds.iter().enumerate().map(spawn).collect();

        let await_whole_round = || {
            let begun: Vec<_> = rounds.iter().map(|count| count.load(SeqCst)).collect();
            deadline::until("every device exchanges messages", 20 * PATIENCE, || {
                assert!(!threads.iter().any(|thread| thread.is_finished()), "a device has lost a message");
                let is_done = rounds.iter().zip(&begun).all(|(count, begun)| count.load(SeqCst) > begun + 1);
                if is_done { Ok(()) } else { Err(format!("{rounds:?}")) }
            });
        };

        for place in 0..nodes.len() {
            await_whole_round();
            cluster.nodes[place].terminate();
            cluster.nodes[place].ended(STOPPED_WITHIN);
            cluster.nodes[place].set_program(None);
            cluster.nodes[place].start();
            cluster.wait_node_ready(place);
        }

        attempt("the upgrade has stored its policy", || {
            let response = api(&cluster, 0, "GET", "policies/unconfined-0.6-meters", &Value::Null);
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        });
        await_whole_round();
    });

    let exchanged: usize = rounds.iter().map(|count| 2 * count.load(SeqCst) * (devices / THREADS)).sum();
    println!("{devices} devices: {exchanged} acknowledged messages, none lost");

    assert_eq!(api(&cluster, 0, "DELETE", "policies/unconfined-0.6-meters", &Value::Null).status, 204);
    let request = json!({"action": "sub", "topic": "commands/other", "username": METER.0, "client_id": "meter-0-0"});
    assert_eq!(json_of(&api(&cluster, 0, "POST", "policies/explain", &request))["decided_by"], "confinement");
}
