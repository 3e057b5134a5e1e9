//! Turns a seed into operations.
//!
//! Uniformly random operations would almost never build a deep backlog or hit a race. So each round stresses one area, with
//! random participants, parameters and disturbances. Sessions and most subscriptions carry over from round to round.

use super::condition::Condition;
use super::plan::{Acks, Action, CLIENTS, CONNECTED_EXTRA, ClientId, Operation, Plan, QUEUE_LIMIT, QueueFull, Style};
use rollcall_test_cluster::mqtt::Version;

/// Topics under `jobs/` have one shared subscription each and no other, so that a delivery names its subscription.
const TOPICS: [&str; 5] = ["data/a", "data/b", "data/c", "jobs/a", "jobs/b"];
const FILTERS: [&str; 7] = ["data/a", "data/b", "data/c", "data/+", "data/#", "$share/g/jobs/a", "$share/g/jobs/b"];
/// A multiple of every cluster size, so that all members are equally likely.
const NODE_CHOICES: usize = 12;
/// One seed in this many ends with the rounds of `$where` conditions.
const CONDITION_SEEDS: u64 = 5;

#[derive(Clone, Copy)]
enum Round {
    Mixed,
    SubscriptionChanges,
    Takeovers,
    Retained,
    Backlog { shared: bool, deep: bool },
}

pub(super) fn generate(seed: u64) -> Plan {
    let mut generator = Generator { state: seed, operations: Vec::new() };
    let rounds = generator.shuffled(vec![
        Round::Mixed,
        Round::Mixed,
        Round::SubscriptionChanges,
        Round::SubscriptionChanges,
        Round::Takeovers,
        Round::Retained,
        Round::Backlog { shared: false, deep: false },
        Round::Backlog { shared: true, deep: false },
        Round::Backlog { shared: false, deep: true },
        Round::Backlog { shared: true, deep: true },
    ]);

    let mut interventions = generator.interventions().into_iter();
    for round in rounds {
        match round {
            Round::Mixed => generator.mixed(interventions.next().unwrap_or_default()),
            Round::SubscriptionChanges => generator.subscription_changes(),
            Round::Takeovers => generator.takeovers(),
            Round::Retained => generator.retained(),
            Round::Backlog { shared, deep } => {
                generator.backlog(shared, deep, interventions.next().unwrap_or_default())
            }
        }
    }

    if seed % CONDITION_SEEDS == 1 {
        generator.operations.extend(generate_conditions(seed).operations);
    }

    Plan { queue_full: queue_full(seed), operations: generator.operations }
}

/// Only the rounds with `$where` conditions.
pub(super) fn generate_conditions(seed: u64) -> Plan {
    let mut generator = Generator { state: !seed, operations: Vec::new() };
    generator.condition_changes();
    generator.group_changes();
    generator.filtered_backlog();
    Plan { queue_full: queue_full(seed), operations: generator.operations }
}

fn queue_full(seed: u64) -> QueueFull {
    use QueueFull::{DropNewest, DropOldest, Reject};
    [DropNewest, DropNewest, DropOldest, Reject][(seed % 4) as usize]
}

struct Generator {
    state: u64,
    operations: Vec<Operation>,
}

impl Generator {
    /// What the operator does in each of the six rounds that are mixed or have a backlog.
    fn interventions(&mut self) -> Vec<Vec<Operation>> {
        let queue_limit = self.pick(&[None, Some(QUEUE_LIMIT - 50), Some(QUEUE_LIMIT * 2)]);
        let restart = Operation::Restart { node: self.node(), kill: self.one_in(2), queue_limit };
        let last = match self.below(3) {
            0 => vec![Operation::Join, Operation::Leave { node: self.node() }],
            1 => vec![Operation::Restart { node: self.node(), kill: true, queue_limit: None }],
            _ => Vec::new(),
        };

        let deny = Operation::Deny(self.pick(&TOPICS[..3]));
        self.shuffled(vec![vec![restart], last, vec![deny], vec![Operation::RecreateUser], Vec::new(), Vec::new()])
    }

