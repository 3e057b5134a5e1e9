//! All groups of this node, where the others are, and who leads them.

pub(crate) mod group;
pub(crate) mod hosted;
pub(crate) mod hosting;
pub(crate) mod housekeeping;
pub(crate) mod leadership;
pub(crate) mod network;
pub(crate) mod quorum;
pub(crate) mod receiver;
pub(crate) mod stores;
pub(crate) mod violations;

use crate::{
    config::GroupsConfig,
    groups::{
        group::{Group, GroupError, GroupHandle},
        hosted::Hosted,
        stores::StartRaft,
    },
    payload::FORMAT_VERSION_READ_BY_ALL,
    reads::{heard_endings::HeardEndings, live_nodes::Living},
};
use arc_swap::ArcSwap;
use rollcall_cluster::ClusterState;
use rollcall_contracts::{ConnectionEnding, PeerLinks, StatusError};
use rollcall_types::{ClientId, GroupId, NodeId, NodeName, PartitionId, partition_of};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering},
    },
};

/// Where the replicas are. The first replica of a partition is the one that should lead it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// Number of partitions, fixed for the cluster.
    pub partitions: u16,
    /// Voters of the cluster group.
    pub cluster_voters: BTreeSet<NodeId>,
    /// Replicas of each partition.
    pub placement: BTreeMap<PartitionId, Vec<NodeId>>,
    /// Former replicas that may still lead a partition on its way to its placement.
    pub former: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    /// Names of all members.
    pub names: BTreeMap<NodeId, NodeName>,
}

/// The groups of one node.
pub struct Groups {
    me: NodeId,
    config: GroupsConfig,
    cluster: Group<ClusterState>,
    hosted: ArcSwap<BTreeMap<PartitionId, Arc<Hosted>>>,
    topology: ArcSwap<Topology>,
    hints: Vec<AtomicU64>,
    turn: AtomicUsize,
    /// The newest format version of changes that all members are known to read.
    read_by_all: AtomicU8,
    mesh: Arc<dyn PeerLinks>,
    living: Living,
    endings: HeardEndings,
    /// They learn of claims of theirs that others have ended.
    pub(crate) connections: Arc<dyn ConnectionEnding>,
    /// A backup is awaited, or is being restored.
    restoring: AtomicBool,
}

impl Groups {
    /// Opens and starts the cluster group. Partition groups follow one by one.
    ///
    /// # Errors
    /// When a log, vote or snapshot cannot be used, or the timings are wrong.
    pub(crate) async fn start(
        me: NodeId,
        topology: Topology,
        store: &dyn StartRaft,
        mesh: Arc<dyn PeerLinks>,
        connections: Arc<dyn ConnectionEnding>,
        config: GroupsConfig,
    ) -> Result<Arc<Self>, GroupError> {
        let cluster = Group::start(GroupId::CLUSTER, me, ClusterState::default(), store, &mesh, &config).await?;
        let hints = (0..topology.partitions).map(|_| AtomicU64::new(0)).collect();
        Ok(Arc::new(Groups {
            me,
            connections,
            restoring: AtomicBool::new(config.await_restore),
            config,
            cluster,
            hosted: ArcSwap::default(),
            topology: ArcSwap::from_pointee(topology),
            hints,
            turn: AtomicUsize::new(0),
            read_by_all: AtomicU8::new(FORMAT_VERSION_READ_BY_ALL),
            mesh,
            living: Living::default(),
            endings: HeardEndings::default(),
        }))
    }

    /// This node.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// The timings and bounds in force.
    #[must_use]
    pub fn config(&self) -> &GroupsConfig {
        &self.config
    }

    /// All members read changes of this format version. One of an earlier release that comes later ends, and says that it
    /// must be upgraded.
    pub fn note_read_by_all(&self, version: u8) {
        self.read_by_all.fetch_max(version, Ordering::Relaxed);
    }

    /// Whether changes of this format version may be written to partitions: every member reads them, and no way back is to be
    /// kept open.
    #[must_use]
    pub fn writes(&self, version: u8) -> bool {
        // Right after a start no member has reported its version yet, but the log shows it.
        version <= self.config.format_version_max
            && (version <= self.read_by_all.load(Ordering::Relaxed)
                || version <= self.cluster.replica.read().state.format_version_in_use())
    }

    /// The last entry of each log that the node is known to have had, of the groups that are led here.
    #[must_use]
    pub fn matched_by(&self, node: NodeId) -> BTreeMap<GroupId, u64> {
        let matched = |handle: Arc<GroupHandle>| Some((handle.id(), handle.matched_by(node)?));
        self.handles().into_iter().filter_map(matched).collect()
    }

    /// Whether presence queries are answered. Until a restore is complete, a part of the clients may be missing.
    pub(crate) fn answering(&self) -> Result<(), StatusError> {
        if self.restoring.load(Ordering::SeqCst) { Err(StatusError::NotReady) } else { Ok(()) }
    }

    /// Brings [`Self::answering`] up to date with the cluster state.
    pub(crate) fn follow_restore(&self) {
        let state = &self.cluster.replica.read().state;
        let awaits = self.config.await_restore && state.restore().is_none();
        self.restoring.store(awaits || state.is_restoring(), Ordering::SeqCst);
    }

    /// What owners have heard of the ends of their claims.
    pub(crate) fn endings(&self) -> &HeardEndings {
        &self.endings
    }

