//! What the cluster group knows of inbox groups: that they are founded, who may begin their logs, and how far their moves are.
//!
//! An inbox group has no placement of its own. It follows that of its partition, whose move ends when both have arrived.

use crate::{ClusterOutcome, ClusterState};
use rollcall_types::{GroupId, InboxGroup, NodeId, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The inbox groups of a cluster that has founded them. Stored, since format version 6.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct InboxGroups {
    /// Of the groups that have not confirmed a placement yet.
    first_voters: BTreeMap<InboxGroup, Vec<NodeId>>,
    /// Of moving partitions: the one of the two groups that has reached the placement.
    pub(crate) arrived: BTreeMap<PartitionId, GroupId>,
}

impl ClusterState {
    pub(crate) fn found_inboxes(&mut self, asked: &BTreeSet<NodeId>) -> ClusterOutcome {
        if self.inbox_groups.is_some() || !self.members.keys().all(|node| asked.contains(node)) {
            return ClusterOutcome::Unchanged;
        }
        let groups = InboxGroup::all(self.facts.as_ref().map_or(0, |facts| facts.partitions));
        let first_voters = groups.map(|group| (group, self.replicas_of(group.placed_with()).to_vec())).collect();
        self.inbox_groups = Some(InboxGroups { first_voters, arrived: BTreeMap::new() });
        ClusterOutcome::Done
    }

    /// A group says which replicas it has. Believed only of the present placement: a report of an earlier one is late.
    pub(crate) fn confirm(&mut self, group: GroupId, replicas: &[NodeId]) -> ClusterOutcome {
        let Some(partition) = group.placed_with().filter(|_| self.awaits_confirmation(group)) else {
            return ClusterOutcome::Unchanged;
        };
        if BTreeSet::from_iter(replicas) != BTreeSet::from_iter(self.replicas_of(partition)) {
            return ClusterOutcome::Unchanged;
        }
        if let Some(inboxes) = self.inbox_groups.as_mut().filter(|_| partition.0 < InboxGroup::COUNT_MAX) {
            inboxes.first_voters.retain(|begun, _| GroupId::inboxes(*begun) != group);
            if self.moving.contains_key(&partition) && inboxes.arrived.remove(&partition).is_none() {
                inboxes.arrived.insert(partition, group);
                return ClusterOutcome::Done;
            }
        }
        self.moving.remove(&partition);
        ClusterOutcome::Done
    }

    /// The inbox groups; `None` until they are founded.
    #[must_use]
    pub fn inbox_groups(&self) -> Option<&InboxGroups> {
        self.inbox_groups.as_ref()
    }

    /// The state with these beside it, as it was stored.
    #[must_use]
    pub fn with_inbox_groups(self, inbox_groups: Option<InboxGroups>) -> Self {
        ClusterState { inbox_groups, ..self }
    }

    /// Who may begin the log of an inbox group, with exactly these voters, the preferred leader first. Nobody, once the group has
    /// confirmed that it has a log: whoever lacks it then gets it from the leader.
    #[must_use]
    pub fn first_voters(&self, group: InboxGroup) -> &[NodeId] {
        self.inbox_groups.as_ref().and_then(|inboxes| inboxes.first_voters.get(&group)).map_or(&[], Vec::as_slice)
    }

    /// The replicas of a partition's group or inbox group, in the order in which they are to lead it. Inbox groups on the same
    /// nodes have the same order: the entries of one leader share packets and syncs.
    #[must_use]
    pub fn preferred_leaders(&self, group: GroupId) -> &[NodeId] {
        let own = group.placed_with().map_or(&[][..], |partition| self.replicas_of(partition));
        let is_alike = |other: &&Vec<NodeId>| other.len() == own.len() && other.iter().all(|node| own.contains(node));
        group.as_inboxes().and_then(|_| self.placement().values().find(is_alike)).map_or(own, Vec::as_slice)
    }

    /// Whether the group's leader has yet to confirm that its voters are those of the placement.
    #[must_use]
    pub fn awaits_confirmation(&self, group: GroupId) -> bool {
        self.former_replicas(group).is_some() || group.as_inboxes().is_some_and(|g| !self.first_voters(g).is_empty())
    }

    /// The former replicas that may still vote in a group; `None` unless it is on its way to its placement.
    #[must_use]
    pub fn former_replicas(&self, group: GroupId) -> Option<&BTreeSet<NodeId>> {
        let partition = self.partition_placing(group)?;
        let arrived = self.inbox_groups.as_ref().and_then(|inboxes| inboxes.arrived.get(&partition));
        self.moving.get(&partition).filter(|_| arrived != Some(&group))
    }

    /// Whether the node has to run a replica of this partition's group or inbox group.
    #[must_use]
    pub fn hosts(&self, group: GroupId, node: NodeId) -> bool {
        self.partition_placing(group).is_some_and(|partition| self.replicas_of(partition).contains(&node))
            || self.former_replicas(group).is_some_and(|former| former.contains(&node))
    }

    fn partition_placing(&self, group: GroupId) -> Option<PartitionId> {
        if self.inbox_groups.is_some() { group.placed_with() } else { group.as_partition() }
    }
}
