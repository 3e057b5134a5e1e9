//! Moves each group toward its target membership. A new member joins as a learner, catches up and becomes a voter
//! before any old member is removed. Each leader reconciles its own groups periodically. Every step is idempotent, so a
//! new leader simply continues.
//!
//! The cluster group's leader also proposes the next replica move, which the planner chooses, and the removal of
//! members that have left.

use parking_lot::Mutex;
use rollcall_cluster::{
    ClusterChange, ClusterOutcome, ClusterState, health::SUCCESSOR_LAG_MAX, rebalance::Layout, voters,
};
use rollcall_raft::{GroupHandle, ReadPointQuery, ReadPointResult, Replication};
use rollcall_types::{GroupId, NodeId, PartitionId};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio_util::sync::CancellationToken;

/// How often the groups are reconciled while the cluster state does not change.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of one membership change, after which it is retried.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of partitions that are moved concurrently.
const MOVE_CONCURRENCY: usize = 2;
/// Maximum lag, in entries, at which a learner may become a voter. Such a learner has the snapshot and receives new
/// entries as they arrive.
const LEARNER_LAG_MAX: u64 = 1_000;
/// Maximum learner lag in an inbox group, whose entries are large.
const INBOX_LEARNER_LAG_MAX: u64 = 64;

/// Reconciles the membership and leadership of the groups that this node leads.
pub(crate) struct PlacementReconciler {
    replication: Arc<Replication>,
    last_member_count: AtomicUsize,
    /// From the latest survey. The cluster group's leader cannot see the lag in groups that it does not lead.
    out_of_sync: Mutex<BTreeSet<(PartitionId, NodeId)>>,
}

impl PlacementReconciler {
    pub(crate) fn new(replication: Arc<Replication>) -> Self {
        PlacementReconciler { replication, last_member_count: AtomicUsize::new(0), out_of_sync: Mutex::default() }
    }

    pub(crate) fn set_out_of_sync(&self, replicas: BTreeSet<(PartitionId, NodeId)>) {
        *self.out_of_sync.lock() = replicas;
    }

    /// Runs until stopped. Inbox groups are reconciled in a separate loop, so that they never delay a partition.
    pub(crate) async fn run(&self, stop: &CancellationToken) {
        tokio::join!(self.repeat(|| self.step(), stop), self.repeat(|| self.inbox_step(), stop));
    }

