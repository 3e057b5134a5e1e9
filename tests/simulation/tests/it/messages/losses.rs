//! Seeded runs with settings that drop messages, changing policies and skewed clocks. After every step, each acknowledged message is
//! delivered, queued or reported, and none is reported twice.
#![allow(clippy::unwrap_used)]

use rollcall_contracts::{InboxLog as _, LossLedger, LossReason, mutants::Mutant};
use rollcall_inbox::{InboxLimits, InboxMaintenance, InboxQueryResponse, InboxState, PersistentSession, Query};
use rollcall_session::{Packet, RequestedSubscription, RetainHandling, Subscribe};
use rollcall_test_simulation::{
    chance::Chance,
    script::{Check, Client, Cluster, Connect, Setup, catches, passes},
};
use rollcall_types::{ClientId, InboxGroup, Message, MessageProperties, Protocol, QoS, QueuePolicy};
use std::{cell::RefCell, collections::BTreeSet, sync::Arc};

const NODES: [u64; 3] = [1, 2, 3];
const GROUP: InboxGroup = InboxGroup(0);
const STEPS: usize = 40;
const SETTLE_TIMEOUT_MS: u64 = 5000;
/// Long enough for a message with an expiry of one second to be removed.
const EXPIRY_MS: u64 = 2500;

/// A persistent session, and the only publisher of its topics.
struct Stream {
    id: String,
    subscriber: Option<Client>,
    /// The acknowledged messages that the subscriber has not received.
    missing: BTreeSet<String>,
}

impl Stream {
    fn filter(&self) -> String {
        format!("{}/#", self.id)
    }

    fn publisher(&self) -> String {
        format!("to-{}", self.id)
    }
}

struct Run<'a> {
    cluster: &'a mut Cluster,
    chance: Chance,
    streams: Vec<Stream>,
    /// Those of stopped processes too, as a monitoring system keeps their counts.
    ledgers: Vec<Arc<LossLedger>>,
    denied: Option<String>,
}

fn inspect<T>(cluster: &Cluster, read: impl Fn(&InboxState) -> T) -> Option<T> {
    let mut found = None;
    for node in NODES {
        cluster.member(node).replication.inboxes().inspect_if_leader(GROUP, &mut |state, _| found = Some(read(state)));
    }
    found
}

fn queued(state: &InboxState, id: &str) -> u64 {
    let response = state.execute_query(&Query::Session(ClientId::new(id).unwrap()), state.time());
    let InboxQueryResponse::Sessions(mut found) = response else { panic!("{response:?}") };
    found.pop().map_or(0, |view| PersistentSession::new(view, 0).queued_messages.into())
}

impl Run<'_> {
    fn watch(&mut self, node: u64) {
        self.ledgers.push(self.cluster.member(node).broker.losses.clone());
    }

    /// Takes the session over if it is connected.
    fn connect(&mut self, at: usize, clean_start: bool) {
        let stream = &mut self.streams[at];
        let mut connect = Connect::persistent(&stream.id);
        connect.0.clean_start = clean_start;

        let client = self.cluster.connect(self.chance.one_of(&NODES), connect);
        if clean_start {
            let filters = vec![RequestedSubscription {
                filter: stream.filter(),
                qos: self.chance.one_of(&[QoS::AtLeastOnce, QoS::ExactlyOnce]),
                no_local: false,
                retain_as_published: false,
                // A retained copy would enter the balance a second time.
                retain_handling: RetainHandling::Never,
            }];

            let ack = client.request(|packet_id| {
                Packet::Subscribe(Subscribe { packet_id, subscription_id: None, user: Vec::new(), filters })
            });
            self.cluster.until("SUBACK", |_| ack.is_acked());
        }

        stream.subscriber = Some(client);
    }

    fn disconnect(&mut self, client: &Client) {
        client.disconnect();
        self.cluster.until("the connection closes", |_| client.is_closed());
        // The session is detached in the background.
        self.cluster.run(50);
    }

    fn publish(&mut self, at: usize) {
        let mut connect = Connect::clean(&self.streams[at].publisher());
        connect.0.protocol = self.chance.one_of(&[Protocol::V311, Protocol::V5]);

        let publisher = self.cluster.connect(self.chance.one_of(&NODES), connect);
        for number in 0..self.chance.between(2, 8) {
            let stream = &mut self.streams[at];
            let payload = format!("{}-{number}", self.cluster.now());
            let ack = publisher.publish_message(Message {
                topic: format!("{}/{}", stream.id, self.chance.below(3)),
                payload: payload.clone().into(),
                qos: self.chance.one_of(&[QoS::AtLeastOnce, QoS::ExactlyOnce]),
                retain: self.chance.percent(30),
                properties: MessageProperties {
                    expiry_s: self.chance.percent(20).then_some(1),
                    ..MessageProperties::default()
                },
            });
            self.cluster.until("the response to a publish", |_| ack.code().is_some() || publisher.is_closed());

            if ack.is_acked() {
                stream.missing.insert(payload);
            } else if publisher.is_closed() {
                return;
            }
        }

        self.disconnect(&publisher);
    }

    fn deny(&mut self, denied: Option<String>) {
        if denied == self.denied {
            return;
        }

        NODES.into_iter().for_each(|node| self.cluster.deny(node, denied.as_deref()));
        self.denied = denied;
    }

    fn restart(&mut self) {
        self.deny(None);

        // An expiry in flight during a leader change is not counted.
        self.cluster.run(EXPIRY_MS);

        let node =
            if self.chance.percent(70) { self.cluster.inbox_leader(GROUP.0) } else { self.chance.one_of(&NODES) };
        self.cluster.restart_with_skew(
            node,
            self.chance.between(60_000, 180_000),
            self.chance.between(995_000, 1_005_000),
        );
        self.watch(node);

        for at in 0..self.streams.len() {
            if self.streams[at].subscriber.as_ref().is_some_and(Client::is_closed) {
                self.connect(at, false);
            }
        }
    }

    fn change_queues(&mut self) {
        let policy = self.chance.one_of(&[QueuePolicy::DropNewest, QueuePolicy::DropOldest]);
        let limits = InboxLimits { messages: self.chance.one_of(&[2, 4, 6]), ..InboxLimits::default() };
        for step in [InboxMaintenance::SetPolicy(policy), InboxMaintenance::SetLimits(limits)] {
            self.cluster
                .call(1, |member| async move { member.replication.inboxes().propose_maintenance(GROUP, step).await })
                .unwrap();
        }
    }

    fn disturb(&mut self, at: usize) {
        match self.chance.below(10) {
            0 | 1 => self.connect(at, false),
            2 => {
                self.deny(None);
                self.connect(at, true);
            }
            3 | 4 => self.deny(Some(format!("{}/0", self.streams[at].id))),
            5 => self.change_queues(),
            _ => {
                if let Some(client) = self.streams[at].subscriber.take() {
                    self.disconnect(&client);
                }
            }
        }
    }

    fn reported(&self, stream: &Stream) -> u64 {
        let ids = [&stream.id, &stream.publisher()].map(|id| ClientId::new(id).unwrap());
        let losses = self.ledgers.iter().flat_map(|ledger| ids.iter().flat_map(|id| ledger.of_client(id)));
        losses.map(|loss| loss.count).sum()
    }

    fn check(&mut self) -> Check {
        for stream in &mut self.streams {
            for message in stream.subscriber.iter().flat_map(Client::take_received) {
                stream.missing.remove(&message.payload);
            }
        }

        for stream in &self.streams {
            let id = &stream.id;
            let missing = stream.missing.len() as u64;
            let queued = inspect(self.cluster, |state| queued(state, id)).ok_or("the group has no leader")?;
            let reported = self.reported(stream);
            if missing != queued + reported || (stream.subscriber.is_some() && queued > 0) {
                return Err(format!("{id} lacks {missing} messages; {queued} are queued and {reported} reported"));
            }
        }

        Ok(())
    }

    fn settle(&mut self) -> Check {
        let deadline = self.cluster.now() + SETTLE_TIMEOUT_MS;
        loop {
            self.cluster.run(50);
            let result = self.check();
            if result.is_ok() || self.cluster.now() >= deadline {
                return result;
            }
        }
    }
}

