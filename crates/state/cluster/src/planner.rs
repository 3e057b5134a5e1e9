//! Computes the initial replica placement and the initial voters of the cluster group. A placement is stored in the
//! command that applies it, so its algorithm may change between releases.
//!
//! [`crate::rebalance`] plans later moves. The controller executes them: it adds a learner, waits until it catches up,
//! promotes it and removes the old voter.

use rollcall_types::{NodeId, PartitionId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Places each partition on `replicas` distinct nodes, or on all nodes if there are fewer. The number of replicas per
/// node differs by at most 1, and so does the number of first replicas, from which [`leader_order`] chooses the leaders.
#[must_use]
pub fn initial_placement(nodes: &[NodeId], partitions: u16, replicas: u8) -> BTreeMap<PartitionId, Vec<NodeId>> {
    let nodes: Vec<NodeId> = nodes.iter().copied().collect::<BTreeSet<_>>().into_iter().collect();
    let mut spread = PlacementLoad::new(nodes.len());
    let wanted = usize::from(replicas).min(nodes.len());
    let mut sets: Vec<Vec<usize>> = (0..partitions).map(|_| spread.next_replica_set(wanted)).collect();
    balance_leaders(&mut sets, nodes.len());
    let named = |set: Vec<usize>| set.into_iter().filter_map(|place| nodes.get(place).copied()).collect();
    (0..partitions).map(PartitionId).zip(sets.into_iter().map(named)).collect()
}

/// Sorts a group's replicas by leader preference. All groups on the same nodes use the order of the first partition
/// among them, so that one leader can batch their entries into shared packets and disk syncs.
#[must_use]
pub fn leader_order<'a>(placement: &'a BTreeMap<PartitionId, Vec<NodeId>>, replicas: &'a [NodeId]) -> &'a [NodeId] {
    let has_same_nodes =
        |other: &&Vec<NodeId>| other.len() == replicas.len() && other.iter().all(|node| replicas.contains(node));
    placement.values().find(has_same_nodes).map_or(replicas, Vec::as_slice)
}

/// Counts the replicas and leaders per node, and the partitions that each pair of nodes shares.
struct PlacementLoad {
    replica_counts: Vec<u32>,
    leader_counts: Vec<u32>,
    shared_partitions: Vec<Vec<u32>>,
}

impl PlacementLoad {
    fn new(nodes: usize) -> Self {
        PlacementLoad {
            replica_counts: vec![0; nodes],
            leader_counts: vec![0; nodes],
            shared_partitions: vec![vec![0; nodes]; nodes],
        }
    }

    /// Picks the least loaded nodes for the next partition. Ties go to the nodes that share the fewest partitions with
    /// those already picked, so that a dead node's load spreads over many nodes. The node that leads the fewest
    /// partitions comes first.
    fn next_replica_set(&mut self, wanted: usize) -> Vec<usize> {
        let mut set: Vec<usize> = Vec::with_capacity(wanted);
        while set.len() < wanted {
            let shared = |node: usize| set.iter().map(|other| self.shared_partitions[node][*other]).sum::<u32>();
            let free = (0..self.replica_counts.len()).filter(|node| !set.contains(node));
            let Some(next) =
                free.min_by_key(|node| (self.replica_counts[*node], shared(*node), self.leader_counts[*node], *node))
            else {
                break;
            };

            set.push(next);
        }

        set.sort_by_key(|node| (self.leader_counts[*node], *node));
        if let Some(leader) = set.first() {
            self.leader_counts[*leader] += 1;
        }

        for (place, node) in set.iter().enumerate() {
            self.replica_counts[*node] += 1;
            for other in set.iter().take(place) {
                self.shared_partitions[*node][*other] += 1;
                self.shared_partitions[*other][*node] += 1;
            }
        }

        set
    }
}

/// Reorders replicas until no node is first in at least two more partitions than another. Each change follows a
/// chain in which every node passes one leadership to the next node. If the replicas are balanced, such an assignment
/// always exists and this method finds it: when no chain remains, the sum of squared leader counts is minimal.
fn balance_leaders(sets: &mut [Vec<usize>], nodes: usize) {
    while let Some(chain) = find_leader_transfer_chain(sets, nodes) {
        for (partition, to) in chain {
            if let Some(place) = sets[partition].iter().position(|node| *node == to) {
                sets[partition].swap(0, place);
            }
        }
    }

    for set in sets {
        if let Some((_, followers)) = set.split_first_mut() {
            followers.sort_unstable();
        }
    }
}

/// Finds a chain of leader changes (partition, new leader) that moves one leadership from a node to a node that leads
/// at least two fewer partitions. The nodes in between keep their counts.
pub(crate) fn find_leader_transfer_chain(sets: &[Vec<usize>], nodes: usize) -> Option<Vec<(usize, usize)>> {
    let mut led = vec![0_u32; nodes];
    for leader in sets.iter().filter_map(|set| set.first()) {
        led[*leader] += 1;
    }

    let mut heavy: Vec<usize> = (0..nodes).collect();
    heavy.sort_by_key(|node| (std::cmp::Reverse(led[*node]), *node));
    for start in heavy {
        // Breadth-first search. Each visited node maps to the partition and the previous node that led to it.
        let mut reached: BTreeMap<usize, (usize, usize)> = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        while let Some(from) = queue.pop_front() {
            if led[from] + 2 <= led[start] {
                return Some(trace_chain(from, start, &reached));
            }

            for (partition, set) in sets.iter().enumerate().filter(|(_, set)| set.first() == Some(&from)) {
                for node in set.iter().skip(1) {
                    if *node != start && !reached.contains_key(node) {
                        reached.insert(*node, (partition, from));
                        queue.push_back(*node);
                    }
                }
            }
        }
    }

    None
}

fn trace_chain(end: usize, start: usize, reached: &BTreeMap<usize, (usize, usize)>) -> Vec<(usize, usize)> {
    let mut chain = Vec::new();
    let mut node = end;
    while node != start {
        let Some((partition, from)) = reached.get(&node) else { break };
        chain.push((*partition, node));
        node = *from;
    }

    chain
}

/// Returns the number of voters in the cluster group: all members if there are at most two, three if there are three or
/// four, and otherwise five. The other members are learners.
#[must_use]
pub fn cluster_group_voter_count(members: usize) -> usize {
    match members {
        0..=2 => members,
        3 | 4 => 3,
        _ => 5,
    }
}

/// Returns the voters with which the cluster group is bootstrapped: the lowest ids. Every bootstrap node computes them by
/// itself, so they must not change between releases. [`crate::voters`] then spreads them over the zones.
#[must_use]
pub fn initial_voters(members: &[NodeId]) -> BTreeSet<NodeId> {
    let members: BTreeSet<NodeId> = members.iter().copied().collect();
    let count = cluster_group_voter_count(members.len());
    members.into_iter().take(count).collect()
}
