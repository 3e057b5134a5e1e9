//! The devices of a cluster with more nodes than replicas. Each subscribes to `devices/ID/#`, which becomes a pattern route.

use crate::history::{MessageLine, Operation};
use crate::placement::REPLICAS;
use crate::workers::{FINISH, Shared, wait};
use rollcall_test_cluster::mqtt::{Arrival, Connect, Connection, Delivered, Version, user_connect};
use rollcall_test_cluster::{Cluster, metrics};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Devices with clean sessions, and as many with persistent ones.
pub(crate) const DEVICES: usize = 8;
/// Silent subscribers of each kind at each node. A node announces a pattern only after its first 16 subscriptions.
const RESIDENTS: usize = 16;
const RESIDENT_CHECK_INTERVAL: Duration = Duration::from_millis(250);
const RESIDENT_READ_TIMEOUT: Duration = Duration::from_millis(1);
const LOOKUPS_METRIC: &str = "rollcall_route_lookups_total";

/// The recipients of a publisher's messages, and so the subscription that receives them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    /// Every subscriber to the topics with this prefix.
    All(&'static str),
    /// One device after the other, of those with this name.
    Devices(&'static str),
}

impl Audience {
    /// Returns the client id of the device for a worker's or a message's number.
    pub(crate) fn device(self, shared: &Shared, number: usize) -> Option<String> {
        let Audience::Devices(name) = self else { return None };
        Some(format!("{}-{name}{}", shared.cell, number % DEVICES))
    }

    pub(crate) fn topic(self, shared: &Shared, publisher: &str, number: u16) -> String {
        self.prefix(&self.device(shared, number.into()).unwrap_or_default()) + publisher
    }

    pub(crate) fn filter(self, subscriber: &str) -> String {
        self.prefix(subscriber) + if matches!(self, Audience::All(_)) { "+" } else { "#" }
    }

    /// Completes a subscriber's line: a SUBSCRIBE, or the arrival of `message`.
    pub(crate) fn describe(self, line: Operation, message: Option<&Delivered>) -> Operation {
        let message = message.map(|message| MessageLine::of(message, &self.prefix(&line.key)));
        Operation { device: matches!(self, Audience::Devices(_)).then(|| line.key.clone()), message, ..line }
    }

    fn prefix(self, subscriber: &str) -> String {
        match self {
            Audience::All(prefix) => prefix.to_owned(),
            Audience::Devices(_) => format!("devices/{subscriber}/"),
        }
    }
}

/// Returns the node of a device that keeps its connection, or `None` for one that moves between nodes.
pub(crate) fn home(shared: &Shared, worker: usize) -> Option<usize> {
    (worker % DEVICES < REPLICAS).then(|| shared.home(worker % DEVICES))
}

/// Keeps the residents of a node subscribed, also after its restart. They are not part of the history.
pub(crate) fn keep_residents(shared: &Shared, node: usize) {
    let subscribe = |number: usize| {
        let id = format!("resident-{node}-{number}");
        let connect = Connect { clean: number < RESIDENTS, ..user_connect(Version::V311, &id).keep_alive(0) };
        let (mut connection, _) = Connection::connect(shared.nodes[node].1.mqtt, &connect).ok()?;
        connection.subscribe_at(&format!("devices/{id}/#"), 2).ok().map(|_| connection)
    };

    let mut residents: Vec<Connection> = Vec::new();
    while shared.phase() != FINISH {
        // A node closes all its connections together, so the oldest one represents them.
        if residents.first_mut().is_some_and(|oldest| oldest.next(RESIDENT_READ_TIMEOUT) != Arrival::Silence) {
            residents.clear();
        }

        let missing = residents.len()..2 * RESIDENTS;
        residents.extend(missing.clone().map_while(subscribe));
        if !missing.is_empty() && residents.len() == missing.end {
            shared.populated_nodes.fetch_add(1, Ordering::SeqCst);
        }

        wait(RESIDENT_CHECK_INTERVAL);
    }
}

/// Returns true if a node has looked up the recipient of a message.
pub(crate) fn uses_pattern_routes(cluster: &Cluster) -> bool {
    let samples = cluster.nodes.iter().filter_map(|node| metrics::samples(node.addresses.admin, LOOKUPS_METRIC).ok());
    samples.flatten().any(|sample| sample.value > 0.0)
}
