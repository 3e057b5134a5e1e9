//! Plans the next placement change, one partition at a time so that little data is in flight. The controller executes
//! the moves.
//!
//! The priorities are:
//!
//! 1. Move replicas off leaving nodes.
//! 2. Add missing replicas.
//! 3. Spread replicas over zones.
//! 4. Balance the replicas per node, without putting more replicas into one zone.
//! 5. Balance the preferred leaders, which moves no data.
//!
//! Repeated planning terminates: each step removes a replica from a leaving node, adds a missing replica, or lowers
//! (replicas that share a zone, sum of squared loads, sum of squared leader counts) in lexicographic order.

use crate::{ClusterState, planner};
use rollcall_types::{NodeId, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PlacementNode {
    /// The node's failure domain. A node without a zone counts as a separate domain.
    pub zone: Option<String>,
    /// True if the node is alive and not leaving, so it may receive replicas. A node that is down keeps its replicas,
    /// because it may return.
    pub may_receive: bool,
    /// True if the node is leaving and must give up its replicas.
    pub must_leave: bool,
}

/// The input to the rebalancing planner.
#[derive(Clone, Debug)]
pub struct Layout<'a> {
    /// All members.
    pub nodes: BTreeMap<NodeId, PlacementNode>,
    /// The current target replicas of each partition.
    pub placement: &'a BTreeMap<PartitionId, Vec<NodeId>>,
    pub replication_factor: u8,
    /// The partitions that are still moving. They are changed only to move replicas off leaving nodes.
    pub moving: BTreeSet<PartitionId>,
}

/// A partition and its new replicas.
pub type Move = (PartitionId, Vec<NodeId>);

impl<'a> Layout<'a> {
    /// Builds the layout from the cluster state. It is empty before the cluster is bootstrapped.
    #[must_use]
    pub fn from_state(state: &'a ClusterState) -> Self {
        let standing = |m: &crate::Member| PlacementNode {
            zone: m.addresses.zone.clone(),
            may_receive: m.live_incarnation().is_some() && !m.leaving,
            must_leave: m.leaving,
        };

        Layout {
            nodes: state.members().iter().map(|(node, member)| (*node, standing(member))).collect(),
            placement: state.placement(),
            replication_factor: state.settings().map_or(1, |facts| facts.replicas),
            moving: state.moving().keys().copied().collect(),
        }
    }

    /// Returns the next move, or `None` if no move is needed or currently possible.
    #[must_use]
    pub fn next_move(&self) -> Option<Move> {
        self.evacuate_leaving_node(|_| true)
            .or_else(|| self.add_missing_replica())
            .or_else(|| self.spread_over_zones())
            .or_else(|| self.balance_replicas())
            .or_else(|| self.balance_leaders())
    }

    /// Like [`Self::next_move`], but lets at most `moves_max` partitions move at once. A move to a leaving member may
    /// never finish, so it is redirected even at the limit.
    #[must_use]
    pub fn next_move_with_limit(&self, moves_max: usize) -> Option<Move> {
        self.evacuate_leaving_node(|partition| self.moving.contains(partition))
            .or_else(|| if self.moving.len() < moves_max { self.next_move() } else { None })
    }

    fn evacuate_leaving_node(&self, among: impl Fn(&PartitionId) -> bool) -> Option<Move> {
        self.placement.iter().filter(|(partition, _)| among(partition)).find_map(|(partition, replicas)| {
            let place = replicas.iter().position(|node| self.node(*node).is_none_or(|s| s.must_leave))?;
            let mut next = replicas.clone();
            next.remove(place);
            match self.best_candidate(&next) {
                Some(node) => next.insert(place, node),
                // No node can take the replica now. Postpone the move if a member could take it later or if it is the
                // only replica. Otherwise the partition continues with its remaining replicas.
                None if next.is_empty() || self.has_future_candidate(&next) => return None,
                None => {}
            }

            Some((*partition, next))
        })
    }

    fn add_missing_replica(&self) -> Option<Move> {
        self.stable_partitions().find_map(|(partition, replicas)| {
            if replicas.len() >= usize::from(self.replication_factor) {
                return None;
            }
            let mut next = replicas.clone();
            next.push(self.best_candidate(replicas)?);
            Some((*partition, next))
        })
    }

