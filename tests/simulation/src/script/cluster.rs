//! The cluster that a script controls. Simulated time passes only while one of its methods waits.

use crate::{
    cluster::{
        client::{Ack, Client, ClientSession, Connect},
        program, transport,
    },
    script::{Check, Setup, ensure},
    world::{
        Pending, Setting, World,
        journal::Journal,
        network::Cut,
        node::{Boot, Node, identity},
        rules::{Action, Calls, Rule},
        spools::SpoolStore,
    },
};
use parking_lot::Mutex;
use rollcall_cluster::{
    Actor, BootstrapMember, ClusterChange, ClusterOutcome, Condition, LeaseState, ManagedChange, ManagedRequest,
    ResourceKey, ResourcePut,
    tolerance::{NodeResponse, Survey},
};
use rollcall_forwarding::Forwarder;
use rollcall_resources::DynResourceKind;
use rollcall_serving::Member;
use rollcall_types::{GroupId, InboxGroup, NodeId, QoS};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The timeout of a step that must succeed.
const STEP_TIMEOUT_MS: u64 = 20_000;
const DELIVERY_TIMEOUT_MS: u64 = 3000;
/// How long a check waits for messages that must not arrive.
const SILENCE_MS: u64 = 100;
/// How often Raft's invariants are checked.
const RAFT_CHECK_INTERVAL_MS: u64 = 25;
/// A node announces a pattern once it has this many subscriptions of it.
pub(crate) const FOLDING_CLIENTS: usize = 17;

/// Complete members on a simulated network. Nodes are numbered from 1.
pub struct Cluster {
    pub world: World,
    sessions: Mutex<BTreeMap<String, Arc<Mutex<ClientSession>>>>,
}

impl Cluster {
    /// Returns when all nodes are ready.
    #[must_use]
    pub fn start(setup: Setup) -> Cluster {
        let Setup {
            seed,
            nodes,
            holders,
            partitions,
            replicas,
            zones,
            lease_ms,
            pause_ms,
            groups,
            broker,
            integration,
        } = setup;
        let snapshot_every = groups.entries_per_snapshot;
        let setting = Setting { seed, nodes, partitions, holders, replicas, zones, snapshot_every, lease_ms, groups };
        let spools = Mutex::new(BTreeMap::new());
        let program = move |boot: Boot| {
            if integration {
                boot.stores
                    .spools
                    .get_or_init(|| spools.lock().entry(boot.me).or_insert_with(SpoolStore::create).clone());
            }
            Box::pin(program::run(boot, None, pause_ms, broker.clone())) as _
        };

        let world = World::running(&setting, Journal::default(), Arc::new(program));
        let mut cluster = Cluster { world, sessions: Mutex::default() };
        cluster.until("all nodes are ready", |cluster| (1..=nodes).all(|node| cluster.is_ready(node)));

        // A SUBACK shows that the node's streams are established, so that scripts start with complete route tables.
        for node in 1..=nodes {
            let probe = cluster.connect(node, Connect::clean("probe"));
            cluster.subscribe(&probe, "startup", QoS::AtMostOnce);
            probe.disconnect();
            cluster.until("the probe is disconnected", |_| probe.is_closed());
        }

        cluster
    }

    fn node(&self, node: u64) -> &Node {
        &self.world.nodes[&NodeId(node)]
    }

    pub fn is_ready(&self, node: u64) -> bool {
        let node = self.node(node);
        node.serves() && node.member().is_some_and(|member| node.at_its_time(|| member.readiness_alarms().is_empty()))
    }

    /// Returns the fault tolerance survey of a node that receives the reports of all running nodes.
    #[track_caller]
    pub fn survey(&self, node: u64) -> Survey {
        let mut responses = BTreeMap::new();
        for other in self.world.nodes.values().filter(|other| other.runs()) {
            if let Some(member) = other.member() {
                responses.insert(other.id, NodeResponse::Report(other.at_its_time(|| member.replica_report())));
            }
        }

        let member = self.member(node);
        let applied = member.replication.groups().cluster().replica().read();
        Survey::new(&applied.state, &responses).expect("the node has no cluster state")
    }

    pub fn is_paused(&self, node: u64) -> bool {
        let node = self.node(node);
        let lease = node.member().expect("the node is down").gate.lease();
        lease.incarnation().is_some_and(|incarnation| lease.state(incarnation, node.clock()) == LeaseState::Paused)
    }

    /// Sends a CONNECT without waiting for the CONNACK.
    pub fn begin_connect(&self, node: u64, connect: Connect) -> Client {
        let mut sessions = self.sessions.lock();
        if connect.0.clean_start {
            sessions.remove(&connect.0.client_id);
        }

        let session = sessions.entry(connect.0.client_id.clone()).or_default().clone();
        let client = Client::new(connect, session);
        transport::accept(self.node(node), &client, 1);
        client
    }

