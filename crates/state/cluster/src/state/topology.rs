//! Answers queries about members, leases and the placement of replicas.

use crate::{
    ClusterState, FormedCluster, InboxGroups, KnownMember, Liveness, Member, ProcessIdentity, Silence, planner,
};
use rollcall_types::{GroupId, InboxGroup, Incarnation, LogIndex, NodeId, NodeName, Owner, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

/// The number of voters that the cluster group needs to survive the loss of one.
const REDUNDANT_VOTERS: usize = 3;

/// The reason why losing another node could cost a group its quorum. A new member reports ready only when there is
/// none, so that an operator can then replace the next node. A load-balancing move is no reason, because it keeps the
/// former voter until it completes.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MissingRedundancy {
    /// The local cluster state is older than this node's join.
    #[error("this node has not received the cluster state yet")]
    StateBehind,
    /// A replaced or leaving member still belongs to some group.
    #[error("the replicas of the former member {name} (node {node}) are still being replaced")]
    FormerMember { node: NodeId, name: NodeName },
    /// The partition or its inbox group has too few replicas, and this node must hold one.
    #[error("partition {0} has too few replicas until it is copied to this node")]
    UnderReplicated(PartitionId),
    /// The cluster group has too few voters, has a voter that is no longer a member, or is changing its voters.
    #[error("the cluster group does not have all of its voters yet")]
    ClusterVoters,
}

impl ClusterState {
    /// Returns the cluster description that a member sends to new nodes in its `Hello`, or `None` before bootstrap.
    #[must_use]
    pub fn formed_cluster(&self) -> Option<FormedCluster> {
        let facts = self.facts.as_ref()?;
        let known = |(id, m): (&NodeId, &Member)| KnownMember { id: *id, name: m.name.clone(), directory: m.directory };
        Some(FormedCluster {
            cluster_id: facts.cluster_id.clone(),
            cluster_name: facts.name.clone(),
            members: self.members.iter().filter(|(_, member)| !member.leaving).map(known).collect(),
        })
    }

