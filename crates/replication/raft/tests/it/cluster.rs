//! A few replications in one process: real stores in temporary folders, real links over loopback.

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_cluster::{BootstrapMember, ClusterBootstrap, ClusterChange, DirectoryId, NodeAddresses, planner};
use rollcall_contracts::{
    ClaimEndListener, ClaimEndReason, IncomingSnapshot, PeerCall, PeerHandler, PresenceStore as _,
};
use rollcall_inbox::InboxLimits;
use rollcall_mesh::{HelloSource, Mesh, MeshConfig};
use rollcall_presence::ClaimDetails;
use rollcall_proto::Kind;
use rollcall_raft::{GroupsConfig, Replication, Topology};
use rollcall_retained::RetainedLimits;
use rollcall_storage::{DataDirectory, Store, StoreConfig};
use rollcall_types::{ClientId, Epoch, GroupId, InboxGroup, Incarnation, NodeId, NodeName, Owner, Protocol};
use std::{
    collections::BTreeMap,
    net::TcpListener,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// Longest wait for anything that must come true.
pub(crate) const WITHIN: Duration = Duration::from_secs(20);

/// Bounds of each partition.
pub(crate) const RETAINED_LIMITS: RetainedLimits = RetainedLimits { messages: 2000, bytes: 0 };

/// Bounds of each inbox group.
pub(crate) const INBOX_LIMITS: InboxLimits = InboxLimits { messages: 5000, bytes: 1 << 30, group_bytes: 4 << 30 };

/// What goes wrong with a call.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fault {
    Refused,
    NeverAnswered,
    ReplyLost,
}

type Faults = Box<dyn FnMut(Kind, GroupId) -> Option<Fault> + Send>;

#[derive(Default)]
struct Calls(OnceLock<Arc<Replication>>, Mutex<Option<Faults>>);

#[async_trait]
impl PeerHandler for Calls {
    async fn handle(&self, call: PeerCall) -> Result<Bytes, String> {
        let replication = self.0.get().ok_or("starting")?;
        let kind = Kind::try_from(i32::try_from(call.kind).unwrap()).unwrap();
        let fault = self.1.lock().as_mut().and_then(|faults| faults(kind, GroupId(call.group)));
        match fault {
            None => replication.handle_peer_request(kind, call).await,
            Some(Fault::Refused) => Err("refused".to_owned()),
            Some(Fault::NeverAnswered) => std::future::pending().await,
            Some(Fault::ReplyLost) => replication.handle_peer_request(kind, call).await.and(Err("lost".to_owned())),
        }
    }

    async fn receive_snapshot(
        &self,
        _from: NodeId,
        group: u32,
        head: Bytes,
        content: &mut dyn IncomingSnapshot,
    ) -> Result<Bytes, String> {
        self.0.get().ok_or("starting")?.receive_snapshot_stream(group, &head, content).await
    }
}

struct NoConnections;

impl ClaimEndListener for NoConnections {
    fn claim_ended(&self, _: &ClientId, _: Epoch, _: ClaimEndReason) {}
}

struct NoHello;

impl HelloSource for NoHello {
    fn hello(&self) -> Vec<u8> {
        Vec::new()
    }
}

/// One node.
pub(crate) struct TestNode {
    pub(crate) replication: Arc<Replication>,
    pub(crate) mesh: Arc<Mesh>,
    calls: Arc<Calls>,
    store: Arc<Store>,
    _folder: tempfile::TempDir,
}

impl TestNode {
    /// Chooses what goes wrong with the calls that come to this node from now on.
    pub(crate) fn treat_calls(&self, faults: impl FnMut(Kind, GroupId) -> Option<Fault> + Send + 'static) {
        *self.calls.1.lock() = Some(Box::new(faults));
    }

    /// Erases a replica and starts the groups again. Peers do not reach them: only the test does.
    pub(crate) async fn restart_with_erased(&self, group: GroupId) -> Arc<Replication> {
        let groups = self.replication.groups();
        self.mesh.shutdown().await;
        self.replication.shutdown().await;
        assert!(self.store.erase(group).await.unwrap());

        let topology = Topology::clone(&groups.topology());
        let config = groups.config().clone();
        let store = self.store.clone().into();
        Replication::start(groups.me(), topology, store, self.mesh.clone(), Arc::new(NoConnections), config)
            .await
            .unwrap()
    }

    /// Ends the node as a crash would look to the others.
    pub(crate) async fn stop(&self) {
        self.mesh.shutdown().await;
        self.replication.shutdown().await;
        self.store.close();
    }
}

/// The nodes, by id.
pub(crate) struct Cluster {
    pub(crate) nodes: BTreeMap<NodeId, TestNode>,
    pub(crate) topology: Topology,
}

impl Cluster {
    pub(crate) async fn start(count: u64, partitions: u16, replicas: u8) -> Cluster {
        let ids: Vec<NodeId> = (1..=count).map(NodeId).collect();
        let topology = Topology {
            partitions,
            cluster_voters: planner::initial_voters(&ids),
            placement: planner::initial_placement(&ids, partitions, replicas),
            former_replicas: BTreeMap::new(),
            names: ids.iter().map(|id| (*id, NodeName(format!("n{id}")))).collect(),
        };

        let listeners: BTreeMap<NodeId, TcpListener> =
            ids.iter().map(|id| (*id, TcpListener::bind("127.0.0.1:0").unwrap())).collect();
        let addresses: BTreeMap<NodeId, String> =
            listeners.iter().map(|(id, l)| (*id, l.local_addr().unwrap().to_string())).collect();
        let mut nodes = BTreeMap::new();
        for (id, listener) in listeners {
            nodes.insert(id, node(id, listener, &addresses, &topology).await);
        }

        let cluster = Cluster { nodes, topology };
        cluster.initialize().await;
        cluster
    }

