//! Whom a subscription waits for, and when a node knows enough routes to acknowledge messages.

use super::{GROUP, attach, leader, propose, soon, subscription, without_replica};
use crate::cluster::{Cluster, Fault, TestNode, WITHIN, eventually};
use parking_lot::Mutex;
use rollcall_cluster::{ClusterChange, ClusterOutcome, DirectoryId, NodeAddresses};
use rollcall_contracts::{InboxRouteProgress as _, InboxRouteSink, RoutePropagation};
use rollcall_inbox::{Operation, Outcome, Route};
use rollcall_proto::Kind;
use rollcall_types::{GroupId, InboxGroup, Incarnation, NodeId};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::timeout;

/// What must not come is given so long to come.
const A_WHILE: Duration = Duration::from_millis(500);

#[derive(Default)]
struct Table(Mutex<BTreeSet<String>>);

impl InboxRouteSink for Table {
    fn set_inbox_index(&self, _: InboxGroup, _: rollcall_types::LogIndex) {}

    fn set_inbox_routes(&self, _: InboxGroup, routes: &[Route]) {
        let mut filters = self.0.lock();
        for route in routes {
            if route.count == 0 {
                filters.remove(&route.filter);
            } else {
                filters.insert(route.filter.clone());
            }
        }
    }
}

impl Table {
    fn has(&self, filter: &str) -> bool {
        self.0.lock().contains(filter)
    }
}

/// Node 4 has no replica of the inbox group, and is a learner of the cluster group.
async fn four() -> Cluster {
    let cluster = Cluster::with_inboxes(4, 1, 3).await;
    let outsider = without_replica(&cluster, GROUP).replication.groups();
    assert_eq!(outsider.me(), NodeId(4));
    let mut handles = cluster.nodes.values().map(|node| node.replication.groups().cluster().handle());
    handles.find(|handle| handle.is_leader()).unwrap().add_learner(NodeId(4)).await.unwrap();
    soon(outsider.until_serving_format()).await;
    cluster
}

fn follow(node: &TestNode) -> Arc<Table> {
    let table = Arc::<Table>::default();
    node.replication.follow_inbox_routes(table.clone());
    table
}

async fn register(at: &TestNode, after: u64) {
    let node = at.replication.groups().me();
    let directory = DirectoryId([node.0 as u8; 16]);
    let addresses = NodeAddresses::default();
    let change = ClusterChange::RegisterIncarnation { node, directory, addresses, after: Incarnation(after) };
    match at.replication.cluster().propose_change(&change, WITHIN).await {
        Ok(ClusterOutcome::Registered { incarnation }) => at.replication.inbox_routes().start_serving(incarnation),
        other => panic!("{other:?}"),
    }
}

async fn retire(cluster: &Cluster, node: u64) {
    let change = ClusterChange::Retire { node: NodeId(node), up_to: Incarnation(1) };
    cluster.node(1).replication.cluster().propose_change(&change, WITHIN).await.unwrap();
}

/// Commits a subscription, and returns what its SUBACK waits for.
async fn subscribe(node: &TestNode, client: &str, filter: &str) -> RoutePropagation {
    let attachment = attach(node, GROUP, client, 1).await.attachment;
    match soon(propose(node, GROUP, Operation::Subscribe(attachment, vec![subscription(filter.to_owned())]))).await {
        Ok(Outcome::Subscribed(index)) => node.replication.inbox_routes().wait_until_applied(GROUP, index),
        other => panic!("{other:?}"),
    }
}

fn refuse_appends(node: &TestNode, of: GroupId) {
    node.treat_calls(move |kind, group| (kind == Kind::RaftAppend && group == of).then_some(Fault::Refused));
}

