//! The conditions that a new member waits for before it reports ready. Once it is ready, an operator can safely replace
//! the next node.
//!
//! The member waits only for moves that restore missing replicas. A load-balancing move is safe, because it keeps the
//! former voter until it completes.

use crate::ClusterState;
use rollcall_types::{NodeId, NodeName, PartitionId};
use std::collections::BTreeSet;

/// The number of voters that the cluster group needs to survive the loss of one.
const REDUNDANT_VOTERS: usize = 3;

/// The reason why losing another node could cost a group its quorum.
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