    /// A cluster that is formed, and has adopted no format yet.
    pub(crate) async fn formed(count: u64, partitions: u16, replicas: u8) -> Cluster {
        let cluster = Cluster::start(count, partitions, replicas).await;
        let member = |(id, name): (&NodeId, &NodeName)| BootstrapMember {
            id: *id,
            name: name.clone(),
            directory: DirectoryId([id.0 as u8; 16]),
            addresses: NodeAddresses::default(),
        };

        let founding = ClusterBootstrap {
            cluster_id: "test-cluster".to_owned(),
            name: "test".to_owned(),
            partitions,
            replicas,
            lease_ms: 3000,
            members: cluster.topology.names.iter().map(member).collect(),
            placement: cluster.topology.placement.clone(),
            users: Vec::new(),
            policies: Vec::new(),
            offline_record_keep_s: 3600,
        };

        cluster
            .node(1)
            .replication
            .cluster()
            .propose_change(&ClusterChange::Form(Box::new(founding)), WITHIN)
            .await
            .unwrap();

        cluster
    }

    /// A formed cluster whose nodes serve, and whose inbox groups have leaders.
    pub(crate) async fn with_inboxes(count: u64, partitions: u16, replicas: u8) -> Cluster {
        let cluster = Cluster::formed(count, partitions, replicas).await;
        cluster.node(1).replication.adopt_serving_format().await.unwrap();

        for group in InboxGroup::all(partitions) {
            for node in &cluster.topology.placement[&group.placement_partition()] {
                let replica = || cluster.nodes[node].replication.groups().readable_inbox_replica(group);
                eventually("every replica knows its leader", || {
                    replica().is_some_and(|r| r.handle().leader().is_some())
                })
                .await;
            }
        }

        cluster.serve();
        cluster
    }

    async fn initialize(&self) {
        for (id, node) in &self.nodes {
            for handle in node.replication.groups().handles() {
                let replicas = match handle.id().as_partition() {
                    None => self.topology.cluster_voters.clone(),
                    Some(p) => self.topology.placement[&p].iter().copied().collect(),
                };

                let first = match handle.id().as_partition() {
                    None => *self.topology.cluster_voters.first().unwrap(),
                    Some(p) => self.topology.placement[&p][0],
                };
                if first == *id {
                    handle.initialize(&replicas).await.unwrap();
                }
            }
        }

        for node in self.nodes.values() {
            for handle in node.replication.groups().handles() {
                if handle.id() != GroupId::CLUSTER {
                    eventually("every replica knows its leader", || handle.leader().is_some()).await;
                }
            }
        }
    }

    pub(crate) fn node(&self, id: u64) -> &TestNode {
        &self.nodes[&NodeId(id)]
    }

    /// Begins a serving term on every node.
    pub(crate) fn serve(&self) {
        for (id, node) in &self.nodes {
            let owner = Owner { node: *id, incarnation: Incarnation(1) };
            node.replication.presence().start_serving(owner);
            node.replication.retained().start_serving(owner);
            node.replication.inboxes().start_serving(owner);
        }
    }
}

async fn node(
    me: NodeId,
    listener: TcpListener,
    addresses: &BTreeMap<NodeId, String>,
    topology: &Topology,
) -> TestNode {
    let folder = tempfile::tempdir().unwrap();
    let directory = DataDirectory::open(folder.path()).unwrap();
    let store = Arc::new(Store::open(&directory, StoreConfig::default()).unwrap());
    let calls = Arc::new(Calls::default());

    let name = topology.names[&me].clone();
    let mut config = MeshConfig::new(listener, addresses[&me].clone(), "test".to_owned(), name);
    config.secret = Some("a secret".to_owned());
    let mesh = Arc::new(Mesh::start(config, calls.clone(), Arc::new(NoHello)).unwrap());
    mesh.identify(me, "test-cluster".to_owned());

    let mut peers = addresses.clone();
    peers.remove(&me);
    mesh.set_peers(peers);

    let config = GroupsConfig {
        retained: RETAINED_LIMITS,
        inbox_limits: INBOX_LIMITS,
        queue_policy: rollcall_types::QueuePolicy::DropNewest,
        ..GroupsConfig::default()
    };
    let replication =
        Replication::start(me, topology.clone(), store.clone().into(), mesh.clone(), Arc::new(NoConnections), config)
            .await
            .unwrap();
    let _ = calls.0.set(Arc::clone(&replication));

    TestNode { replication, mesh, calls, store, _folder: folder }
}

/// Waits for a condition.
pub(crate) async fn eventually(what: &str, condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(WITHIN, waiting).await.unwrap_or_else(|_| panic!("never: {what}"));
}

pub(crate) fn id(text: &str) -> ClientId {
    ClientId::new(text).unwrap()
}

pub(crate) fn claim(text: &str) -> ClaimDetails {
    ClaimDetails {
        client_id: id(text),
        username: "user0".to_owned(),
        protocol: Protocol::V5,
        clean_start: true,
        keep_alive_s: 60,
        session_expiry_s: 0,
        peer: "127.0.0.1:5000".to_owned(),
        bind_account: true,
        will: None,
    }
}

/// Asks until there is an answer; refusals are allowed only for a while.
pub(crate) async fn answered(node: &TestNode, text: &str) -> rollcall_contracts::OnlineStatus {
    let until = Instant::now() + WITHIN;
    loop {
        match node.replication.presence().status(id(text)).await {
            Ok(answer) => return answer,
            Err(error) => assert!(Instant::now() < until, "no answer: {error}"),
        }
    }
}