    async fn repeat<F: Future<Output = ()>>(&self, step: impl Fn() -> F, stop: &CancellationToken) {
        let mut changed = self.replication.groups().cluster().replica().watch();
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = step() => {}
            }

            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                _ = changed.changed() => {}
                () = tokio::time::sleep(RECONCILE_INTERVAL) => {}
            }
        }
    }

    async fn step(&self) {
        let groups = self.replication.groups();
        for hosted in groups.hosted_partitions().values() {
            self.reconcile_placed_group(hosted.handle()).await;
        }

        if groups.cluster().handle().is_leader() {
            self.reconcile_cluster_group().await;
            self.propose_next_change().await;
        }
    }

    async fn inbox_step(&self) {
        for hosted in self.replication.groups().hosted_inboxes().values() {
            self.reconcile_placed_group(hosted.handle()).await;
        }
    }

    /// Reconciles a partition or an inbox group, if this node leads it.
    async fn reconcile_placed_group(&self, handle: &GroupHandle) {
        let Some(partition) = handle.id().placement_partition().filter(|_| handle.is_leader()) else { return };
        let (replicas, unconfirmed, preferred) = {
            let applied = self.replication.groups().cluster().replica().read();
            let replicas = applied.state.replicas_of(partition).to_vec();
            let preferred = preferred_leader(&applied.state, applied.state.preferred_leaders(handle.id()));
            (replicas, applied.state.awaits_confirmation(handle.id()), preferred)
        };
        let Some(preferred) = preferred else { return };

        let target: BTreeSet<NodeId> = replicas.into_iter().collect();
        if !self.reconcile_voters(handle, &target, false).await {
            return;
        }

        let extra: BTreeSet<NodeId> = handle.members().difference(&target).copied().collect();
        if !extra.is_empty() {
            return await_change(handle, "remove learners", handle.remove_learners(&extra)).await;
        }

        if unconfirmed && handle.configuration_is_committed() && self.confirm_leadership(handle).await {
            let replicas = target.into_iter().collect();
            let change = match handle.id().as_inbox_group() {
                Some(group) => ClusterChange::ConfirmInboxes { group, replicas },
                None => ClusterChange::ConfirmPlacement { partition, replicas },
            };

            if let Err(error) = self.replication.cluster().propose_change(&change, CHANGE_TIMEOUT).await {
                tracing::info!(group = %handle.id(), %error, "the group has reached its target placement, but the confirmation is not committed yet");
            }
        }

        let successor = self.substitute_with_egress(handle, preferred).unwrap_or(preferred);
        if self.may_return_leadership(handle, successor) {
            self.try_transfer_leadership(handle, successor).await;
        }
    }

    /// Returns another successor for a drained leader, if the preferred one cannot reach the targets of the sinks.
    fn substitute_with_egress(&self, handle: &GroupHandle, preferred: NodeId) -> Option<NodeId> {
        let groups = self.replication.groups();
        let is_drained = |node: NodeId| groups.cluster().replica().read().state.is_draining(node);

        let without_egress = groups.egress_probation(handle).unreachable();
        if !without_egress.contains_key(&preferred) || !is_drained(groups.me()) {
            return None;
        }

        let mut voters = handle.voter_sets().into_iter().flatten();
        voters.find(|node| !without_egress.contains_key(node) && !is_drained(*node) && groups.is_serving(*node))
    }

    fn may_return_leadership(&self, handle: &GroupHandle, preferred: NodeId) -> bool {
        let groups = self.replication.groups();

        // A stopping node has just transferred its leadership away.
        if preferred == groups.me() || !groups.is_serving(preferred) {
            return false;
        }

        // A drained node is about to stop, so it cannot wait for the end of a probation.
        let is_drained = groups.cluster().replica().read().state.is_draining(groups.me());
        is_drained || !groups.is_on_probation(handle, preferred)
    }

    /// Confirms this node's leadership with a quorum. A deposed leader must not report a partition move as complete
    /// based on its outdated voter set, because the former replicas are then erased.
    async fn confirm_leadership(&self, handle: &GroupHandle) -> bool {
        let ask = ReadPointQuery { group: handle.id(), saved_term: None };
        let answers =
            self.replication.read_points().resolve(self.replication.groups().me(), &[ask], RECONCILE_INTERVAL).await;
        matches!(answers.first(), Some(ReadPointResult::Point { .. }))
    }

    /// Requests a leadership transfer if `to` is a reachable voter that has caught up. Returns true if the transfer was
    /// requested.
    async fn try_transfer_leadership(&self, handle: &GroupHandle, to: NodeId) -> bool {
        let groups = self.replication.groups();
        let votes = handle.voter_sets().iter().all(|set| set.contains(&to));
        let lag_max = if handle.id() == GroupId::CLUSTER { 0 } else { SUCCESSOR_LAG_MAX };
        to != groups.me() && votes && groups.mesh().is_reachable(to) && handle.transfer_leadership(to, lag_max).await
    }

    /// Makes the next membership change toward the target voters. Returns true if the group already has exactly these
    /// voters.
    async fn reconcile_voters(
        &self,
        handle: &GroupHandle,
        target: &BTreeSet<NodeId>,
        former_stay_learners: bool,
    ) -> bool {
        let groups = self.replication.groups();
        let present = handle.voter_sets();
        if let [voters] = &present[..]
            && voters == target
        {
            return true;
        }

        let members = handle.members();
        for node in target.difference(&members) {
            await_change(handle, "add a learner", handle.add_learner(*node)).await;
        }

        let votes = |node: &NodeId| present.iter().flatten().any(|voter| voter == node);
        let lag_max = if handle.id().as_inbox_group().is_some() { INBOX_LEARNER_LAG_MAX } else { LEARNER_LAG_MAX };
        let me = groups.me();
        let is_reached = |node: &NodeId| *node == me || groups.mesh().is_reachable(*node);

        // Also check reachability, because in an idle group the lag of a dead learner stays small.
        let is_caught_up =
            |node: &NodeId| *node == me || (is_reached(node) && handle.lag_of(*node).is_some_and(|lag| lag <= lag_max));

        // A present voter may lag, but the group would stall if its new majority depended on that voter.
        let has_majority = target.iter().filter(|node| is_caught_up(node)).count() * 2 > target.len();
        if !has_majority || !target.iter().all(|node| votes(node) || is_caught_up(node)) {
            // Always complete a joint consensus change that is in progress, but do not start one while the new voters
            // lack the data.
            if let [_, pending] = &present[..] {
                await_change(handle, "change the voters", handle.set_voters(pending, true)).await;
            }
            return false;
        }

        if !target.contains(&me) {
            for node in target.iter().filter(|node| votes(node)) {
                if self.try_transfer_leadership(handle, *node).await {
                    return false;
                }
            }
        }

        await_change(handle, "change the voters", handle.set_voters(target, former_stay_learners)).await;
        false
    }

    /// Reconciles the cluster group, in which a few members are voters and all others are learners.
    async fn reconcile_cluster_group(&self) {
        let groups = self.replication.groups();
        let handle = groups.cluster().handle();
        let (all, staying) = {
            let applied = groups.cluster().replica().read();
            if applied.state.settings().is_none() {
                return;
            }

            let members = applied.state.members();
            let staying = members.iter().filter(|(_, member)| !member.leaving).map(|(node, _)| *node);
            (members.keys().copied().collect::<BTreeSet<NodeId>>(), staying.collect::<Vec<NodeId>>())
        };

        self.warn_if_even_size(staying.len());
        let members = handle.members();
        for node in staying.iter().filter(|node| !members.contains(node)) {
            await_change(handle, "add a learner", handle.add_learner(*node)).await;
        }

        let mut present: Vec<NodeId> = handle.voter_sets().into_iter().flatten().collect();

        // If a voter must go, keep this leader and then the reachable nodes.
        present.sort_by_key(|node| (*node != groups.me(), !groups.mesh().is_reachable(*node), *node));

        let mut nodes = Layout::from_state(&groups.cluster().replica().read().state).nodes;
        for (id, node) in &mut nodes {
            node.may_receive &= *id == groups.me() || groups.mesh().is_reachable(*id);
        }

        let voters = voters::spread_over_zones(&nodes, &present);
        if voters.is_empty() || !self.reconcile_voters(handle, &voters, true).await {
            return;
        }

        let successors: Vec<NodeId> = {
            let applied = groups.cluster().replica().read();
            let is_drained = applied.state.is_draining(groups.me());
            voters.iter().copied().filter(|node| is_drained && !applied.state.is_draining(*node)).collect()
        };

        for node in successors {
            if self.try_transfer_leadership(handle, node).await {
                return;
            }
        }

        // A removed member keeps receiving the log until it has the entry that removes it, so that it exits by itself.
        let knows = |node: &NodeId| !groups.mesh().is_reachable(*node) || handle.lag_of(*node) == Some(0);
        let gone: BTreeSet<NodeId> = members.difference(&all).copied().filter(knows).collect();
        if !gone.is_empty() {
            await_change(handle, "remove members", handle.remove_learners(&gone)).await;
        }
    }

    fn warn_if_even_size(&self, members: usize) {
        if self.last_member_count.swap(members, Ordering::Relaxed) != members && members.is_multiple_of(2) {
            tracing::warn!(
                members,
                "an even number of nodes tolerates no more failures than a cluster with one node fewer; add \
                 or remove a node"
            );
        }
    }

    /// Proposes the next replica move, or the removal of a member that has left.
    async fn propose_next_change(&self) {
        let groups = self.replication.groups();
        let handle = groups.cluster().handle();
        let Some(term) = handle.leading_term() else { return };

        let voters: BTreeSet<NodeId> = handle.voter_sets().into_iter().flatten().collect();
        let change = {
            let applied = groups.cluster().replica().read();
            let others = applied.state.members().keys().copied().filter(|node| *node != groups.me());
            let unreachable = others.filter(|node| !groups.mesh().is_reachable(*node)).collect();
            next_change(&applied.state, &voters, unreachable, self.out_of_sync.lock().clone())
        };
        let Some(change) = change else { return };

        match self.replication.cluster().propose_in_term(change.clone(), term, CHANGE_TIMEOUT).await {
            Ok(ClusterOutcome::Refused(refusal)) => {
                tracing::info!(%change, %refusal, "the planned change was rejected because the cluster state has changed")
            }
            Ok(_) => tracing::info!(%change, "committed a planned change"),
            Err(error) => tracing::info!(%change, %error, "the planned change is not committed yet"),
        }
    }
}