    fn mixed(&mut self, interventions: Vec<Operation>) {
        (0..8).for_each(|_| self.subscribe_any());
        (0..20).for_each(|_| self.any());

        for intervention in interventions {
            // These are in flight when the operator acts.
            (0..3).for_each(|_| self.publish_any(20, Style::Paced));
            self.operations.push(intervention);
        }

        (0..20).for_each(|_| self.any());
        self.operations.push(Operation::Checkpoint);
    }

    fn any(&mut self) {
        let client = self.below(CLIENTS.len());
        let action = match self.below(16) {
            0..=2 => return self.subscribe_any(),
            3 | 4 => return self.publish_any(1, Style::Burst),
            5..=9 => {
                let style = self.pick(&[Style::Burst, Style::Paced, Style::Paced, Style::Expiring]);
                return self.publish_any(10, style);
            }
            10 => Action::Unsubscribe { filter: self.pick(&FILTERS) },
            11 => Action::Disconnect { graceful: self.one_in(2) },
            12 | 13 => Action::Connect { node: self.node(), clean_start: self.one_in(5) },
            _ => Action::Acknowledge(self.pick(&[Acks::Prompt, Acks::Late, Acks::AllButOne, Acks::Stalled])),
        };
        self.act(client, action);
    }

    fn subscribe_any(&mut self) {
        let client = self.below(CLIENTS.len());
        let filter = self.pick(&FILTERS);
        let qos = self.qos(u8::from(filter.starts_with("$share/")));
        self.act(client, Action::Subscribe { filter, qos });
    }

    fn publish_any(&mut self, count: u32, style: Style) {
        let client = self.below(CLIENTS.len());
        let topic = self.pick(&TOPICS);
        let qos = self.pick(&[0, 1, 1, 2, 2]);
        self.act(client, Action::Publish { topic, qos, count, style });
    }

    /// One filter stays while its QoS changes, or while an overlapping one comes and goes.
    fn subscription_changes(&mut self) {
        let subscribers = self.subscribers(2);
        for client in &subscribers {
            self.act(*client, Action::Subscribe { filter: "flow/a", qos: 0 });
        }

        for _ in 0..12 {
            let client = self.pick(&subscribers);
            let qos = self.qos(1);
            let changes = if self.one_in(2) {
                [Action::Subscribe { filter: "flow/a", qos }, Action::Subscribe { filter: "flow/a", qos: 0 }]
            } else {
                [Action::Subscribe { filter: "flow/+", qos }, Action::Unsubscribe { filter: "flow/+" }]
            };

            for change in changes {
                let publisher = self.other_than(&subscribers);
                let qos = self.qos(1);
                self.act(publisher, Action::Publish { topic: "flow/a", qos, count: 8, style: Style::Paced });
                self.act(client, change);
            }
        }

        self.finish(&subscribers, "flow/a");
    }

    fn takeovers(&mut self) {
        let watchers = self.subscribers(3);
        for client in &watchers {
            let qos = self.qos(1);
            self.act(*client, Action::Subscribe { filter: "will/#", qos });
        }

        for _ in 0..12 {
            let device = self.other_than(&watchers);
            let from = self.node();
            let to = self.node();
            let will_qos = self.pick(&[0, 1, 1, 2]);
            let qos = self.pick(&[0, 0, 1, 2]);
            self.act(device, Action::Takeover { from, to, will_qos, qos });
        }

        self.finish(&watchers, "will/#");
    }

    /// Subscriptions end while more retained messages are due than a queue holds.
    fn retained(&mut self) {
        let clean = self.clients(|client| !CLIENTS[client].persistent)[0];
        let readers = [self.subscribers(1)[0], clean];
        for publisher in self.clients(|client| !readers.contains(&client)) {
            self.act(publisher, Action::Publish { topic: "state/old", qos: 1, count: 60, style: Style::Retained });
        }

        self.operations.push(Operation::AwaitPublishers);
        for client in readers {
            let qos = self.qos(1);
            self.act(client, Action::Acknowledge(Acks::Stalled));
            self.act(client, Action::Subscribe { filter: "state/#", qos });
        }

        for client in readers {
            self.act(client, Action::Unsubscribe { filter: "state/#" });
        }

        let publisher = self.other_than(&readers);
        self.act(publisher, Action::Publish { topic: "state/recent", qos: 1, count: 20, style: Style::Retained });
        self.operations.extend([Operation::AwaitPublishers, Operation::Checkpoint]);
    }