    /// Which nodes are surely alive.
    #[must_use]
    pub fn living(&self) -> &Living {
        &self.living
    }

    /// The links to the peers.
    #[must_use]
    pub fn mesh(&self) -> &Arc<dyn PeerLinks> {
        &self.mesh
    }

    /// The cluster group.
    #[must_use]
    pub fn cluster(&self) -> &Group<ClusterState> {
        &self.cluster
    }

    /// The partition groups that have a replica here, as they are now.
    #[must_use]
    pub fn hosted(&self) -> Arc<BTreeMap<PartitionId, Arc<Hosted>>> {
        self.hosted.load_full()
    }

    /// The replica of a partition here, whether or not it takes part in answering.
    #[must_use]
    pub fn replica_of(&self, partition: PartitionId) -> Option<Arc<Hosted>> {
        self.hosted.load().get(&partition).cloned()
    }

    /// The replica of a partition here, if questions are to be answered from it: it votes, so it keeps up, and it is to
    /// stay. One that still learns, or is on its way out, would only make the question wait.
    #[must_use]
    pub fn answering_replica_of(&self, partition: PartitionId) -> Option<Arc<Hosted>> {
        let stays = self.topology.load().placement.get(&partition).is_some_and(|r| r.contains(&self.me));
        self.replica_of(partition).filter(|hosted| stays && hosted.handle().votes())
    }

    /// Notes that a partition has a replica here from now on.
    pub(crate) fn opened(&self, partition: PartitionId, hosted: &Arc<Hosted>) {
        self.hosted.rcu(|present| {
            let mut next = BTreeMap::clone(present);
            next.insert(partition, Arc::clone(hosted));
            next
        });
    }

    /// Takes a partition's replica out of use.
    pub(crate) fn taken_out(&self, partition: PartitionId) -> Option<Arc<Hosted>> {
        let before = self.hosted.rcu(|present| {
            let mut next = BTreeMap::clone(present);
            next.remove(&partition);
            next
        });
        before.get(&partition).cloned()
    }

    /// Where the replicas are.
    #[must_use]
    pub fn topology(&self) -> Arc<Topology> {
        self.topology.load_full()
    }

    /// Replaces what is known of names and replicas.
    pub(crate) fn set_topology(&self, topology: Topology) {
        self.topology.store(Arc::new(topology));
    }

    /// The partition of a client id.
    #[must_use]
    pub fn partition_of(&self, client_id: &ClientId) -> PartitionId {
        partition_of(client_id.as_str(), self.topology.load().partitions)
    }

    /// The name of a member.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> Option<NodeName> {
        self.topology.load().names.get(&node).cloned()
    }

    /// Whether a member has an incarnation that is not retired, as far as is known here.
    #[must_use]
    pub fn serves(&self, node: NodeId) -> bool {
        self.cluster.replica.read().state.members().get(&node).is_some_and(|member| member.alive().is_some())
    }

    /// The handle of a group with a replica here.
    #[must_use]
    pub fn handle(&self, group: GroupId) -> Option<Arc<GroupHandle>> {
        match group.as_partition() {
            None => Some(Arc::clone(&self.cluster.handle)),
            Some(partition) => self.replica_of(partition).map(|hosted| Arc::clone(hosted.handle())),
        }
    }

    /// Every group with a replica here, the cluster group first.
    #[must_use]
    pub fn handles(&self) -> Vec<Arc<GroupHandle>> {
        let hosted = self.hosted.load();
        let partitions = hosted.values().map(|hosted| Arc::clone(hosted.handle()));
        std::iter::once(Arc::clone(&self.cluster.handle)).chain(partitions).collect()
    }

    /// Whom to ask first about a group: its leader by this node's belief, else one replica after the other. `None`
    /// while a replica here knows no leader.
    #[must_use]
    pub fn whom_to_ask(&self, group: GroupId) -> Option<NodeId> {
        let Some(partition) = group.as_partition() else {
            // Fed by nobody yet, or no more: any other member knows who leads.
            let others = || self.topology.load().names.keys().copied().filter(|node| *node != self.me).collect();
            return self.cluster.handle.leader().or_else(|| self.one_of(others()));
        };
        if let Some(hosted) = self.answering_replica_of(partition) {
            return hosted.handle().leader();
        }
        let hint = self.hints.get(usize::from(partition.0))?.load(Ordering::Relaxed);
        if hint != 0 {
            return Some(NodeId(hint));
        }
        let topology = self.topology.load();
        let replicas = topology.placement.get(&partition).into_iter().flatten();
        let former = topology.former.get(&partition).into_iter().flatten();
        let others: Vec<NodeId> = replicas.chain(former).copied().filter(|node| *node != self.me).collect();
        self.one_of(others)
    }

    /// One after the other, over all calls.
    fn one_of(&self, nodes: Vec<NodeId>) -> Option<NodeId> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        nodes.get(turn % nodes.len().max(1)).copied()
    }

    /// Notes who leads a partition that is not answered from a replica here; `None` to forget it.
    pub fn note_leader(&self, group: GroupId, leader: Option<NodeId>) {
        if let Some(partition) = group.as_partition()
            && let Some(hint) = self.hints.get(usize::from(partition.0))
        {
            hint.store(leader.map_or(0, |l| l.0), Ordering::Relaxed);
        }
    }

    /// Stops the cluster group's Raft instance.
    pub(crate) async fn shutdown(&self) {
        self.cluster.handle.shutdown().await;
    }
}
