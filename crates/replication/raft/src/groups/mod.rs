//! Tracks the Raft groups on this node, the placement of all replicas, and the leader of each group.

pub(crate) mod clocks;
pub(crate) mod commit_rounds;
pub(crate) mod confirmed_claim_ends;
pub(crate) mod disk_watch;
mod divergence;
mod erased_votes;
pub(crate) mod feed_demand;
mod formats;
pub(crate) mod group;
pub(crate) mod health;
pub(crate) mod heartbeats;
pub(crate) mod hosted;
pub(crate) mod inbox_proposer;
pub(crate) mod inbox_storage;
mod leader_contact;
pub(crate) mod leadership;
mod link_probes;
pub(crate) mod live_nodes;
pub(crate) mod maintenance;
pub(crate) mod network;
pub(crate) mod proposer;
pub(crate) mod quorum;
pub(crate) mod receiver;
pub(crate) mod retained_limits;
pub(crate) mod snapshot_policy;
pub(crate) mod stores;
pub(crate) mod term_check;
pub(crate) mod violations;

use crate::{
    config::GroupsConfig,
    groups::{
        clocks::Clocks,
        commit_rounds::CommitRounds,
        confirmed_claim_ends::ConfirmedClaimEnds,
        disk_watch::WriteFault,
        feed_demand::FeedDemands,
        group::{Group, GroupError, GroupHandle},
        hosted::{HostedInboxes, HostedPartition},
        live_nodes::NodeLiveness,
        stores::StartRaft,
    },
    replica::AppliedPosition,
};
use arc_swap::ArcSwap;
use rollcall_cluster::ClusterState;
use rollcall_contracts::{ClaimEndListener, LossLedger, PeerLinks, ScaleOut, StatusError};
use rollcall_types::{ClientId, GroupId, InboxGroup, NodeId, NodeName, PartitionId, partition_of};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering},
    },
};
use tokio::sync::watch;

/// The placement of all replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// Number of partitions, fixed for the cluster.
    pub partitions: u16,
    pub cluster_voters: BTreeSet<NodeId>,
    /// Replicas of each partition.
    pub placement: BTreeMap<PartitionId, Vec<NodeId>>,
    /// Former replicas of each partition that is being moved. They may still lead the partition.
    pub former_replicas: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    /// Names of all members.
    pub names: BTreeMap<NodeId, NodeName>,
}

/// The Raft groups of one node.
pub struct Groups {
    me: NodeId,
    config: GroupsConfig,
    cluster: Group<ClusterState>,
    pub(crate) clocks: Arc<Clocks>,
    hosted_partitions: ArcSwap<BTreeMap<PartitionId, Arc<HostedPartition>>>,
    inboxes: ArcSwap<BTreeMap<InboxGroup, Arc<HostedInboxes>>>,
    /// The groups whose replica could not be opened at the last attempt.
    open_failures: parking_lot::Mutex<BTreeSet<GroupId>>,
    /// The format version that the cluster has adopted, cached from the cluster state.
    adopted_format: AtomicU8,
    scale_out: Arc<ScaleOut>,
    pub(crate) losses: Arc<LossLedger>,
    pub(crate) feed_demands: FeedDemands,
    pub(crate) commit_rounds: Arc<CommitRounds>,
    topology: ArcSwap<Topology>,
    leader_hints: BTreeMap<GroupId, AtomicU64>,
    round_robin_index: AtomicUsize,
    /// Why the last attempt to adopt the minimum serving format failed.
    format_blocker: parking_lot::Mutex<Option<String>>,
    mesh: Arc<dyn PeerLinks>,
    liveness: NodeLiveness,
    confirmed_claim_ends: ConfirmedClaimEnds,
    write_fault: watch::Sender<Option<WriteFault>>,
    /// Receives a notification when another connection or an operator ends one of this node's claims.
    pub(crate) connections: Arc<dyn ClaimEndListener>,
    /// True while this node waits for a restore, or a restore is in progress.
    restoring: AtomicBool,
    /// True if the local state cannot be trusted and the process is about to exit.
    halted: AtomicBool,
    /// The first group whose leader was found to lack log entries that this node has already applied.
    diverged: watch::Sender<Option<GroupId>>,
}