fn setup(seed: u64) -> Setup {
    let mut setup = Setup { seed, nodes: 3, ..Setup::default() };
    setup.groups.inbox_limits.messages = 4;
    setup.groups.retained.messages = 2;
    setup.groups.queue_policy = QueuePolicy::DropNewest;
    setup.broker.queue_policy = QueuePolicy::DropNewest;
    setup
}

/// Returns the reasons that were reported.
fn run(cluster: &mut Cluster, seed: u64) -> Result<Vec<LossReason>, String> {
    let stream = |id: &str| Stream { id: id.to_owned(), subscriber: None, missing: BTreeSet::new() };
    let streams = ["a", "b", "c"].map(stream).into();
    let mut run = Run { cluster, chance: Chance::new(seed, &[]), streams, ledgers: Vec::new(), denied: None };
    NODES.into_iter().for_each(|node| run.watch(node));
    (0..3).for_each(|at| run.connect(at, true));

    for step in 0..STEPS {
        let at = run.chance.one_of(&[0, 1, 2]);
        if step % 20 == 8 {
            run.restart()
        } else {
            run.disturb(at)
        }

        run.settle().map_err(|error| format!("step {step}: {error}"))?;
        run.publish(at);
        run.settle().map_err(|error| format!("after the messages of step {step}: {error}"))?;
    }

    Ok(LossReason::ALL
        .into_iter()
        .filter(|reason| run.ledgers.iter().any(|one| one.total(*reason).is_some()))
        .collect())
}

/// `ROLLCALL_TEST_LOSS_SEEDS` sets the number of seeds.
#[test]
fn each_acknowledged_message_is_delivered_queued_or_reported_once() {
    use LossReason as R;

    let seeds = std::env::var("ROLLCALL_TEST_LOSS_SEEDS").map_or(3, |text| text.parse().unwrap());
    let seen = RefCell::new(BTreeSet::new());
    for seed in 0..seeds {
        passes(setup(seed), |cluster| run(cluster, seed).map(|reasons| seen.borrow_mut().extend(reasons)));
    }

    assert_eq!(seen.take(), [R::QueueFull, R::Expired, R::SessionDeleted].into());
}

#[test]
fn a_message_that_is_dropped_without_a_report_is_noticed() {
    for (seed, mutant) in [(1000, Mutant::DropNotReported), (1001, Mutant::RetainedLimitDropsMessage)] {
        catches(mutant, setup(seed), |cluster| run(cluster, seed).map(drop));
    }
}

#[test]
fn a_loss_that_is_reported_twice_is_noticed() {
    catches(Mutant::LossesReportedByEveryReplica, setup(1002), |cluster| run(cluster, 1002).map(drop));
}