    /// A burst for consumers that do not keep up. A deep one is about the capacity of a connected client's inbox, any other
    /// about the limit of an offline client's.
    fn backlog(&mut self, shared: bool, deep: bool, interventions: Vec<Operation>) {
        let (topic, filter) = if shared { ("jobs/bulk", "$share/g/jobs/bulk") } else { ("bulk", "bulk") };
        let count = if deep { 1 + usize::from(shared) } else { 2 + self.below(2) };
        let consumers = self.subscribers(count);
        for client in &consumers {
            let qos = self.qos(1);
            self.act(*client, Action::Subscribe { filter, qos });

            let condition = match self.below(4) {
                0 => Action::Acknowledge(Acks::AllButOne),
                1 | 2 if deep && !shared => Action::Acknowledge(Acks::AllButOne),
                1 | 2 if !deep => Action::Disconnect { graceful: self.one_in(2) },
                _ => Action::Acknowledge(Acks::Stalled),
            };
            self.act(*client, condition);
        }

        let count = match (deep, shared) {
            (true, true) => CONNECTED_EXTRA + QUEUE_LIMIT * 5,
            (true, false) => CONNECTED_EXTRA + self.pick(&[QUEUE_LIMIT / 2, QUEUE_LIMIT / 2, QUEUE_LIMIT * 2]),
            (false, _) => self.pick(&[QUEUE_LIMIT / 2, QUEUE_LIMIT * 3 / 2, QUEUE_LIMIT * 3]),
        };

        let publisher = self.other_than(&consumers);
        let qos = if deep { self.qos(1) } else { self.pick(&[0, 1, 1, 2, 2]) };
        let style = if !deep && self.one_in(4) { Style::Expiring } else { Style::Burst };
        self.act(publisher, Action::Publish { topic, qos, count, style });

        if deep || self.one_in(2) {
            self.operations.push(Operation::AwaitPublishers);
        }

        let client = self.pick(&consumers);
        let graceful = self.one_in(2);
        let movement = if self.one_in(3) {
            Action::Connect { node: self.node(), clean_start: false }
        } else {
            Action::Disconnect { graceful }
        };
        self.act(client, movement);

        if !interventions.is_empty() {
            let millis = self.pick(&[0, 150, 300, 450]);
            self.operations.push(Operation::Pause { millis });
        }

        self.operations.extend(interventions);
        self.operations.push(Operation::Idle);
        self.finish(&consumers, filter);
    }

    /// Each subscriber adds, replaces and removes a condition while messages flow. Then all do it again, with QoS changes and
    /// an overlapping subscription at QoS 0.
    fn condition_changes(&mut self) {
        let filter = "sensor/a";
        let overlapping = "sensor/+";
        let subscribers = self.mqtt_5_subscribers();
        for client in &subscribers {
            let qos = self.qos(1);
            self.act(*client, Action::SubscribeWhere { filter, qos, condition: None });
        }

        for overlaps in [false, true] {
            for client in &subscribers {
                let conditions = self.shuffled(Condition::ALL.to_vec());
                if overlaps {
                    self.act(
                        *client,
                        Action::SubscribeWhere { filter: overlapping, qos: 0, condition: Some(conditions[2]) },
                    );
                }

                for condition in [Some(conditions[0]), Some(conditions[1]), None] {
                    self.publish_readings(filter, &subscribers);
                    let qos = self.qos(u8::from(!overlaps));
                    self.act(*client, Action::SubscribeWhere { filter, qos, condition });
                }
            }

            self.operations.push(Operation::Checkpoint);
        }

        for client in subscribers {
            self.act(client, Action::Unsubscribe { filter });
            self.act(client, Action::Unsubscribe { filter: overlapping });
        }
    }