pub(crate) fn members_outnumber_replicas(state: &ClusterState) -> bool {
    state.settings().is_some_and(|settings| state.members().len() > usize::from(settings.replicas))
}

impl Groups {
    /// Opens and starts the cluster group. The partitions are opened separately.
    ///
    /// # Errors
    /// If a log, vote or snapshot cannot be used, or the timing settings are invalid.
    pub(crate) async fn start(
        me: NodeId,
        topology: Topology,
        store: &dyn StartRaft,
        mesh: Arc<dyn PeerLinks>,
        connections: Arc<dyn ClaimEndListener>,
        config: GroupsConfig,
    ) -> Result<Arc<Self>, GroupError> {
        let clocks = Arc::new(Clocks::load(store.file_for_clocks()));
        let clock = clocks.open(GroupId::CLUSTER);
        let cluster = Group::start(GroupId::CLUSTER, me, ClusterState::default(), clock, store, &mesh, &config).await?;
        let partitions = (0..topology.partitions).map(PartitionId).map(GroupId::partition);
        let placed = partitions.chain(InboxGroup::all(topology.partitions).map(GroupId::inbox_group));
        let leader_hints = placed.map(|group| (group, AtomicU64::new(0))).collect();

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
            hosted_partitions: ArcSwap::default(),
            inboxes: ArcSwap::default(),
            open_failures: parking_lot::Mutex::default(),
            adopted_format,
            scale_out: Arc::default(),
            losses: Arc::default(),
            commit_rounds: Arc::new(CommitRounds::new()),
            feed_demands: FeedDemands::new(topology.partitions),
            topology: ArcSwap::from_pointee(topology),
            leader_hints,
            round_robin_index: AtomicUsize::new(0),
            format_blocker: parking_lot::Mutex::default(),
            mesh,
            liveness: NodeLiveness::default(),
            confirmed_claim_ends: ConfirmedClaimEnds::default(),
            write_fault: watch::Sender::new(None),
        }))
    }

    /// Returns this node's id.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.me
    }

    #[must_use]
    pub fn config(&self) -> &GroupsConfig {
        &self.config
    }

    /// Returns the groups whose local replica has failed or could not be opened.
    #[must_use]
    pub fn failed_groups(&self) -> BTreeSet<GroupId> {
        let mut failed = self.open_failures.lock().clone();
        failed.extend(self.handles().iter().filter(|handle| handle.failure().is_some()).map(|handle| handle.id()));
        failed
    }

    pub(crate) fn record_open_failure(&self, group: GroupId) {
        self.open_failures.lock().insert(group);
    }

    /// Call this once the replica is open, or is no longer placed on this node.
    pub(crate) fn clear_open_failure(&self, group: GroupId) {
        self.open_failures.lock().remove(&group);
    }

    /// Returns the match index of `node` in each group that this node leads.
    #[must_use]
    pub fn match_indexes(&self, node: NodeId) -> BTreeMap<GroupId, u64> {
        let matched = |handle: Arc<GroupHandle>| Some((handle.id(), handle.match_index(node)?));
        self.handles().into_iter().filter_map(matched).collect()
    }

    /// Returns true if `node` has recently failed as the leader of this group, and should not lead it again yet.
    #[must_use]
    pub fn is_on_probation(&self, handle: &GroupHandle, node: NodeId) -> bool {
        health::is_on_probation(self, handle, node)
    }

    #[must_use]
    pub fn egress_probation<'a>(&'a self, handle: &'a GroupHandle) -> health::EgressProbation<'a> {
        health::EgressProbation { groups: self, handle }
    }

    /// Returns an error if this node must not answer presence queries. During a restore, for example, some clients may
    /// be missing.
    pub(crate) fn check_queries_allowed(&self) -> Result<(), StatusError> {
        // Peers could answer the query, but this node's users and policies may be out of date.
        if !self.cluster.handle.is_active() {
            return Err(StatusError::NoQuorum);
        }
        let refuses = self.restoring.load(Ordering::SeqCst) || self.halted.load(Ordering::SeqCst);
        if refuses { Err(StatusError::NotReady) } else { Ok(()) }
    }

    /// Rejects all presence queries from now on.
    pub fn disable_queries(&self) {
        self.halted.store(true, Ordering::SeqCst);
    }

    /// Waits until a group's leader is found to lack entries that this node has applied, and returns that group.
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
        self.disable_queries();
        self.diverged.send_modify(|first| *first = first.or(Some(group)));
    }

    /// Updates the restore flag for [`Self::check_queries_allowed`] from the cluster state.
    pub(crate) fn refresh_restore_flag(&self) {
        let state = &self.cluster.replica.read().state;
        let awaits = self.config.await_restore && state.restore().is_none();
        self.restoring.store(awaits || state.is_restoring(), Ordering::SeqCst);
    }

    /// Returns the revoked claims whose previous owners have confirmed that the connection has ended.
    pub(crate) fn confirmed_claim_ends(&self) -> &ConfirmedClaimEnds {
        &self.confirmed_claim_ends
    }

    #[must_use]
    pub fn liveness(&self) -> &NodeLiveness {
        &self.liveness
    }

    #[must_use]
    pub fn mesh(&self) -> &Arc<dyn PeerLinks> {
        &self.mesh
    }

    /// Returns the cluster group.
    #[must_use]
    pub fn cluster(&self) -> &Group<ClusterState> {
        &self.cluster
    }

    /// Returns the partitions that currently have a replica on this node.
    #[must_use]
    pub fn hosted_partitions(&self) -> Arc<BTreeMap<PartitionId, Arc<HostedPartition>>> {
        self.hosted_partitions.load_full()
    }

    /// Returns the local replica of a partition, even if it cannot serve reads.
    #[must_use]
    pub fn replica_of(&self, partition: PartitionId) -> Option<Arc<HostedPartition>> {
        self.hosted_partitions.load().get(&partition).cloned()
    }

    /// Returns the local replica of a partition if it can serve reads: it is an active voter and remains placed on this
    /// node. A learner, a suspended replica or one that is being moved away would only delay the query.
    #[must_use]
    pub fn readable_replica_of(&self, partition: PartitionId) -> Option<Arc<HostedPartition>> {
        self.replica_of(partition).filter(|hosted| self.can_serve_reads(hosted.handle()))
    }

    fn can_serve_reads(&self, handle: &GroupHandle) -> bool {
        let topology = self.topology.load();
        let replicas = handle.id.placement_partition().and_then(|partition| topology.placement.get(&partition));
        replicas.is_some_and(|replicas| replicas.contains(&self.me)) && handle.is_voter() && handle.is_active()
    }

    /// Registers a partition replica that has been opened.
    pub(crate) fn insert_replica(&self, partition: PartitionId, hosted: &Arc<HostedPartition>) {
        self.hosted_partitions.rcu(|present| {
            let mut next = BTreeMap::clone(present);
            next.insert(partition, Arc::clone(hosted));
            next
        });
        self.feed_demands.notify();
    }

    /// Unregisters a partition replica and returns it.
    pub(crate) fn remove_replica(&self, partition: PartitionId) -> Option<Arc<HostedPartition>> {
        let before = self.hosted_partitions.rcu(|present| {
            let mut next = BTreeMap::clone(present);
            next.remove(&partition);
            next
        });
        self.feed_demands.notify();
        before.get(&partition).cloned()
    }

    #[must_use]
    pub fn topology(&self) -> Arc<Topology> {
        self.topology.load_full()
    }

    pub(crate) fn set_topology(&self, topology: Topology) {
        self.topology.store(Arc::new(topology));
    }

    #[must_use]
    pub fn partition_of(&self, client_id: &ClientId) -> PartitionId {
        partition_of(client_id.as_str(), self.topology.load().partitions)
    }

    #[must_use]
    pub fn name_of(&self, node: NodeId) -> Option<NodeName> {
        self.topology.load().names.get(&node).cloned()
    }

    /// Returns the members that should run and do not. One that is leaving or still joining has no lease on purpose. So
    /// has a drained one, but it still counts towards the quorum, and must therefore be reachable.
    #[must_use]
    pub fn down_members(&self) -> Vec<NodeId> {
        let state = &self.cluster.replica.read().state;
        let is_drained_and_up =
            |node: NodeId| state.is_draining(node) && (node == self.me || self.mesh().is_reachable(node));

        let down = state.members().iter().filter(|(node, member)| {
            let has_served = member.incarnation.0 > 0;
            has_served && member.live_incarnation().is_none() && !member.leaving && !is_drained_and_up(**node)
        });
        down.filter(|_| !state.is_restoring()).map(|(node, _)| *node).collect()
    }

    /// Describes the problem if this node has no connection to a majority of the cluster group's voters.
    #[must_use]
    pub fn missing_quorum(&self) -> Option<String> {
        let voters = self.cluster.handle.voter_sets();
        let (reachable, unreachable): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            voters.iter().flatten().partition(|node| **node == self.me() || self.mesh().is_reachable(**node));
        if unreachable.is_empty() || quorum::is_quorum(&voters, &reachable) {
            return None;
        }

        let name = |node: NodeId| self.name_of(node).map_or_else(|| format!("node {node}"), |name| name.0);
        Some(format!("no quorum: cannot reach {}", unreachable.into_iter().map(name).collect::<Vec<_>>().join(", ")))
    }

    /// Returns true if this node leads the cluster group with a quorum, or receives the appends of such a leader. Slow
    /// disks do not count as a missing quorum.
    #[must_use]
    pub fn has_cluster_quorum(&self) -> bool {
        let handle = &self.cluster.handle;
        if handle.leading_term().is_some() {
            return !handle.outbound.is_muted();
        }

        handle.last_append.lock().is_some_and(|arrived| arrived.elapsed() < self.config().election_max)
    }

    /// Returns true if, according to the local cluster state, the member has an incarnation that is not retired.
    #[must_use]
    pub fn is_serving(&self, node: NodeId) -> bool {
        self.cluster.replica.read().state.members().get(&node).is_some_and(|member| member.live_incarnation().is_some())
    }

    /// Returns the handle of a group, if it has a replica on this node.
    #[must_use]
    pub fn handle(&self, group: GroupId) -> Option<Arc<GroupHandle>> {
        match (group.as_partition(), group.as_inbox_group()) {
            (Some(partition), _) => self.replica_of(partition).map(|hosted| Arc::clone(hosted.handle())),
            (_, Some(inboxes)) => self.inbox_replica(inboxes).map(|hosted| Arc::clone(hosted.handle())),
            _ => (group == GroupId::CLUSTER).then(|| Arc::clone(&self.cluster.handle)),
        }
    }

    /// Subscribes to the applied position of a group's local replica.
    #[must_use]
    pub fn watch(&self, group: GroupId) -> Option<watch::Receiver<AppliedPosition>> {
        match (group.as_partition(), group.as_inbox_group()) {
            (Some(partition), _) => self.replica_of(partition).map(|hosted| hosted.replica().watch()),
            (_, Some(inboxes)) => self.inbox_replica(inboxes).map(|hosted| hosted.replica().watch()),
            _ => (group == GroupId::CLUSTER).then(|| self.cluster.replica.watch()),
        }
    }

    /// Returns the handles of all groups with a replica on this node, starting with the cluster group.
    #[must_use]
    pub fn handles(&self) -> Vec<Arc<GroupHandle>> {
        let hosted = self.hosted_partitions.load();
        let inboxes = self.inboxes.load();
        let partitions = hosted.values().map(|hosted| Arc::clone(hosted.handle()));
        let inboxes = inboxes.values().map(|hosted| Arc::clone(hosted.handle()));
        std::iter::once(Arc::clone(&self.cluster.handle)).chain(partitions).chain(inboxes).collect()
    }

    /// Returns the node that should receive a request for a group: the known leader, or else each replica in turn.
    /// Returns `None` while a readable local replica knows no leader.
    #[must_use]
    pub fn request_target(&self, group: GroupId) -> Option<NodeId> {
        let Some(partition) = group.placement_partition() else {
            // If this node does not currently receive the cluster group's log, any other member can identify the
            // leader.
            let others = || self.topology.load().names.keys().copied().filter(|node| *node != self.me).collect();
            return self.cluster.handle.last_leader().or_else(|| self.pick_round_robin(others()));
        };

        if let Some(handle) = self.handle(group).filter(|handle| self.can_serve_reads(handle)) {
            return handle.last_leader();
        }

        let hint = self.leader_hints.get(&group)?.load(Ordering::Relaxed);
        if hint != 0 {
            return Some(NodeId(hint));
        }

        let topology = self.topology.load();
        let replicas = topology.placement.get(&partition).into_iter().flatten();
        let former = topology.former_replicas.get(&partition).into_iter().flatten();
        let others: Vec<NodeId> = replicas.chain(former).copied().filter(|node| *node != self.me).collect();
        self.pick_round_robin(others)
    }

    /// Picks a node in round-robin order. All callers share one counter.
    fn pick_round_robin(&self, nodes: Vec<NodeId>) -> Option<NodeId> {
        let turn = self.round_robin_index.fetch_add(1, Ordering::Relaxed);
        nodes.get(turn % nodes.len().max(1)).copied()
    }

    /// Sets the leader hint of a group without a readable local replica. `None` clears the hint.
    pub fn set_leader_hint(&self, group: GroupId, leader: Option<NodeId>) {
        if let Some(hint) = self.leader_hints.get(&group) {
            hint.store(leader.map_or(0, |l| l.0), Ordering::Relaxed);
        }
    }

    /// Stops the cluster group's Raft instance.
    pub(crate) async fn shutdown(&self) {
        self.cluster.handle.shutdown().await;
    }
}