    #[track_caller]
    pub fn connect(&mut self, node: u64, connect: Connect) -> Client {
        let client = self.begin_connect(node, connect);
        self.until("CONNACK", |_| client.has_connack() || client.is_closed());
        assert!(client.has_connack(), "node {node} rejected the CONNECT");
        client
    }

    #[track_caller]
    pub fn subscribe(&mut self, client: &Client, filter: &str, qos: QoS) {
        self.wait_for_ack("SUBACK", &client.subscribe(filter, qos));
    }

    #[track_caller]
    pub fn publish(&mut self, client: &Client, topic: &str, payload: &str, qos: QoS) {
        self.wait_for_ack("PUBACK or PUBCOMP", &client.publish(topic, payload, qos));
    }

    #[track_caller]
    fn wait_for_ack(&mut self, what: &str, ack: &Ack) {
        self.until(what, |_| ack.code().is_some());
        assert!(ack.is_acked(), "{what} has the reason code {:x?}", ack.code());
    }

    /// Subscribes enough clients to a pattern such as `devices/{id}/#` that the node folds further subscriptions.
    #[track_caller]
    pub fn fold(&mut self, node: u64, pattern: &str) -> Vec<Client> {
        let subscribe = |number| {
            let id = format!("filler-{}-{number}", self.now());
            let client = self.begin_connect(node, Connect::clean(&id));
            (client.subscribe(&pattern.replace("{id}", &id), QoS::AtLeastOnce), client)
        };
        let (acks, clients): (Vec<_>, Vec<_>) = (0..FOLDING_CLIENTS).map(subscribe).unzip();
        self.until("the SUBACKs of a pattern", |_| acks.iter().all(Ack::is_acked));
        clients
    }

