//! Creates the inbox groups, and tracks which groups have confirmed their placement.

use crate::{ClusterOutcome, ClusterState, InboxGroups};
use rollcall_types::{GroupId, InboxGroup, NodeId, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

impl ClusterState {
    pub(crate) fn create_inbox_groups(&mut self, asked: &BTreeSet<NodeId>) -> ClusterOutcome {
        if self.inbox_groups.is_some() || !self.members.keys().all(|node| asked.contains(node)) {
            return ClusterOutcome::Unchanged;
        }
        let groups = InboxGroup::all(self.facts.as_ref().map_or(0, |facts| facts.partitions));
        let first_voters =
            groups.map(|group| (group, self.replicas_of(group.placement_partition()).to_vec())).collect();
        self.inbox_groups = Some(InboxGroups { first_voters, arrived: BTreeMap::new() });
        ClusterOutcome::Done
    }

    /// Records that a group has these voters. A report that differs from the current placement is stale and is ignored.
    pub(crate) fn confirm_placement(&mut self, group: GroupId, replicas: &[NodeId]) -> ClusterOutcome {
        let Some(partition) = group.placement_partition().filter(|_| self.awaits_confirmation(group)) else {
            return ClusterOutcome::Unchanged;
        };
        if BTreeSet::from_iter(replicas) != BTreeSet::from_iter(self.replicas_of(partition)) {
            return ClusterOutcome::Unchanged;
        }
        if let Some(inboxes) = self.inbox_groups.as_mut().filter(|_| partition.0 < InboxGroup::COUNT_MAX) {
            inboxes.first_voters.retain(|begun, _| GroupId::inbox_group(*begun) != group);
            if self.moving.contains_key(&partition) && inboxes.arrived.remove(&partition).is_none() {
                inboxes.arrived.insert(partition, group);
                return ClusterOutcome::Done;
            }
        }
        self.moving.remove(&partition);
        ClusterOutcome::Done
    }

    #[must_use]
    pub fn inbox_groups(&self) -> Option<&InboxGroups> {
        self.inbox_groups.as_ref()
    }

    /// Attaches the inbox group state that was loaded from a snapshot.
    #[must_use]
    pub fn with_inbox_groups(self, inbox_groups: Option<InboxGroups>) -> Self {
        ClusterState { inbox_groups, ..self }
    }

    /// Returns the voters that may initialize an inbox group's log, preferred leader first. The result is empty once
    /// the group has confirmed its placement; a replica without a log then receives it from the leader.
    #[must_use]
    pub fn initial_voters(&self, group: InboxGroup) -> &[NodeId] {
        self.inbox_groups.as_ref().and_then(|inboxes| inboxes.first_voters.get(&group)).map_or(&[], Vec::as_slice)
    }

    /// Returns the replicas of a partition's group or an inbox group, in order of leader preference. Inbox groups on
    /// the same nodes use the same order, so that one leader can batch their entries into shared packets and disk
    /// syncs.
    #[must_use]
    pub fn preferred_leaders(&self, group: GroupId) -> &[NodeId] {
        let own = group.placement_partition().map_or(&[][..], |partition| self.replicas_of(partition));
        let is_alike = |other: &&Vec<NodeId>| other.len() == own.len() && other.iter().all(|node| own.contains(node));
        group.as_inbox_group().and_then(|_| self.placement().values().find(is_alike)).map_or(own, Vec::as_slice)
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

    fn placement_partition(&self, group: GroupId) -> Option<PartitionId> {
        if self.inbox_groups.is_some() { group.placement_partition() } else { group.as_partition() }
    }
}