/// Methods for the inbox groups.
impl Groups {
    /// Returns all inbox groups of the cluster. There are none until it has the minimum serving format.
    pub fn inbox_groups(&self) -> impl Iterator<Item = InboxGroup> + use<> {
        InboxGroup::all(if self.has_serving_format() { self.topology.load().partitions } else { 0 })
    }

    /// Returns the inbox groups that currently have a replica on this node.
    #[must_use]
    pub fn hosted_inboxes(&self) -> Arc<BTreeMap<InboxGroup, Arc<HostedInboxes>>> {
        self.inboxes.load_full()
    }

    /// Returns the local replica of an inbox group, even if it cannot serve reads.
    #[must_use]
    pub fn inbox_replica(&self, group: InboxGroup) -> Option<Arc<HostedInboxes>> {
        self.inboxes.load().get(&group).cloned()
    }

    /// Like [`Self::readable_replica_of`], for an inbox group.
    #[must_use]
    pub fn readable_inbox_replica(&self, group: InboxGroup) -> Option<Arc<HostedInboxes>> {
        self.inbox_replica(group).filter(|hosted| self.can_serve_reads(hosted.handle()))
    }

    /// Registers an inbox group's replica, or unregisters it if `hosted` is `None`.
    pub(crate) fn set_inbox_replica(&self, group: InboxGroup, hosted: Option<&Arc<HostedInboxes>>) {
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
