//! Publishers of several nodes over loopback: what they announce, and which messages cross.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::{forwarder::Forwarder, receiver::StreamReceiver, remote_routes::MemberLiveness};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_contracts::{
    DeliveryTarget, FanOut, InboxRouteProgress, LocalDeliveryOutcome, NodeDelivery, PeerCall, PeerHandler,
    PeerPublisher as _, PendingAcks, RouteAnnouncer as _, RoutePropagation, UnservedGroup, WillGuard,
};
use rollcall_mesh::{HelloSource, IncomingStreams, Mesh, MeshConfig};
use rollcall_routing::IgnoreConditions;
use rollcall_types::{
    Destination, InboxGroup, Incarnation, LogIndex, Message, MessageProperties, NodeId, NodeName, QoS,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::TcpListener,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

struct NoHello;

impl HelloSource for NoHello {
    fn hello(&self) -> Vec<u8> {
        Vec::new()
    }
}

struct NoInboxes;

impl InboxRouteProgress for NoInboxes {
    fn pending(&self) -> Option<RoutePropagation> {
        None
    }

    fn wait_until_applied(&self, _: InboxGroup, _: LogIndex) -> RoutePropagation {
        Box::pin(std::future::ready(false))
    }
}

const WITHIN: Duration = Duration::from_secs(20);
const GROUP: &str = "$share/g/s";

/// Notes what comes; may be out of members.
#[derive(Default)]
struct Sessions {
    came: Mutex<Vec<(String, NodeDelivery)>>,
    has_no_members: Mutex<bool>,
}

impl DeliveryTarget for Sessions {
    fn deliver_local(&self, message: Arc<Message>) -> Option<Duration> {
        self.deliver_part(message, &NodeDelivery::all_subscribers()).ack_delay
    }

    fn deliver_part(&self, message: Arc<Message>, part: &NodeDelivery) -> LocalDeliveryOutcome {
        self.came.lock().push((message.topic.clone(), part.clone()));
        let unserved = if *self.has_no_members.lock() { part.groups.clone() } else { Vec::new() };
        LocalDeliveryOutcome { unserved, ..LocalDeliveryOutcome::default() }
    }
}

/// Answers streams, once it may.
#[derive(Default)]
struct Answers(OnceLock<IncomingStreams>);

#[async_trait]
impl PeerHandler for Answers {
    async fn handle(&self, call: PeerCall) -> Result<Bytes, String> {
        self.0.get().ok_or("this node is starting")?.handle_batch(call.from, call.payload)
    }
}

struct Node {
    id: NodeId,
    mesh: Arc<Mesh>,
    answers: Arc<Answers>,
    forwarder: Arc<Forwarder>,
    sessions: Arc<Sessions>,
}

impl Node {
    fn new(id: u64) -> Node {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut config = MeshConfig::new(listener, address, "lab".to_owned(), NodeName(format!("n{id}")));
        config.secret = Some("a secret".to_owned());
        let answers = Arc::new(Answers::default());
        let mesh = Arc::new(Mesh::start(config, answers.clone(), Arc::new(NoHello)).unwrap());
        mesh.identify(NodeId(id), "c1".to_owned());

        let forwarder = Arc::new(Forwarder::new(
            NodeId(id),
            mesh.clone(),
            rollcall_routing::Strategy::default(),
            vec!["cmd/+".to_owned()],
            Arc::new(NoInboxes),
        ));

        Node { id: NodeId(id), mesh, answers, forwarder, sessions: Arc::default() }
    }

    /// Takes what others send from now on.
    fn answer(&self) {
        let target = StreamReceiver::new(self.sessions.clone(), self.forwarder.routes());
        assert!(self.answers.0.set(IncomingStreams::new(Arc::new(target))).is_ok());
    }

    /// Members that serve, by incarnation.
    fn knows(&self, members: &[(NodeId, u64)]) {
        self.knows_of(members, &[]);
    }

    /// The same, and dead ones.
    fn knows_of(&self, living: &[(NodeId, u64)], dead: &[(NodeId, u64)]) {
        let standing = |alive| {
            move |(id, last): &(NodeId, u64)| (*id, MemberLiveness { last_incarnation: Incarnation(*last), alive })
        };
        let all: BTreeMap<NodeId, MemberLiveness> =
            living.iter().map(standing(true)).chain(dead.iter().map(standing(false))).collect();
        let me = all[&self.id].last_incarnation;
        let others = all.into_iter().filter(|(id, _)| *id != self.id).collect();
        self.forwarder.set_members(Some(me), &others);
    }

    fn receivers(&self, topic: &str) -> Vec<NodeId> {
        self.forwarder
            .plan_fan_out(topic, QoS::AtLeastOnce, 0, &IgnoreConditions)
            .peers
            .into_iter()
            .map(|(node, _)| node)
            .collect()
    }

    /// Subscribes, and waits until the others know.
    async fn announces(&self, filter: &str) {
        if filter == GROUP {
            self.forwarder.set_member_count(filter, 1, false, 0);
        } else {
            self.forwarder.route_added(filter, false);
        }
        let known = self.forwarder.announce().expect("there are others");
        assert!(within(known).await);
    }

    async fn publishes(&self, topic: &str) -> Vec<UnservedGroup> {
        let PendingAcks { acks, .. } = self
            .forwarder
            .clone()
            .publish(message(topic), self.forwarder.plan_fan_out(topic, QoS::AtLeastOnce, 0, &IgnoreConditions))
            .await;
        within(acks).await.unserved
    }

    fn came(&self) -> Vec<(String, NodeDelivery)> {
        std::mem::take(&mut self.sessions.came.lock())
    }
}

fn message(topic: &str) -> Arc<Message> {
    Arc::new(Message {
        topic: topic.to_owned(),
        payload: b"p".to_vec(),
        qos: QoS::AtLeastOnce,
        retain: false,
        properties: MessageProperties::default(),
    })
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(WITHIN, future).await.expect("not within the time")
}

async fn until(mut holds: impl FnMut() -> bool) {
    within(async {
        while !holds() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

fn connected(count: u64) -> Vec<Node> {
    let nodes: Vec<Node> = (1..=count).map(Node::new).collect();
    for node in &nodes {
        let others = nodes.iter().filter(|other| other.id != node.id);
        node.mesh.set_peers(others.map(|other| (other.id, other.mesh.local_addr().to_string())).collect());
    }
    nodes
}

/// A cluster whose nodes have exchanged their routes.
async fn cluster(count: u64) -> Vec<Node> {
    let nodes = connected(count);
    let members: Vec<_> = nodes.iter().map(|node| (node.id, 1)).collect();
    nodes.iter().for_each(|node| node.knows(&members));
    nodes.iter().for_each(Node::answer);
    until(|| nodes.iter().all(|node| node.receivers("nobody/wants/this").is_empty())).await;
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routes_reach_all_nodes_and_only_matching_messages_are_forwarded() {
    let nodes = cluster(3).await;
    nodes[0].announces("a/+").await;

    for other in &nodes[1..] {
        assert_eq!(other.receivers("a/b"), [nodes[0].id]);
        assert_eq!(other.receivers("b"), []);
        assert_eq!(other.publishes("a/b").await, []);
        assert_eq!(other.publishes("b").await, []);
    }
    assert_eq!(nodes[0].came(), vec![("a/b".to_owned(), NodeDelivery::plain()); 2]);

    nodes[0].forwarder.route_removed("a/+", false);
    until(|| nodes[1..].iter().all(|other| other.receivers("a/b").is_empty())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_subscribes_while_a_message_is_queued_receives_it() {
    let nodes = cluster(2).await;
    let decided = nodes[0].forwarder.plan_fan_out("a", QoS::AtLeastOnce, 0, &IgnoreConditions);
    assert_eq!(decided.peers, []);

    nodes[1].announces("a").await;
    let charge = nodes[0].forwarder.clone().publish(message("a"), decided.clone()).await;
    assert_eq!(within(charge.acks).await.unserved, []);
    assert_eq!(nodes[1].came(), [("a".to_owned(), NodeDelivery::plain())]);

    let all = FanOut { routes_version: None, ..decided };
    assert_eq!(nodes[0].forwarder.clone().publish(message("a"), all).await.nodes, 0, "this is all");
}

/// Lets messages pass once the token is cancelled.
struct FlushedLater(CancellationToken);

impl WillGuard for FlushedLater {
    fn is_active(&self) -> bool {
        true
    }

    fn qos_0_topics(&self) -> Vec<&str> {
        Vec::new()
    }

    fn wait_for(self: Arc<Self>, _: &str, _: Vec<NodeId>) -> Option<RoutePropagation> {
        Some(Box::pin(async move {
            self.0.cancelled().await;
            true
        }))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_subscribes_while_a_message_is_queued_must_pass_the_will_guard() {
    let nodes = cluster(2).await;
    let flushed = CancellationToken::new();
    let planned = nodes[0].forwarder.plan_fan_out("a", QoS::AtLeastOnce, 0, &IgnoreConditions);
    nodes[1].announces("a").await;

    let guard = Arc::new(FlushedLater(flushed.clone()));
    let mut queued = nodes[0].forwarder.clone().publish_guarded(message("a"), planned, Some(guard));
    assert!(futures_util::poll!(&mut queued).is_pending());

    within(nodes[0].forwarder.flush(nodes[1].id)).await;
    assert_eq!(nodes[1].came(), []);

    flushed.cancel();
    within(within(queued).await.acks).await;
    assert_eq!(nodes[1].came().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_with_unknown_routes_receives_all_messages() {
    let nodes = connected(2);
    let members: Vec<_> = nodes.iter().map(|node| (node.id, 1)).collect();
    nodes.iter().for_each(|node| node.knows(&members));
    nodes[1].answer();
    assert_eq!(nodes[0].publishes("x").await, []);

    let whole = NodeDelivery::all_subscribers();
    assert_eq!(nodes[1].came(), [("x".to_owned(), whole)], "every group that is not known elsewhere as well");

    nodes[0].answer();
    until(|| nodes[0].receivers("x").is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_incarnation_of_either_side_receives_the_routes_again() {
    let nodes = cluster(2).await;
    let [a, b] = &nodes[..] else { panic!("two") };
    a.announces("a").await;

    for (first, second) in [(2, 1), (2, 2)] {
        let members = [(a.id, first), (b.id, second)];

        // Before its routes arrive again, `a` gets nothing if it has returned, and everything if `b` has.
        a.knows(&members);
        b.knows(&members);
        until(|| b.receivers("b").is_empty() && b.receivers("a") == [a.id]).await;

        a.announces("more").await;
        assert_eq!(b.receivers("more"), [a.id]);
    }

    b.knows_of(&[(b.id, 2)], &[(a.id, 2)]);
    assert_eq!(b.receivers("a"), [], "it is dead");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_served_by_one_node_and_by_another_one_if_that_has_no_member_any_more() {
    let nodes = cluster(3).await;
    for node in &nodes {
        node.announces(GROUP).await;
    }

    for _ in 0..9 {
        assert_eq!(nodes[0].publishes("s").await, []);
    }

    let group = NodeDelivery { groups: vec![GROUP.into()], ..NodeDelivery::none() };
    for other in &nodes[1..] {
        assert_eq!(other.came(), vec![("s".to_owned(), group.clone()); 3]);
        *other.sessions.has_no_members.lock() = true;
    }

    let mut tried = BTreeSet::new();
    while tried.len() < 2 {
        for unserved in nodes[0].publishes("s").await {
            assert_eq!((&*unserved.group, unserved.tried.len()), (GROUP, 1));
            tried.extend(unserved.tried);
        }
    }
    assert_eq!(tried, BTreeSet::from([Destination::Peer(nodes[1].id), Destination::Peer(nodes[2].id)]));

    let unserved = UnservedGroup { group: GROUP.into(), tried, client_hash: 0 };
    assert_eq!(nodes[0].forwarder.choose_next_destination(&unserved), Some(Destination::Local));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shared_messages_assigned_to_a_dead_node_are_returned() {
    let nodes = cluster(2).await;
    nodes[1].announces(GROUP).await;
    nodes[1].mesh.shutdown().await;

    let charge = nodes[0]
        .forwarder
        .clone()
        .publish(message("s"), nodes[0].forwarder.plan_fan_out("s", QoS::AtLeastOnce, 0, &IgnoreConditions))
        .await;
    assert_eq!(charge.nodes, 1);

    let mut taken = charge.acks;
    assert!(futures_util::poll!(&mut taken).is_pending(), "it may still take it");

    nodes[0].knows_of(&[(nodes[0].id, 1)], &[(nodes[1].id, 1)]);
    let tried = BTreeSet::from([Destination::Peer(nodes[1].id)]);
    assert_eq!(
        within(taken).await.unserved,
        [UnservedGroup { group: GROUP.into(), tried: tried.clone(), client_hash: 0 }]
    );

    let unserved = UnservedGroup { group: GROUP.into(), tried: BTreeSet::new(), client_hash: 0 };
    assert_eq!(nodes[0].forwarder.choose_next_destination(&unserved), None, "its members are gone");
}

/// The others do not know that they miss a change as long as no other follows it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_route_is_repaired_by_the_next_digest_comparison() {
    let nodes = cluster(3).await;
    nodes[1].announces("a").await;
    nodes[1].forwarder.add_route_unannounced("b");

    // Whatever would have been on its way has come.
    nodes[1].forwarder.flush(nodes[0].id).await;
    assert_eq!((nodes[0].receivers("a"), nodes[0].receivers("b")), (vec![nodes[1].id], vec![]));

    let forwarder = nodes[1].forwarder.clone();
    let stop = CancellationToken::new();

    let every = Duration::from_millis(20);
    let ended = stop.clone();
    let mut comparing = JoinSet::new();
    comparing.spawn(async move { forwarder.send_digests_periodically(every, ended).await });
    until(|| [0, 2].iter().all(|other: &usize| nodes[*other].receivers("b") == [nodes[1].id])).await;
    assert_eq!(nodes[0].receivers("x"), [], "all is known again, and no more");

    stop.cancel();
    within(comparing.join_next()).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_node_with_only_qos_0_routes_delays_no_acknowledgement() {
    let nodes = cluster(2).await;
    let decided = nodes[0].forwarder.plan_fan_out("s", QoS::AtLeastOnce, 0, &IgnoreConditions);
    nodes[1].forwarder.route_added("s", true);
    nodes[1].forwarder.set_member_count(GROUP, 0, false, 2);
    assert!(within(nodes[1].forwarder.announce().unwrap()).await);
    assert_eq!(nodes[1].forwarder.announced_routes("", "", 9), [(GROUP.to_owned(), 2), ("s".to_owned(), 1)]);

    nodes[1].mesh.shutdown().await;

    let both = NodeDelivery { groups: vec![GROUP.into()], ..NodeDelivery::plain() };
    assert_eq!(
        nodes[0].forwarder.plan_fan_out("s", QoS::AtMostOnce, 0, &IgnoreConditions).peers,
        [(nodes[1].id, both)]
    );
    assert_eq!(nodes[0].publishes("s").await, []);
    assert_eq!(nodes[0].forwarder.clone().publish(message("s"), decided).await.nodes, 0, "nor as a latecomer");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscriptions_under_a_known_summary_need_no_announcement() {
    let nodes = cluster(3).await;
    let node = &nodes[0];
    let forwarder = &nodes[0].forwarder;
    node.announces("cmd/one").await;
    forwarder.route_added("cmd/two", false);
    assert!(forwarder.announce().is_none());
    forwarder.route_removed("cmd/one", false);
    assert!(forwarder.announce().is_none());
    assert_eq!(nodes[1].receivers("cmd/two"), [node.id]);
    assert_eq!(forwarder.announced_routes("", "", 9), [("cmd/two".to_owned(), 1)]);

    let restarted = [(nodes[0].id, 1), (nodes[1].id, 2), (nodes[2].id, 1)];
    nodes.iter().for_each(|node| node.knows(&restarted));
    assert!(within(forwarder.announce().expect("a new incarnation has acknowledged nothing")).await);
    // The restarted node receives every topic until its own routes are known.
    until(|| nodes[2].receivers("cmd/two") == [node.id]).await;

    forwarder.route_removed("cmd/two", false);
    assert!(within(forwarder.announce().expect("the summary ends with its last subscription")).await);
    assert_eq!(nodes[2].receivers("cmd/two"), []);
}
