//! Peers that are no longer at their recorded addresses.

use crate::nodes::{FACTS, NOTE, NOWHERE, Node, WITHIN, until, within};
use bytes::Bytes;
use rollcall_mesh::{Listen, MeshConfig, Resolve};
use rollcall_types::NodeId;
use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

const SEED: &str = "seeds.test:7400";

/// Resolves the name of [`SEED`] to the listed addresses, and counts how often it does.
#[derive(Debug, Default)]
struct SeedName {
    sockets: Mutex<Vec<SocketAddr>>,
    lookups: AtomicUsize,
}

impl SeedName {
    fn set(&self, nodes: &[&Node]) {
        *self.sockets.lock().unwrap() = nodes.iter().map(|node| node.mesh.local_addr()).collect();
    }

    /// Returns when a search that began after this call has ended, provided that only one node searches.
    async fn wait_for_a_whole_search(&self) {
        let before = self.lookups.load(Ordering::SeqCst);
        until(|| self.lookups.load(Ordering::SeqCst) >= before + 2).await;
    }
}

#[async_trait::async_trait]
impl Resolve for SeedName {
    async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.parse() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }

        self.lookups.fetch_add(1, Ordering::SeqCst);
        Ok(self.sockets.lock().unwrap().clone())
    }
}

fn configure(config: &mut MeshConfig, seed: &Arc<SeedName>) {
    let Listen::Bound(listener) = &config.listen else { panic!("test nodes have a bound listener") };
    config.advertise = listener.local_addr().unwrap().to_string();
    config.seeds = vec![SEED.to_owned()];
    config.resolver = seed.clone();
}

fn member(id: u64, seed: &Arc<SeedName>) -> Node {
    Node::identified(id, |config| configure(config, seed))
}

fn record(node: &Node, peers: &[(u64, &str)]) {
    node.mesh.set_peers(peers.iter().map(|(id, address)| (NodeId(*id), (*address).to_owned())).collect());
}

/// Waits until a snapshot arrives. It needs a connection of its own, so neither a return link nor a relay can carry it.
async fn wait_until_dialable(from: &Node, to: u64) {
    within(async {
        while from.mesh.send_snapshot(NodeId(to), 0, Bytes::new(), Bytes::from_static(b"x"), WITHIN).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn one_seed_connects_all_pairs_after_all_addresses_have_changed() {
    let seed: Arc<SeedName> = Arc::default();
    let nodes = [1, 2, 3].map(|id| (id, member(id, &seed)));
    seed.set(&[&nodes[0].1]);

    let others = |id: u64| (1..=3).filter(move |other| *other != id);
    for (id, node) in &nodes {
        record(node, &others(*id).map(|other| (other, NOWHERE)).collect::<Vec<_>>());
    }

    for (id, node) in &nodes {
        for other in others(*id) {
            wait_until_dialable(node, other).await;
        }
    }
}

#[tokio::test]
async fn peers_that_swapped_addresses_are_found_behind_one_name() {
    let seed: Arc<SeedName> = Arc::default();
    let [first, second, third] = [1, 2, 3].map(|id| member(id, &seed));
    seed.set(&[&first, &second, &third]);
    record(&first, &[(2, &third.address()), (3, &second.address())]);

    first.linked(2).await;
    first.linked(3).await;

    first.mesh.call(NodeId(2), NOTE, 0, 0, Bytes::new(), WITHIN).await.unwrap();
    assert_eq!(second.script.noted.lock().unwrap().len(), 1);
    assert!(third.script.noted.lock().unwrap().is_empty());
}

#[tokio::test]
async fn other_nodes_at_a_seed_are_ignored_until_the_peer_appears() {
    let seed: Arc<SeedName> = Arc::default();
    let replaced = member(3, &seed);
    let empty = Node::start(|config| configure(config, &seed));
    let foreign = Node::start(|config| configure(config, &seed));
    foreign.mesh.identify(NodeId(2), "another cluster".to_owned());
    seed.set(&[&foreign, &replaced, &empty]);

    let first = member(1, &seed);
    record(&first, &[(2, NOWHERE)]);
    seed.wait_for_a_whole_search().await;

    assert!(first.mesh.connected_watch().borrow().is_empty());
    for node in [&foreign, &empty] {
        assert_eq!(*node.mesh.foreign_dials().borrow(), None, "a search must not stop a node of another cluster");
    }

    let second = member(2, &seed);
    seed.set(&[&foreign, &replaced, &empty, &second]);
    first.linked(2).await;

    let facts = first.mesh.call(NodeId(2), FACTS, 0, 0, Bytes::new(), WITHIN).await.unwrap();
    assert!(facts.starts_with(b"from 1"));
}

#[tokio::test]
async fn connected_peers_query_no_seed() {
    let seed: Arc<SeedName> = Arc::default();
    let [first, second] = [1, 2].map(|id| member(id, &seed));
    second.link(1, first.address()).await;
    first.link(2, second.address()).await;

    // A node that misses a peer shows how long a search would take to begin.
    let other_seed: Arc<SeedName> = Arc::default();
    let searching = member(3, &other_seed);
    record(&searching, &[(4, NOWHERE)]);
    other_seed.wait_for_a_whole_search().await;

    assert_eq!(seed.lookups.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn hellos_and_join_requests_reach_every_address_of_a_name() {
    let seed: Arc<SeedName> = Arc::default();
    let [first, second] = [1, 2].map(|id| member(id, &seed));
    seed.set(&[&first, &second]);
    seed.sockets.lock().unwrap().push(NOWHERE.parse().unwrap());

    let hellos = first.mesh.hello_each(SEED, WITHIN).await;
    assert_eq!(hellos.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, true, false]);
    assert_eq!(first.mesh.join_each(SEED, Bytes::from_static(b"me"), WITHIN).await, ["welcome me"; 2]);
}

#[tokio::test]
async fn an_empty_node_learns_the_address_of_the_member_that_dials_it() {
    let seed: Arc<SeedName> = Arc::default();
    let empty = Node::start(|config| configure(config, &seed));
    let first = member(1, &seed);
    record(&first, &[(2, &empty.address())]);

    let dials = empty.mesh.foreign_dials();
    until(|| dials.borrow().is_some()).await;
    assert_eq!(dials.borrow().as_ref().unwrap().address, Some(first.address()));
}