/// Returns the preferred leader: the first replica that is not drained, or the first replica if all are drained.
fn preferred_leader(state: &ClusterState, replicas: &[NodeId]) -> Option<NodeId> {
    let serves = replicas.iter().find(|node| !state.is_draining(**node));
    serves.or(replicas.first()).copied()
}

/// Returns the next change for the cluster group's leader to propose. Removing a member that has left takes priority
/// over moving a replica.
fn next_change(
    state: &ClusterState,
    voters: &BTreeSet<NodeId>,
    unreachable: BTreeSet<NodeId>,
    out_of_sync: BTreeSet<(PartitionId, NodeId)>,
) -> Option<ClusterChange> {
    let holds = |node: NodeId| state.placement().keys().any(|partition| state.must_keep_replica(*partition, node));
    let left = state.members().iter().find(|(node, member)| {
        member.leaving && member.live_incarnation().is_none() && !voters.contains(node) && !holds(**node)
    });
    if let Some((node, _)) = left {
        return Some(ClusterChange::RemoveMember { node: *node });
    }

    let layout = Layout { unreachable, out_of_sync, ..Layout::from_state(state) };
    let (partition, replicas) = layout.next_move_with_limit(MOVE_CONCURRENCY)?;
    Some(ClusterChange::SetPlacement { partition, replicas })
}

/// Waits for a change with a timeout, and logs a failure.
async fn await_change(handle: &GroupHandle, what: &str, change: impl Future<Output = Result<(), String>>) {
    match tokio::time::timeout(CHANGE_TIMEOUT, change).await {
        Ok(Ok(())) => tracing::info!(group = %handle.id(), what, "the group's members changed"),
        Ok(Err(error)) => tracing::info!(group = %handle.id(), what, %error, "membership change failed; retrying"),
        Err(_) => {
            tracing::info!(group = %handle.id(), what, "membership change timed out waiting for a quorum; retrying")
        }
    }
}
