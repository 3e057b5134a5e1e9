//! Chooses the nodes that a fault strikes. Among three nodes, each votes and holds every replica. In a larger cluster,
//! the choice must follow the placement, or the fault would miss the groups that it is meant to disturb.

use crate::admin;
use rand::RngExt;
use rand::rngs::StdRng;
use rollcall_test_cluster::cluster::READY_WITHIN;
use rollcall_test_cluster::{Cluster, deadline};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ops::Range;

/// Replicas of each group, and the size of the default cluster.
pub const REPLICAS: usize = 3;
/// Few enough that the clients of a cell meet every group. Each of nine nodes then has one replica.
pub(crate) const PARTITIONS: u16 = 3;

/// The role of the node that a fault strikes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    /// The leader of the cluster group.
    Leader,
    /// Another voter of the cluster group; if possible, the preferred leader of a partition.
    Follower,
    /// The node that leads most inbox groups.
    InboxLeader,
    /// A node that shares a group with it.
    InboxFollower,
    /// The preferred leader of any partition.
    PartitionLeader,
    /// The first node, whatever its role.
    FirstNode,
}

/// The roles of the nodes, by their index in the cluster.
pub(crate) struct Placement {
    nodes: usize,
    voters: BTreeSet<usize>,
    /// The replicas of each partition and its inbox group.
    replicas: Vec<Vec<usize>>,
}

impl Placement {
    pub(crate) fn read(cluster: &Cluster) -> Placement {
        let [members, partitions] = ["nodes", "partitions"].map(|name| {
            let body: Value = serde_json::from_str(&admin::call(cluster, 0, "GET", name, "")).expect("JSON");
            body[name].as_array().expect("a list").clone()
        });

        let index_of = |id: &Value| {
            let member = members.iter().find(|member| member["id"] == *id).expect("a member");
            cluster.nodes.iter().position(|node| member["name"] == node.name).expect("a node of the cell")
        };

        let replicas = partitions.iter().map(|partition| partition["replicas"].as_array().expect("a list"));
        Placement {
            nodes: cluster.nodes.len(),
            voters: members.iter().filter(|one| one["votes"] == true).map(|one| index_of(&one["id"])).collect(),
            replicas: replicas.map(|ids| ids.iter().map(index_of).collect()).collect(),
        }
    }

    pub(crate) fn choose(&self, target: Target, cluster: &Cluster, random: &mut StdRng) -> usize {
        let candidates: Vec<usize> = match target {
            Target::Leader => return cluster.leader(),
            Target::FirstNode => return 0,
            Target::InboxLeader => return self.inbox_leader(cluster),
            Target::Follower => self.followers(cluster.leader()),
            Target::InboxFollower => self.neighbours(self.inbox_leader(cluster))[..REPLICAS - 1].to_vec(),
            Target::PartitionLeader => self.preferred_leaders(),
        };

        candidates[random.random_range(0..candidates.len())]
    }

    fn followers(&self, leader: usize) -> Vec<usize> {
        let followers = self.voters.iter().copied().filter(|node| *node != leader);
        let preferred = self.preferred_leaders();
        let (leading, others): (Vec<usize>, Vec<usize>) = followers.partition(|node| preferred.contains(node));
        if leading.is_empty() { others } else { leading }
    }

    /// Returns all other nodes, beginning with those that share a partition with this one, and among them the voters.
    pub(crate) fn neighbours(&self, node: usize) -> Vec<usize> {
        let mut others: Vec<usize> = (1..self.nodes).map(|step| (node + step) % self.nodes).collect();
        others.sort_by_key(|other| {
            let shares = self.replicas.iter().any(|replicas| replicas.contains(&node) && replicas.contains(other));
            (!shares, !self.voters.contains(other))
        });
        others
    }

    /// Returns the fewest followers whose failure, with that of the voter `dead`, costs the cluster group its quorum.
    pub(crate) fn quorum_breakers(&self, dead: usize, leader: usize) -> Vec<usize> {
        let followers = self.neighbours(dead).into_iter().filter(|node| *node != leader && self.voters.contains(node));
        followers.take(self.voters.len() / 2).collect()
    }

    /// Returns true if every group keeps a majority without these nodes.
    pub(crate) fn survives_loss_of(&self, lost: &Range<usize>) -> bool {
        let voters: Vec<usize> = self.voters.iter().copied().collect();
        let mut groups = self.replicas.iter().chain([&voters]);
        groups.all(|group| 2 * group.iter().filter(|node| lost.contains(node)).count() < group.len())
    }

    /// Returns the nodes with most clients: the target, its closest neighbour, and the least related node.
    pub(crate) fn homes(&self, target: usize) -> [usize; REPLICAS] {
        let others = self.neighbours(target);
        let mut homes = [target, others[0], others[others.len() - 1]];
        homes.sort_unstable();
        homes
    }

    /// Groups on the same nodes share the preferred leader of the first such partition.
    fn preferred_leaders(&self) -> Vec<usize> {
        let mut seen = BTreeSet::new();
        let first = self.replicas.iter().filter(|replicas| seen.insert(BTreeSet::from_iter(replicas.iter().copied())));
        first.map(|replicas| replicas[0]).collect()
    }

    /// Considers only preferred leaders, because any other node soon transfers its leadership.
    fn inbox_leader(&self, cluster: &Cluster) -> usize {
        deadline::until("a node leads an inbox group", READY_WITHIN, || {
            let preferred = self.preferred_leaders().into_iter();
            let counts = preferred.map(|node| (admin::inbox_groups_led_by(cluster, node), node));
            counts.filter(|(count, _)| *count > 0).max().map(|(_, node)| node).ok_or_else(|| "none does".to_owned())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_on_the_same_nodes_have_one_preferred_leader() {
        let replicas = vec![vec![0, 1, 2], vec![1, 2, 0], vec![3, 1, 2]];
        assert_eq!(Placement { nodes: 4, voters: (0..3).collect(), replicas }.preferred_leaders(), [0, 3]);
    }

    #[test]
    fn faults_on_nine_nodes_strike_voters_and_replicas_of_one_partition() {
        let replicas = vec![vec![0, 1, 2], vec![3, 4, 5], vec![6, 7, 8]];
        let placement = Placement { nodes: 9, voters: (0..5).collect(), replicas };
        assert_eq!(placement.followers(0), [3]);
        assert_eq!(placement.neighbours(5)[..2], [3, 4]);
        assert_eq!(placement.quorum_breakers(3, 0), [4, 1]);
        assert_eq!(placement.homes(3), [3, 4, 8]);
    }
}