async fn waits(wait: &mut RoutePropagation) -> bool {
    timeout(A_WHILE, wait).await.is_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmed_route_is_on_every_node_and_idle_nodes_rarely_poll() {
    let cluster = four().await;
    let tables: Vec<_> = cluster.nodes.values().map(follow).collect();
    for node in cluster.nodes.values() {
        register(node, 0).await;
    }

    for (id, node) in &cluster.nodes {
        let filter = id.to_string();
        assert!(soon(subscribe(node, &filter, &filter).await).await);
        assert!(tables.iter().all(|table| table.has(&filter)));
    }

    // Entries that change no route. Waiting out a poll for each would take twice the time allowed.
    soon(async {
        for epoch in 1..=20 {
            let index = attach(cluster.node(1), GROUP, "other", epoch).await.index;
            assert!(cluster.node(1).replication.inbox_routes().wait_until_applied(GROUP, index).await);
        }
    })
    .await;

    let calls = Arc::new(AtomicUsize::new(0));
    for node in cluster.nodes.values() {
        let calls = calls.clone();
        node.treat_calls(move |kind, _| {
            calls.fetch_add(usize::from(matches!(kind, Kind::InboxRoutes | Kind::InboxRoutesKnown)), Ordering::SeqCst);
            None
        });
    }
    assert!(timeout(A_WHILE, eventually("many calls", || calls.load(Ordering::SeqCst) > 3)).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_replica_follows_the_next_leader() {
    let cluster = four().await;
    let table = follow(cluster.node(4));
    assert!(soon(subscribe(cluster.node(4), "a", "a").await).await);
    leader(&cluster, GROUP).await.stop().await;
    assert!(soon(subscribe(cluster.node(4), "b", "b").await).await);
    assert!(table.has("a") && table.has("b"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_replica_is_stalled_gets_its_routes_from_the_leader() {
    let cluster = four().await;
    let stalled = super::follower(&cluster, GROUP);
    let table = follow(stalled);
    follow(cluster.node(4));
    register(stalled, 0).await;
    refuse_appends(stalled, GroupId::inbox_group(GROUP));

    for filter in ["a", "b"] {
        assert!(soon(subscribe(cluster.node(4), filter, filter).await).await);
        assert!(table.has(filter));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_waits_for_its_own_node_and_for_a_silent_one_until_it_is_retired() {
    let cluster = four().await;
    cluster
        .nodes
        .values()
        .for_each(|node| node.treat_calls(|kind, _| (kind == Kind::InboxRoutes).then_some(Fault::Refused)));

    follow(cluster.node(1));
    follow(cluster.node(4));
    assert!(waits(&mut subscribe(cluster.node(4), "a", "a").await).await);

    register(cluster.node(4), 0).await;
    cluster.node(4).stop().await;

    let mut known = subscribe(cluster.node(1), "b", "b").await;
    assert!(waits(&mut known).await);

    retire(&cluster, 4).await;
    assert!(soon(known).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_waits_for_a_node_whose_registration_has_not_arrived_here() {
    let cluster = four().await;
    follow(cluster.node(4));
    refuse_appends(cluster.node(4), GroupId::CLUSTER);
    register(cluster.node(2), 0).await;

    let mut known = subscribe(cluster.node(4), "a", "a").await;
    assert!(waits(&mut known).await);

    cluster.node(4).treat_calls(|_, _| None);
    eventually("the registration arrives", || cluster.node(4).replication.groups().is_serving(NodeId(2))).await;
    assert!(waits(&mut known).await);

    let table = follow(cluster.node(2));
    assert!(soon(known).await && table.has("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_catches_up_on_routes_confirmed_while_it_was_retired() {
    let cluster = four().await;
    let behind = super::follower(&cluster, GROUP);
    let ahead = cluster.node(4);
    let routes = behind.replication.inbox_routes();
    let table = follow(behind);

    follow(ahead);
    register(behind, 0).await;
    eventually("it has caught up", || routes.pending().is_none()).await;
    routes.stop_serving();
    retire(&cluster, behind.replication.groups().me().0).await;
    refuse_appends(behind, GroupId::inbox_group(GROUP));
    assert!(soon(subscribe(ahead, "a", "a").await).await);

    let led_by = leader(&cluster, GROUP).await;
    led_by.treat_calls(|kind, _| (kind == Kind::InboxRoutes).then_some(Fault::Refused));
    assert!(waits(&mut routes.pending().unwrap()).await, "between two terms");

    register(behind, 1).await;
    assert!(!soon(routes.pending().unwrap()).await, "the wait is bounded");

    behind.treat_calls(|_, _| None);
    eventually("it has caught up again", || routes.pending().is_none()).await;
    assert!(table.has("a"));

    routes.stop_serving();
    assert!(soon(routes.pending().unwrap()).await, "a drained node may spread wills and events");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_missed_group_creation_before_registering_acknowledges_nothing() {
    // Nobody feeds node 4 with the cluster's log.
    let cluster = Cluster::with_inboxes(4, 1, 3).await;
    let routes = cluster.node(4).replication.inbox_routes();
    follow(cluster.node(1));
    follow(cluster.node(4));
    assert!(routes.pending().is_none());

    register(cluster.node(4), 0).await;
    assert!(waits(&mut routes.pending().unwrap()).await);
    assert!(waits(&mut subscribe(cluster.node(1), "a", "a").await).await);
}