    pub fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.world.tick();
            if self.now().is_multiple_of(RAFT_CHECK_INTERVAL_MS) {
                self.world.look();
            }
        }
    }

    /// Waits for a condition, and fails after `ms`.
    pub fn within(&mut self, ms: u64, what: &str, mut holds: impl FnMut(&Cluster) -> bool) -> Check {
        let deadline = self.now() + ms;
        while !holds(self) {
            if self.now() >= deadline {
                return Err(format!("timed out after {ms} ms: {what}"));
            }
            self.run(1);
        }

        Ok(())
    }

    /// Waits for a condition and returns the milliseconds that it took. Panics on a timeout.
    #[track_caller]
    pub fn until(&mut self, what: &str, holds: impl FnMut(&Cluster) -> bool) -> u64 {
        let start = self.now();
        self.within(STEP_TIMEOUT_MS, what, holds).unwrap();
        self.now() - start
    }

    /// Checks that the client receives exactly these payloads, counted from its CONNACK.
    pub fn expect_payloads(&mut self, client: &Client, expected: &[&str]) -> Check {
        if self.within(DELIVERY_TIMEOUT_MS, "messages", |_| client.payloads().len() >= expected.len()).is_ok() {
            self.run(SILENCE_MS);
        }
        let received = client.payloads();
        ensure(received == expected, format!("received {received:?}, expected {expected:?}"))
    }

    /// Holds the selected packets that are sent from now on, until the rule is released.
    pub fn hold(&self, calls: Calls) -> Rule {
        self.world.network.add_rule(calls, Action::Hold)
    }

    pub fn lose(&self, calls: Calls) -> Rule {
        self.world.network.add_rule(calls, Action::Lose)
    }

    pub fn count(&self, calls: Calls) -> Rule {
        self.world.network.add_rule(calls, Action::Count)
    }

    /// Ends a rule and sends the packets that it held.
    pub fn release(&self, rule: Rule) {
        self.world.network.release(rule);
    }

    /// Returns the number of packets that a rule has selected.
    pub fn matched(&self, rule: Rule) -> u64 {
        self.world.network.matched(rule)
    }

    pub fn freeze(&mut self, node: u64) {
        self.world.stop(node);
    }

    pub fn thaw(&mut self, node: u64) {
        self.world.resume(node);
    }

    pub fn kill(&mut self, node: u64) {
        self.world.crash(node);
    }

    /// Kills the node if it runs, starts it, and waits until it is ready.
    #[track_caller]
    pub fn restart(&mut self, node: u64) {
        self.restart_together(&[node]);
    }

    #[track_caller]
    pub fn restart_together(&mut self, nodes: &[u64]) {
        nodes.iter().for_each(|node| self.kill(*node));
        nodes.iter().for_each(|node| self.world.start(*node));
        self.until("the restarted nodes are ready", |cluster| nodes.iter().all(|node| cluster.is_ready(*node)));
    }

    /// Restarts the node with a clock that is further ahead, and that runs at this rate in millionths.
    #[track_caller]
    pub fn restart_with_skew(&mut self, node: u64, ahead_ms: u64, rate_ppm: u64) {
        self.kill(node);
        let skewed = self.world.nodes.get_mut(&NodeId(node)).unwrap();
        skewed.advance_clock(ahead_ms);
        skewed.rate_ppm = rate_ppm;
        self.restart(node);
    }

    /// Denies exactly this topic or filter on a node until it restarts, and rechecks its connections.
    pub fn deny(&mut self, node: u64, topic: Option<&str>) {
        {
            let mut policy = self.node(node).seat().expect("the node is down").policy.lock();
            policy.version += 1;
            policy.denied = topic.map(str::to_owned);
        }
        self.call(node, |member| async move { member.broker.access.recheck_all().await });
    }

    /// Adds a member with an empty disk through node 1, and waits until it is ready. `node` must be the next free id.
    #[track_caller]
    pub fn join(&mut self, node: u64) {
        let BootstrapMember { id, name, directory, addresses } = identity(NodeId(node));
        let change = ClusterChange::AddMember { name, directory, addresses };
        let outcome = self.call(1, |member| async move {
            member.replication.cluster().propose_change(&change, Duration::from_millis(STEP_TIMEOUT_MS)).await
        });
        assert!(matches!(outcome, Ok(ClusterOutcome::MemberAdded { node }) if node == id), "{outcome:?}");

        self.world.add_node(id);
        self.until("the new node is ready", |cluster| cluster.is_ready(node));
    }

    /// Stores a resource, such as a sink or a rule, through node 1.
    #[track_caller]
    pub fn put_resource(&mut self, kind: &str, name: &str, body: &serde_json::Value) {
        let kind = DynResourceKind::find(kind).unwrap();
        let key = ResourceKey::new(kind.path, name);
        let content = kind.validate(body).unwrap();
        let groups = self.member(1).replication.groups().clone();
        self.until("the resource's format is in use", |_| groups.can_write_format(content.format_version()));

        let change = ClusterChange::Manage(Box::new(ManagedRequest {
            by: Actor { name: "script".to_owned(), source: String::new(), node: String::new() },
            request: self.now(),
            only_if: Condition::Always,
            change: ManagedChange::PutResource(Box::new(ResourcePut { key, content, count_max: kind.count_max })),
        }));

        let outcome = self.call(1, |member| async move {
            member.replication.cluster().propose_change(&change, Duration::from_millis(STEP_TIMEOUT_MS)).await
        });
        assert!(!matches!(outcome, Err(_) | Ok(ClusterOutcome::Refused(_))), "{outcome:?}");
    }

    pub fn isolate(&self, node: u64) {
        self.world.isolate(node, Cut::Drops);
    }

    pub fn heal(&self) {
        self.world.heal();
    }

    /// Waits until all other running nodes know that the node has no live incarnation.
    #[track_caller]
    pub fn wait_until_fenced(&mut self, node: u64) {
        self.until("the node is fenced", |cluster| {
            let others = cluster.world.nodes.values().filter(|other| other.id.0 != node && other.runs());
            others.filter_map(Node::replication).all(|other| {
                let state = &other.groups().cluster().replica().read().state;
                state.member(NodeId(node)).is_none_or(|member| member.live_incarnation().is_none())
            })
        });
    }

    #[track_caller]
    pub fn leader(&self, partition: u16) -> u64 {
        self.world.leader(partition).expect("the partition has no leader")
    }

    #[track_caller]
    pub fn inbox_leader(&self, group: u16) -> u64 {
        self.world.leader_of(GroupId::inbox_group(InboxGroup(group))).expect("the inbox group has no leader")
    }

    pub fn partition_of(&self, client_id: &str) -> u16 {
        rollcall_types::partition_of(client_id, self.world.partitions).0
    }

    /// Returns the simulated milliseconds since the start.
    pub fn now(&self) -> u64 {
        self.world.elapsed()
    }

    #[track_caller]
    pub fn member(&self, node: u64) -> Arc<Member> {
        self.node(node).member().expect("the node is down").clone()
    }

    #[track_caller]
    pub fn forwarder(&self, node: u64) -> Arc<Forwarder> {
        self.node(node).seat().and_then(|seat| seat.forwarder.get()).expect("the node is down").clone()
    }

    /// Starts a task in a node's process.
    pub fn spawn<T, F>(&self, node: u64, work: impl FnOnce(Arc<Member>) -> F) -> Pending<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        self.world.on(node, |_| work(self.member(node)))
    }

    /// Runs a task in a node's process and returns its result.
    pub fn call<T, F>(&mut self, node: u64, work: impl FnOnce(Arc<Member>) -> F) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let pending = self.spawn(node, work);
        self.world.wait("the task finishes", &pending)
    }
}