    #[must_use]
    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.members
    }

    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.get(&node)
    }

    /// Returns the member with this name. It prefers the current member to a replaced one that is still leaving.
    #[must_use]
    pub fn member_named(&self, name: &str) -> Option<(NodeId, &Member)> {
        let named = self.members.iter().filter(|(_, member)| member.name.0 == name);
        named.min_by_key(|(_, member)| member.leaving).map(|(id, member)| (*id, member))
    }

    /// Returns true if the node was removed from the cluster.
    #[must_use]
    pub fn has_departed(&self, node: NodeId) -> bool {
        self.departed.contains_key(&node)
    }

    /// Returns the node's last assigned incarnation, or zero if there is none. Its next registration must pass this as
    /// `after`.
    #[must_use]
    pub fn last_incarnation(&self, node: NodeId) -> Incarnation {
        self.members.get(&node).map_or(Incarnation(0), |member| member.incarnation)
    }

    /// Returns true if this incarnation is registered and not retired.
    #[must_use]
    pub fn is_alive(&self, owner: Owner) -> bool {
        self.members.get(&owner.node).and_then(Member::live_incarnation) == Some(owner.incarnation)
    }

    /// Returns the incarnations that are registered and not retired. [`crate::LeaseTable::tick`] monitors them.
    pub fn alive_incarnations(&self) -> impl Iterator<Item = (NodeId, Incarnation)> + '_ {
        self.members
            .iter()
            .filter_map(|(node, member)| member.live_incarnation().map(|incarnation| (*node, incarnation)))
    }

    /// Returns the highest retired incarnation of each node, including removed nodes. Every partition must fence them.
    pub fn fences(&self) -> impl Iterator<Item = (NodeId, Incarnation)> + '_ {
        let members = self.members.iter().map(|(node, member)| (*node, member.retired));
        let departed = self.departed.iter().map(|(node, retired)| (*node, *retired));
        members.chain(departed).filter(|(_, retired)| *retired > Incarnation(0))
    }

    #[must_use]
    pub fn is_draining(&self, node: NodeId) -> bool {
        self.access.draining.contains(&node)
    }

    #[must_use]
    pub fn liveness(&self) -> &Liveness {
        &self.liveness
    }

    /// Returns the lease duration that a node now receives with a heartbeat acknowledgement, or 0 before the cluster is
    /// bootstrapped.
    #[must_use]
    pub fn granted_lease_ms(&self) -> u32 {
        let founded = self.facts.as_ref().map_or(0, |facts| facts.lease_ms);
        self.liveness.lease.map_or(founded, |lease| lease.granted_ms)
    }

    /// Returns the longest lease that a node may still hold. The leader uses it to detect failures.
    #[must_use]
    pub fn longest_lease_ms(&self) -> u32 {
        self.liveness.lease.map_or(self.granted_lease_ms(), |lease| lease.longest_ms)
    }

    /// Returns the log index of the last lease change, as long as some node may still hold a longer lease.
    #[must_use]
    pub fn pending_lease_change(&self) -> Option<LogIndex> {
        self.liveness.lease.filter(|lease| lease.longest_ms > lease.granted_ms).map(|lease| lease.changed_at)
    }

    /// Returns the log's record of the incarnation's periods without heartbeats.
    #[must_use]
    pub fn silence_of(&self, owner: Owner) -> Silence {
        let known = self.liveness.silences.get(&owner.node);
        known.filter(|(incarnation, _)| *incarnation == owner.incarnation).map(|(_, s)| *s).unwrap_or_default()
    }

    /// Returns the process of the node's last incarnation, alive or retired, if the node reported it.
    #[must_use]
    pub fn last_process(&self, node: NodeId) -> Option<ProcessIdentity> {
        self.liveness.processes.get(&node).copied()
    }

    #[must_use]
    pub fn predecessor(&self) -> Option<&str> {
        self.liveness.predecessor.as_deref()
    }

    /// Returns the process of the incarnation, if the incarnation is alive and has reported it.
    #[must_use]
    pub fn process_of(&self, owner: Owner) -> Option<ProcessIdentity> {
        self.liveness.processes.get(&owner.node).copied().filter(|_| self.is_alive(owner))
    }

    /// Returns the replicas of each partition. [`Self::preferred_leaders`] follows their order.
    #[must_use]
    pub fn placement(&self) -> &BTreeMap<PartitionId, Vec<NodeId>> {
        &self.placement
    }

    #[must_use]
    pub fn replicas_of(&self, partition: PartitionId) -> &[NodeId] {
        self.placement.get(&partition).map_or(&[], Vec::as_slice)
    }

    /// Returns the partitions whose Raft group or inbox group has not yet confirmed that its voters match the
    /// placement, each with its former replicas that may still vote.
    #[must_use]
    pub fn moving(&self) -> &BTreeMap<PartitionId, BTreeSet<NodeId>> {
        &self.moving
    }

    /// Returns true if the node must keep its replica of the partition: it is in the placement, or it may still vote in
    /// the partition's group or inbox group.
    #[must_use]
    pub fn must_keep_replica(&self, partition: PartitionId, node: NodeId) -> bool {
        self.replicas_of(partition).contains(&node)
            || self.moving.get(&partition).is_some_and(|former| former.contains(&node))
    }

    #[must_use]
    pub fn inbox_groups(&self) -> Option<&InboxGroups> {
        self.inbox_groups.as_ref()
    }

    /// Returns the voters that may initialize an inbox group's log, preferred leader first. The result is empty once
    /// the group has confirmed its placement; a replica without a log then receives it from the leader.
    #[must_use]
    pub fn initial_voters(&self, group: InboxGroup) -> &[NodeId] {
        self.inbox_groups.as_ref().and_then(|inboxes| inboxes.first_voters.get(&group)).map_or(&[], Vec::as_slice)
    }

    /// Returns the replicas of a partition's group or an inbox group, in order of leader preference.
    #[must_use]
    pub fn preferred_leaders(&self, group: GroupId) -> &[NodeId] {
        let own = group.placement_partition().map_or(&[][..], |partition| self.replicas_of(partition));
        planner::leader_order(self.placement(), own)
    }

    /// Returns true if the group's leader has not yet confirmed that its voters match the placement.
    #[must_use]
    pub fn awaits_confirmation(&self, group: GroupId) -> bool {
        self.former_replicas(group).is_some()
            || group.as_inbox_group().is_some_and(|g| !self.initial_voters(g).is_empty())
    }

    /// Returns the former replicas that may still vote in a group, or `None` if the group is not moving.
    #[must_use]
    pub fn former_replicas(&self, group: GroupId) -> Option<&BTreeSet<NodeId>> {
        let partition = self.placement_partition(group)?;
        let arrived = self.inbox_groups.as_ref().and_then(|inboxes| inboxes.arrived.get(&partition));
        self.moving.get(&partition).filter(|_| arrived != Some(&group))
    }

    /// Returns true if the node must run a replica of this partition group or inbox group.
    #[must_use]
    pub fn hosts(&self, group: GroupId, node: NodeId) -> bool {
        self.placement_partition(group).is_some_and(|partition| self.replicas_of(partition).contains(&node))
            || self.former_replicas(group).is_some_and(|former| former.contains(&node))
    }

    pub(crate) fn placement_partition(&self, group: GroupId) -> Option<PartitionId> {
        if self.inbox_groups.is_some() { group.placement_partition() } else { group.as_partition() }
    }

    /// Returns the condition that the new member `me` is still waiting for, if any. `cluster_voters` are the cluster
    /// group's voters; a joint configuration has two sets.
    #[must_use]
    pub fn missing_redundancy(&self, me: NodeId, cluster_voters: &[BTreeSet<NodeId>]) -> Option<MissingRedundancy> {
        let Some(facts) = self.settings().filter(|_| self.members.contains_key(&me)) else {
            return Some(MissingRedundancy::StateBehind);
        };
        if let Some((node, member)) = self.members.iter().find(|(_, member)| member.leaving) {
            return Some(MissingRedundancy::FormerMember { node: *node, name: member.name.clone() });
        }

        let lacks_replica = |(partition, replicas): &(&PartitionId, &Vec<NodeId>)| match replicas.contains(&me) {
            // A partition move that takes no replica away from another node is adding a missing replica.
            true => self.moving.get(partition).is_some_and(BTreeSet::is_empty),
            false => replicas.len() < usize::from(facts.replicas),
        };
        if let Some((partition, _)) = self.placement.iter().find(lacks_replica) {
            return Some(MissingRedundancy::UnderReplicated(*partition));
        }

        let is_complete = |voters: &BTreeSet<NodeId>| {
            voters.iter().all(|node| self.members.contains_key(node))
                && (voters.contains(&me) || voters.len() >= REDUNDANT_VOTERS)
        };

        (!matches!(cluster_voters, [voters] if is_complete(voters))).then_some(MissingRedundancy::ClusterVoters)
    }
}