    /// Two members stay in groups that differ only in their condition, and a third moves between the groups.
    fn group_changes(&mut self) {
        let topic = "tasks";
        let filter = "$share/g/tasks";
        let members = self.mqtt_5_subscribers();
        let members = self.shuffled(members);

        let conditions = self.shuffled(Condition::ALL.to_vec());
        let first = Some(conditions[0]);
        let second = Some(conditions[1]);
        for (client, condition) in members.iter().zip([first, second, None]) {
            let qos = self.qos(1);
            self.act(*client, Action::SubscribeWhere { filter, qos, condition });
        }

        for condition in [first, second, None, second, first] {
            self.publish_readings(topic, &members);
            let qos = self.qos(1);
            self.act(members[2], Action::SubscribeWhere { filter, qos, condition });
        }

        self.publish_readings(topic, &members);
        self.finish(&members, filter);
    }

    /// A burst that fits into an offline client's inbox only without the messages that fail its condition.
    fn filtered_backlog(&mut self) {
        let filter = "archive";
        let client = self.mqtt_5_subscribers()[0];
        let qos = self.qos(1);
        self.act(client, Action::SubscribeWhere { filter, qos, condition: Some(Condition::Hot) });
        self.act(client, Action::Disconnect { graceful: true });

        let publisher = self.other_than(&[client]);
        let qos = self.qos(1);
        let style = Style::Readings { paced: false };
        self.act(publisher, Action::Publish { topic: filter, qos, count: QUEUE_LIMIT * 2, style });
        self.operations.push(Operation::AwaitPublishers);

        let node = self.node();
        self.act(client, Action::Connect { node, clean_start: false });
        self.finish(&[client], filter);
    }

    /// Two publishers, so that a change usually meets messages from another node.
    fn publish_readings(&mut self, topic: &'static str, subscribers: &[ClientId]) {
        for publisher in self.clients(|client| !subscribers.contains(&client)).into_iter().take(2) {
            let qos = self.pick(&[0, 1, 1, 1, 2, 2]);
            self.act(publisher, Action::Publish { topic, qos, count: 12, style: Style::Readings { paced: true } });
        }
    }

    /// Two persistent clients and a clean one.
    fn mqtt_5_subscribers(&mut self) -> Vec<ClientId> {
        let [persistent, clean] = [true, false].map(|persistent| {
            self.clients(|client| CLIENTS[client].version == Version::V5 && CLIENTS[client].persistent == persistent)
        });
        vec![persistent[0], persistent[1], clean[0]]
    }

    fn finish(&mut self, subscribers: &[ClientId], filter: &'static str) {
        self.operations.push(Operation::Checkpoint);
        subscribers.iter().for_each(|client| self.act(*client, Action::Unsubscribe { filter }));
    }

    fn act(&mut self, client: ClientId, action: Action) {
        self.operations.push(Operation::Client(client, action));
    }

    /// Different clients. The first is persistent, and most others are.
    fn subscribers(&mut self, count: usize) -> Vec<ClientId> {
        let mut chosen = self.clients(|client| CLIENTS[client].persistent);
        chosen.truncate(count);
        if count > 1 && self.one_in(3) {
            chosen[count - 1] = self.clients(|client| !CLIENTS[client].persistent)[0];
        }
        chosen
    }

    fn other_than(&mut self, clients: &[ClientId]) -> ClientId {
        self.clients(|client| !clients.contains(&client))[0]
    }

    fn clients(&mut self, wanted: impl Fn(ClientId) -> bool) -> Vec<ClientId> {
        self.shuffled((0..CLIENTS.len()).filter(|client| wanted(*client)).collect())
    }

    fn node(&mut self) -> usize {
        self.below(NODE_CHOICES)
    }

    fn qos(&mut self, min: u8) -> u8 {
        self.pick(&[0, 1, 2][usize::from(min)..])
    }

    fn shuffled<T>(&mut self, mut items: Vec<T>) -> Vec<T> {
        for last in (1..items.len()).rev() {
            items.swap(last, self.below(last + 1));
        }
        items
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    /// SplitMix64. A library could change its sequence, and with it the meaning of the fixed seeds.
    fn below(&mut self, n: usize) -> usize {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((mixed ^ (mixed >> 31)) % n as u64) as usize
    }
}