    /// Moves a replica that shares its zone with another replica to a zone that has none.
    fn spread_over_zones(&self) -> Option<Move> {
        self.stable_partitions().find_map(|(partition, replicas)| {
            let shared = self.zone_conflicts(replicas);
            if shared == 0 {
                return None;
            }

            // Try the last replica first, so that the preferred leader moves only if necessary.
            (0..replicas.len()).rev().find_map(|place| {
                let mut next = replicas.clone();
                next.remove(place);
                let node = self.best_candidate(&next)?;
                next.insert(place, node);
                (self.zone_conflicts(&next) < shared).then_some((*partition, next))
            })
        })
    }

    /// Moves one replica from a node to a node that holds at least two fewer.
    fn balance_replicas(&self) -> Option<Move> {
        let mut receivers: Vec<NodeId> = self.eligible_nodes().collect();
        receivers.sort_by_key(|node| (self.replica_count(*node), *node));

        let mut givers = receivers.clone();
        givers.sort_by_key(|node| (std::cmp::Reverse(self.replica_count(*node)), *node));
        for to in &receivers {
            for from in givers.iter().filter(|from| self.replica_count(**from) >= self.replica_count(*to) + 2) {
                // Prefer to move a replica that is not its partition's preferred leader.
                let movable = self.stable_partitions().filter_map(|(partition, replicas)| {
                    let place = replicas.iter().position(|node| node == from)?;
                    let mut next = replicas.clone();
                    next[place] = *to;
                    let moves = !replicas.contains(to) && self.zone_conflicts(&next) <= self.zone_conflicts(replicas);
                    moves.then_some((place == 0, *partition, next))
                });

                if let Some((_, partition, next)) = movable.min_by_key(|(leads, partition, _)| (*leads, *partition)) {
                    return Some((partition, next));
                }
            }
        }

        None
    }

    fn balance_leaders(&self) -> Option<Move> {
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let place = |node: &NodeId| nodes.binary_search(node).ok();
        let partitions: Vec<PartitionId> = self.placement.keys().copied().collect();
        let sets: Vec<Vec<usize>> =
            self.placement.values().map(|replicas| replicas.iter().filter_map(place).collect()).collect();
        let chain = planner::find_leader_transfer_chain(&sets, nodes.len())?;

        // Apply the last transfer in the chain of leader changes first, so that leadership always moves to a node that
        // leads no more partitions than the old leader.
        let (set, to) = *chain.first()?;
        let partition = *partitions.get(set)?;
        let to = *nodes.get(to)?;
        let mut next = self.placement.get(&partition)?.clone();
        let position = next.iter().position(|node| *node == to)?;
        next.swap(0, position);
        (!self.moving.contains(&partition)).then_some((partition, next))
    }

    fn stable_partitions(&self) -> impl Iterator<Item = (&PartitionId, &Vec<NodeId>)> {
        self.placement.iter().filter(|(partition, _)| !self.moving.contains(partition))
    }

    /// Returns true if a member that is not leaving could hold another replica of the partition once that member is
    /// alive.
    fn has_future_candidate(&self, others: &[NodeId]) -> bool {
        self.nodes.iter().any(|(node, standing)| !standing.must_leave && !others.contains(node))
    }

    fn node(&self, node: NodeId) -> Option<&PlacementNode> {
        self.nodes.get(&node)
    }

    fn eligible_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.iter().filter(|(_, standing)| standing.may_receive && !standing.must_leave).map(|(node, _)| *node)
    }

    fn replica_count(&self, node: NodeId) -> usize {
        self.placement.values().filter(|replicas| replicas.contains(&node)).count()
    }

    /// Picks the node for a new replica of a partition. It prefers a zone that has no replica of the partition, then
    /// the lowest load.
    fn best_candidate(&self, others: &[NodeId]) -> Option<NodeId> {
        self.eligible_nodes().filter(|node| !others.contains(node)).min_by_key(|node| {
            let with = [others, &[*node]].concat();
            (self.zone_conflicts(&with), self.replica_count(*node), *node)
        })
    }

    /// Counts the replicas that are in the same zone as an earlier replica.
    fn zone_conflicts(&self, replicas: &[NodeId]) -> usize {
        let zones: BTreeSet<(Option<&str>, NodeId)> = replicas
            .iter()
            .map(|node| match self.node(*node).and_then(|standing| standing.zone.as_deref()) {
                Some(zone) => (Some(zone), NodeId(0)),
                None => (None, *node),
            })
            .collect();

        replicas.len() - zones.len()
    }
}
