//! All groups of this node, where the others are, and who leads them.

pub(crate) mod clocks;
pub(crate) mod disk_watch;
mod divergence;
pub(crate) mod erasure;
pub(crate) mod group;
pub(crate) mod hosted;
pub(crate) mod hosting;
pub(crate) mod housekeeping;
pub(crate) mod inbox_hosting;
pub(crate) mod leadership;
pub(crate) mod network;
pub(crate) mod quorum;
pub(crate) mod receiver;
pub(crate) mod stores;
pub(crate) mod violations;

use crate::{
    config::GroupsConfig,
    groups::{
        clocks::Clocks,
        disk_watch::WriteFault,
        group::{Group, GroupError, GroupHandle},
        hosted::{Hosted, HostedInboxes},
        stores::StartRaft,
    },
    payload::{CLUSTER_FORMAT_VERSION, FORMAT_VERSION_READ_BY_ALL, INBOX_FORMAT_VERSION, SECTIONS_FORMAT_VERSION},
    reads::{heard_endings::HeardEndings, live_nodes::Living},
    replica::Position,
};
use arc_swap::ArcSwap;
use rollcall_cluster::ClusterState;
use rollcall_contracts::{ConnectionEnding, PeerLinks, StatusError};
use rollcall_types::{ClientId, GroupId, InboxGroup, NodeId, NodeName, PartitionId, partition_of};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering},
    },
};
use tokio::sync::watch;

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
    pub(crate) clocks: Arc<Clocks>,
    hosted: ArcSwap<BTreeMap<PartitionId, Arc<Hosted>>>,
    inboxes: ArcSwap<BTreeMap<InboxGroup, Arc<HostedInboxes>>>,
    /// Of the cluster state; here, so that no message waits for a look at it.
    inboxes_founded: AtomicBool,
    /// The format that the cluster state has adopted, cached for the same reason.
    adopted_format: AtomicU8,
    topology: ArcSwap<Topology>,
    hints: BTreeMap<GroupId, AtomicU64>,
    turn: AtomicUsize,
    /// The newest format version of changes that all members are known to read.
    read_by_all: AtomicU8,
    mesh: Arc<dyn PeerLinks>,
    living: Living,
    endings: HeardEndings,
    write_fault: watch::Sender<Option<WriteFault>>,
    /// They learn of claims of theirs that others have ended.
    pub(crate) connections: Arc<dyn ConnectionEnding>,
    /// A backup is awaited, or is being restored.
    restoring: AtomicBool,
    /// The state here must not be trusted; the process is about to exit.
    halted: AtomicBool,
    /// The first group whose leader contradicted this node's replica.
    diverged: watch::Sender<Option<GroupId>>,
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
        let clocks = Arc::new(Clocks::load(store.file_for_clocks()));
        let clock = clocks.open(GroupId::CLUSTER);
        let cluster = Group::start(GroupId::CLUSTER, me, ClusterState::default(), clock, store, &mesh, &config).await?;
        let partitions = (0..topology.partitions).map(PartitionId).map(GroupId::partition);
        let placed = partitions.chain(InboxGroup::all(topology.partitions).map(GroupId::inboxes));
        let hints = placed.map(|group| (group, AtomicU64::new(0))).collect();
        let inboxes_founded = AtomicBool::new(cluster.replica.read().state.inbox_groups().is_some());
        let adopted_format = AtomicU8::new(cluster.replica.read().state.format_version_in_use());
        Ok(Arc::new(Groups {
            me,
            connections,
            restoring: AtomicBool::new(config.await_restore),
            halted: AtomicBool::new(false),
            diverged: watch::Sender::new(None),
            config,
            cluster,
            clocks,
            hosted: ArcSwap::default(),
            inboxes: ArcSwap::default(),
            inboxes_founded,
            adopted_format,
            topology: ArcSwap::from_pointee(topology),
            hints,
            turn: AtomicUsize::new(0),
            read_by_all: AtomicU8::new(FORMAT_VERSION_READ_BY_ALL),
            mesh,
            living: Living::default(),
            endings: HeardEndings::default(),
            write_fault: watch::Sender::new(None),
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
        if version >= SECTIONS_FORMAT_VERSION {
            return version <= self.adopted_format.load(Ordering::SeqCst);
        }
        // Right after a start no member has reported its version yet, but the log shows it.
        version <= self.format_version_max()
            && (version <= self.read_by_all.load(Ordering::Relaxed)
                || version <= self.cluster.replica.read().state.format_version_in_use())
    }

    /// The newest format version that this node is willing to write. Once inbox groups are founded, there is no way back to keep.
    pub(crate) fn format_version_max(&self) -> u8 {
        let configured = self.config.format_version_max.min(CLUSTER_FORMAT_VERSION);
        let in_use = self.adopted_format.load(Ordering::SeqCst).max(INBOX_FORMAT_VERSION);
        if self.inboxes_founded() { configured.max(in_use) } else { configured }
    }

    /// Waits until the cluster has adopted this format, which must be 7 or later. [`Self::writes`] is true afterwards.
    pub async fn until_format_adopted(&self, version: u8) {
        let mut watch = self.cluster.replica.watch();
        while self.cluster.replica.read().state.format_version_in_use() < version {
            // The sender lives as long as `self`.
            let _ = watch.changed().await;
        }
        self.adopted_format.fetch_max(version, Ordering::SeqCst);
    }

    /// The last entry of each log that the node is known to have had, of the groups that are led here.
    #[must_use]
    pub fn matched_by(&self, node: NodeId) -> BTreeMap<GroupId, u64> {
        let matched = |handle: Arc<GroupHandle>| Some((handle.id(), handle.matched_by(node)?));
        self.handles().into_iter().filter_map(matched).collect()
    }

    /// Whether presence queries are answered. Until a restore is complete, a part of the clients may be missing.
    pub(crate) fn answering(&self) -> Result<(), StatusError> {
        // Peers could answer, but the users and policies known here may be out of date.
        if !self.cluster.handle.is_active() {
            return Err(StatusError::NoQuorum);
        }
        let refuses = self.restoring.load(Ordering::SeqCst) || self.halted.load(Ordering::SeqCst);
        if refuses { Err(StatusError::NotReady) } else { Ok(()) }
    }

    /// Refuses all presence queries from now on.
    pub fn stop_answering(&self) {
        self.halted.store(true, Ordering::SeqCst);
    }

    /// Waits until the leader of a group turns out to lack entries that are applied here, and returns the group.
    pub async fn until_diverged(&self) -> GroupId {
        let mut diverged = self.diverged.subscribe();
        loop {
            if let Some(group) = *diverged.borrow_and_update() {
                return group;
            }
            // The sender lives as long as `self`.
            let _ = diverged.changed().await;
        }
    }

    pub(crate) fn report_divergence(&self, group: GroupId) {
        self.stop_answering();
        self.diverged.send_modify(|first| *first = first.or(Some(group)));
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
    /// stay. One that still learns, is suspended, or is on its way out, would only make the question wait.
    #[must_use]
    pub fn answering_replica_of(&self, partition: PartitionId) -> Option<Arc<Hosted>> {
        self.replica_of(partition).filter(|hosted| self.answers_from(hosted.handle()))
    }

    fn answers_from(&self, handle: &GroupHandle) -> bool {
        let topology = self.topology.load();
        let replicas = handle.id.placed_with().and_then(|partition| topology.placement.get(&partition));
        replicas.is_some_and(|replicas| replicas.contains(&self.me)) && handle.votes() && handle.is_active()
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
        match (group.as_partition(), group.as_inboxes()) {
            (Some(partition), _) => self.replica_of(partition).map(|hosted| Arc::clone(hosted.handle())),
            (_, Some(inboxes)) => self.inbox_replica(inboxes).map(|hosted| Arc::clone(hosted.handle())),
            _ => (group == GroupId::CLUSTER).then(|| Arc::clone(&self.cluster.handle)),
        }
    }

    /// Sees how far the replica of a group has come here.
    #[must_use]
    pub fn watch(&self, group: GroupId) -> Option<watch::Receiver<Position>> {
        match (group.as_partition(), group.as_inboxes()) {
            (Some(partition), _) => self.replica_of(partition).map(|hosted| hosted.replica().watch()),
            (_, Some(inboxes)) => self.inbox_replica(inboxes).map(|hosted| hosted.replica().watch()),
            _ => (group == GroupId::CLUSTER).then(|| self.cluster.replica.watch()),
        }
    }

    /// Every group with a replica here, the cluster group first.
    #[must_use]
    pub fn handles(&self) -> Vec<Arc<GroupHandle>> {
        let (hosted, inboxes) = (self.hosted.load(), self.inboxes.load());
        let partitions = hosted.values().map(|hosted| Arc::clone(hosted.handle()));
        let inboxes = inboxes.values().map(|hosted| Arc::clone(hosted.handle()));
        std::iter::once(Arc::clone(&self.cluster.handle)).chain(partitions).chain(inboxes).collect()
    }

    /// Whom to ask first about a group: its leader by this node's belief, else one replica after the other. `None`
    /// while a replica here knows no leader.
    #[must_use]
    pub fn whom_to_ask(&self, group: GroupId) -> Option<NodeId> {
        let Some(partition) = group.placed_with() else {
            // Fed by nobody yet, or no more: any other member knows who leads.
            let others = || self.topology.load().names.keys().copied().filter(|node| *node != self.me).collect();
            return self.cluster.handle.leader().or_else(|| self.one_of(others()));
        };
        if let Some(handle) = self.handle(group).filter(|handle| self.answers_from(handle)) {
            return handle.leader();
        }
        let hint = self.hints.get(&group)?.load(Ordering::Relaxed);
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

    /// Notes who leads a group that is not answered from a replica here; `None` to forget it.
    pub fn note_leader(&self, group: GroupId, leader: Option<NodeId>) {
        if let Some(hint) = self.hints.get(&group) {
            hint.store(leader.map_or(0, |l| l.0), Ordering::Relaxed);
        }
    }

    /// Stops the cluster group's Raft instance.
    pub(crate) async fn shutdown(&self) {
        self.cluster.handle.shutdown().await;
    }
}

/// Inbox groups.
impl Groups {
    /// Whether the cluster has inbox groups, as far as is known here. Once true, it stays so.
    #[must_use]
    pub fn inboxes_founded(&self) -> bool {
        self.inboxes_founded.load(Ordering::SeqCst)
    }

    /// Waits until [`Self::inboxes_founded`].
    pub async fn until_inboxes_founded(&self) {
        let mut watch = self.cluster.replica.watch();
        while self.cluster.replica.read().state.inbox_groups().is_none() {
            // The sender lives as long as `self`.
            let _ = watch.changed().await;
        }
        self.inboxes_founded.store(true, Ordering::SeqCst);
    }

    /// All inbox groups of the cluster; none until they are founded.
    pub fn inbox_groups(&self) -> impl Iterator<Item = InboxGroup> + use<> {
        InboxGroup::all(if self.inboxes_founded() { self.topology.load().partitions } else { 0 })
    }

    /// The inbox groups that have a replica here, as they are now.
    #[must_use]
    pub fn hosted_inboxes(&self) -> Arc<BTreeMap<InboxGroup, Arc<HostedInboxes>>> {
        self.inboxes.load_full()
    }

    /// The replica of an inbox group here, whether or not it takes part in answering.
    #[must_use]
    pub fn inbox_replica(&self, group: InboxGroup) -> Option<Arc<HostedInboxes>> {
        self.inboxes.load().get(&group).cloned()
    }

    /// As [`Self::answering_replica_of`], of an inbox group.
    #[must_use]
    pub fn answering_inbox_replica(&self, group: InboxGroup) -> Option<Arc<HostedInboxes>> {
        self.inbox_replica(group).filter(|hosted| self.answers_from(hosted.handle()))
    }

    /// Puts a replica into use, or takes it out.
    fn set_inbox_replica(&self, group: InboxGroup, hosted: Option<&Arc<HostedInboxes>>) {
        self.inboxes.rcu(|present| {
            let mut next = BTreeMap::clone(present);
            match hosted {
                Some(hosted) => next.insert(group, Arc::clone(hosted)),
                None => next.remove(&group),
            };
            next
        });
    }
}
