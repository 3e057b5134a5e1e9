//! Seeded runs on default settings, with a storage that fills. Each acknowledged message is delivered in the end, unless
//! its subscriber has asked for a clean start.
#![allow(clippy::unwrap_used)]

use rollcall_contracts::mutants::Mutant;
use rollcall_test_simulation::{
    chance::Chance,
    script::{Ack, Check, Client, Cluster, Connect, Setup, catches, ensure, passes},
};
use rollcall_types::{Protocol, QoS};
use std::collections::{BTreeMap, BTreeSet};

const NODES: [u64; 3] = [1, 2, 3];
const STEPS: usize = 40;
const STORAGE_BYTES: u64 = 400_000;
const PAYLOAD_BYTES: usize = 8000;
/// Far longer than a commit, and than the pause of a publisher whose subscriber has just left.
const WAIT_MS: u64 = 7000;

/// A persistent session, and the only publisher of its topic.
struct Stream {
    id: &'static str,
    subscriber: Option<Client>,
    publisher: Client,
    /// The messages that the subscriber has neither received nor asked to delete.
    missing: BTreeMap<u64, Ack>,
    received: BTreeSet<u64>,
}

struct Run<'a> {
    cluster: &'a mut Cluster,
    chance: Chance,
    streams: Vec<Stream>,
    denied: Option<&'static str>,
    next_number: u64,
    has_waited: bool,
}

fn filter_of(id: &str) -> String {
    format!("{id}/#")
}

fn connect_publisher(cluster: &mut Cluster, chance: &mut Chance, id: &str) -> Client {
    let mut connect = Connect::clean(&format!("to-{id}"));
    connect.0.protocol = chance.one_of(&[Protocol::V311, Protocol::V5]);
    cluster.connect(chance.one_of(&NODES), connect)
}

impl Run<'_> {
    fn connect(&mut self, at: usize, clean_start: bool) {
        let stream = &mut self.streams[at];
        let mut connect = Connect::persistent(stream.id);
        connect.0.clean_start = clean_start;

        let client = self.cluster.connect(self.chance.one_of(&NODES), connect);
        if clean_start {
            self.cluster.subscribe(&client, &filter_of(stream.id), QoS::AtLeastOnce);
            stream.missing.clear();
        }

        self.collect();
        self.streams[at].subscriber = Some(client);
    }

    fn leave(&mut self, at: usize) {
        self.streams[at].subscriber.iter().for_each(Client::disconnect);
        self.cluster.run(100);
        self.collect();
        self.streams[at].subscriber = None;
    }

    /// Stops at a message that must wait, and leaves it in flight.
    fn publish(&mut self, at: usize) -> Check {
        let stream = &mut self.streams[at];
        if stream.publisher.is_closed() {
            stream.publisher = connect_publisher(self.cluster, &mut self.chance, stream.id);
            stream.missing.retain(|_, ack| ack.is_acked());
        }

        for _ in 0..self.chance.between(5, 20) {
            if stream.missing.values().any(|ack| !ack.is_acked()) {
                break;
            }

            let payload = format!("{:<PAYLOAD_BYTES$}", self.next_number);
            let qos = self.chance.one_of(&[QoS::AtLeastOnce, QoS::ExactlyOnce]);
            let ack = stream.publisher.publish(&format!("{}/1", stream.id), &payload, qos);
            self.has_waited |= self.cluster.within(WAIT_MS, "the acknowledgement", |_| ack.is_acked()).is_err();

            ensure(ack.is_acked() || ack.code().is_none(), format!("a publish was rejected with {:?}", ack.code()))?;
            ensure(!stream.publisher.is_closed(), "a publisher was disconnected")?;
            stream.missing.insert(self.next_number, ack);
            self.next_number += 1;
        }

        Ok(())
    }

    fn deny(&mut self, denied: Option<&'static str>) {
        let filter = denied.map(filter_of);
        NODES.into_iter().for_each(|node| self.cluster.deny(node, filter.as_deref()));
        self.cluster.run(1000);
        self.denied = denied;
    }

    fn watch_policies(&mut self, node: u64) {
        self.cluster
            .spawn(node, |member| async move { member.broker.access.watch_offline_sessions(|| async { true }).await });
    }

    fn disturb(&mut self, at: usize) {
        match self.chance.below(12) {
            0 => self.connect(at, false),
            1 if self.denied.is_none() => self.connect(at, true),
            2 => self.deny(Some(self.streams[at].id)),
            3 => self.deny(None),
            4 => {
                let node = self.cluster.inbox_leader(0);
                self.deny(None);
                self.cluster.restart(node);
                self.watch_policies(node);
            }
            _ => self.leave(at),
        }
    }

    fn collect(&mut self) {
        for stream in &mut self.streams {
            let messages = stream.subscriber.iter().flat_map(Client::take_received);
            stream.received.extend(messages.map(|message| message.payload.trim().parse::<u64>().unwrap()));
            stream.missing.retain(|number, _| !stream.received.contains(number));
        }
    }

    fn finish(&mut self) -> Check {
        self.deny(None);
        (0..self.streams.len()).for_each(|at| self.connect(at, false));
        self.cluster.run(WAIT_MS);
        self.collect();

        for stream in &self.streams {
            let is_owed = |ack: &Ack| ack.is_acked() || !stream.publisher.is_closed();
            let lost = Vec::from_iter(stream.missing.iter().filter(|(_, ack)| is_owed(ack)).map(|(number, _)| number));
            ensure(lost.is_empty(), format!("{} never receives {lost:?}", stream.id))?;
        }

        Ok(())
    }
}

fn setup(seed: u64) -> Setup {
    let mut setup = Setup { seed, nodes: 3, ..Setup::default() };
    setup.groups.inbox_limits.group_bytes = STORAGE_BYTES;
    setup
}

fn run(cluster: &mut Cluster, seed: u64) -> Check {
    let mut chance = Chance::new(seed, &[]);
    let stream = |id| {
        let publisher = connect_publisher(cluster, &mut chance, id);
        Stream { id, subscriber: None, publisher, missing: BTreeMap::new(), received: BTreeSet::new() }
    };

    let streams = ["a", "b", "c"].map(stream).into();
    let mut run = Run { cluster, chance, streams, denied: None, next_number: 0, has_waited: false };
    NODES.into_iter().for_each(|node| run.watch_policies(node));
    (0..3).for_each(|at| run.connect(at, true));

    for _ in 0..STEPS {
        let at = run.chance.one_of(&[0, 1, 2]);
        run.disturb(at);
        run.publish(at)?;
    }

    run.finish()?;
    ensure(run.has_waited, "the storage never filled")
}

/// `ROLLCALL_TEST_LOSS_SEEDS` sets the number of seeds.
#[test]
fn each_acknowledged_message_is_delivered_or_deleted_on_request() {
    let seeds = std::env::var("ROLLCALL_TEST_LOSS_SEEDS").map_or(2, |text| text.parse().unwrap());
    for seed in 0..seeds {
        passes(setup(seed), |cluster| run(cluster, seed));
    }
}

#[test]
fn a_drop_at_a_full_queue_is_noticed() {
    let loses =
        |cluster: &mut Cluster| run(cluster, 1000).inspect_err(|error| assert!(error.contains("never receives")));
    catches(Mutant::FullQueueDrops, setup(1000), loses);
}
