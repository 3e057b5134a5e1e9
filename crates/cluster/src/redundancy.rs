//! What a new member waits for before it reports ready, so that an operator who waits for it can safely replace the next node.
//!
//! It waits only for moves that restore replicas. A move that balances the load keeps the former voter until it is complete.

use crate::ClusterState;
use rollcall_types::{NodeId, NodeName, PartitionId};
use std::collections::BTreeSet;

/// Voters with which the cluster group survives the loss of one.
const REDUNDANT_VOTERS: usize = 3;

/// Why the loss of another node could cost a group its majority.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MissingRedundancy {
    /// The local cluster state is older than this node's join.
    #[error("this node has not received the cluster state yet")]
    StateBehind,
    /// A replaced or removed member still counts in some group.
    #[error("the replicas of the former member {name} (node {node}) are still being replaced")]
    FormerMember {
        /// Its id.
        node: NodeId,
        /// Its name.
        name: NodeName,
    },
    /// The partition or its inbox group has too few replicas, and this node is to hold one.
    #[error("partition {0} has too few replicas until it is copied to this node")]
    Replica(PartitionId),
    /// The cluster group has too few voters, or counts one that is gone.
    #[error("the cluster group does not have its voters yet")]
    ClusterVoters,
}

impl ClusterState {
    /// What the new member `me` still waits for. `cluster_voters` are those of the cluster group, one set for each half of a joint
    /// configuration.
    #[must_use]
    pub fn missing_redundancy(&self, me: NodeId, cluster_voters: &[BTreeSet<NodeId>]) -> Option<MissingRedundancy> {
        let Some(facts) = self.facts().filter(|_| self.members.contains_key(&me)) else {
            return Some(MissingRedundancy::StateBehind);
        };
        if let Some((node, member)) = self.members.iter().find(|(_, member)| member.leaving) {
            return Some(MissingRedundancy::FormerMember { node: *node, name: member.name.clone() });
        }
        let lacks_replica = |(partition, replicas): &(&PartitionId, &Vec<NodeId>)| match replicas.contains(&me) {
            // A move without a former replica fills a gap.
            true => self.moving.get(partition).is_some_and(BTreeSet::is_empty),
            false => replicas.len() < usize::from(facts.replicas),
        };
        if let Some((partition, _)) = self.placement.iter().find(lacks_replica) {
            return Some(MissingRedundancy::Replica(*partition));
        }
        let is_complete = |voters: &BTreeSet<NodeId>| {
            voters.iter().all(|node| self.members.contains_key(node))
                && (voters.contains(&me) || voters.len() >= REDUNDANT_VOTERS)
        };
        (!matches!(cluster_voters, [voters] if is_complete(voters))).then_some(MissingRedundancy::ClusterVoters)
    }
}
