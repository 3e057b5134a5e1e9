//! Plans the next placement change, one partition at a time so that little data is in flight. The controller executes
//! the moves.
//!
//! The priorities are:
//!
//! 1. Move replicas off leaving nodes.
//! 2. Add missing replicas, and remove surplus ones.
//! 3. Spread replicas over zones.
//! 4. Balance the replicas per node, without putting more replicas into one zone.
//! 5. Balance the first replicas, from which [`planner::leader_order`] chooses the leaders. This moves no data.
//!
//! Repeated planning terminates: each step removes a replica from a leaving node, brings a partition closer to the
//! replication factor, or lowers (pairs of replicas that share a zone, sum of squared loads, sum of squared leader
//! counts) in lexicographic order.

use crate::{ClusterState, planner};
use rollcall_types::{NodeId, PartitionId};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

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
    /// The partitions that are still moving. They are changed only to take replicas from leaving or unreachable nodes.
    pub moving: BTreeSet<PartitionId>,
    /// The members that the planning node cannot reach. The state shows a failure only once the lease has expired, and
    /// does not tell a failed node from a drained one, which still votes.
    pub unreachable: BTreeSet<NodeId>,
    /// The replicas that lag or have failed, as far as the planning node knows.
    pub out_of_sync: BTreeSet<(PartitionId, NodeId)>,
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
            unreachable: BTreeSet::new(),
            out_of_sync: BTreeSet::new(),
        }
    }

    /// Returns the next move, or `None` if no move is needed or currently possible.
    #[must_use]
    pub fn next_move(&self) -> Option<Move> {
        self.evacuate_leaving_node(|_| true)
            .or_else(|| self.add_missing_replica())
            .or_else(|| self.remove_surplus_replica())
            .or_else(|| self.spread_over_zones())
            .or_else(|| self.balance_replicas())
            .or_else(|| self.balance_leaders())
    }

    /// Like [`Self::next_move`], but lets at most `moves_max` partitions move at once. A move to a leaving member may
    /// never finish, so it is redirected even at the limit. So may one to an unreachable member, which is cancelled if
    /// the replica is surplus.
    #[must_use]
    pub fn next_move_with_limit(&self, moves_max: usize) -> Option<Move> {
        self.evacuate_leaving_node(|partition| self.moving.contains(partition))
            .or_else(|| self.remove_unreachable_surplus_from_move())
            .or_else(|| if self.moving.len() < moves_max { self.next_move() } else { None })
    }

    fn evacuate_leaving_node(&self, among: impl Fn(&PartitionId) -> bool) -> Option<Move> {
        self.placement.iter().filter(|(partition, _)| among(partition)).find_map(|(partition, replicas)| {
            let place = replicas.iter().position(|node| self.node(*node).is_none_or(|s| s.must_leave))?;
            let mut next = replicas.clone();
            next.remove(place);

            let available = next.iter().filter(|node| self.is_available(**node)).count();
            if available >= usize::from(self.replication_factor) {
                return Some((*partition, next));
            }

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

    fn remove_surplus_replica(&self) -> Option<Move> {
        self.stable_partitions().find_map(|(partition, replicas)| {
            let surplus = self.surplus_replica(*partition, replicas)?;
            Some((*partition, without(replicas, surplus)))
        })
    }

    fn remove_unreachable_surplus_from_move(&self) -> Option<Move> {
        self.moving.iter().find_map(|partition| {
            let replicas = self.placement.get(partition)?;
            let surplus = self.surplus_replica(*partition, replicas).filter(|node| self.unreachable.contains(node))?;
            Some((*partition, without(replicas, surplus)))
        })
    }

    /// Picks the replica to remove from a partition that has too many. A replica that is down or out of sync goes
    /// first, so that the rest keep their quorum. Then zones and load decide, and the first replica stays if it can.
    fn surplus_replica(&self, partition: PartitionId, replicas: &[NodeId]) -> Option<NodeId> {
        if replicas.len() <= usize::from(self.replication_factor) {
            return None;
        }

        replicas.iter().copied().min_by_key(|node| {
            let is_reachable = !self.unreachable.contains(node);
            let is_in_sync = !self.out_of_sync.contains(&(partition, *node));
            let health = (is_reachable, is_in_sync, self.is_available(*node));

            let remaining_conflicts = self.zone_conflicts(&without(replicas, *node));
            let leads = replicas.first() == Some(node);
            (health, remaining_conflicts, Reverse(self.replica_count(*node)), leads)
        })
    }

    /// Moves a replica that shares its zone with another replica to a zone that has fewer.
    fn spread_over_zones(&self) -> Option<Move> {
        self.stable_partitions().find_map(|(partition, replicas)| {
            let shared = self.zone_conflicts(replicas);
            if shared == 0 {
                return None;
            }

            // Try the last replica first, so that the first one moves only if necessary.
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
        // The pending removals change the loads without copying any data.
        if self.placement.values().any(|replicas| replicas.len() > usize::from(self.replication_factor)) {
            return None;
        }

        let mut receivers: Vec<NodeId> = self.eligible_nodes().collect();
        receivers.sort_by_key(|node| (self.replica_count(*node), *node));

        let mut givers = receivers.clone();
        givers.sort_by_key(|node| (Reverse(self.replica_count(*node)), *node));
        for to in &receivers {
            for from in givers.iter().filter(|from| self.replica_count(**from) >= self.replica_count(*to) + 2) {
                // Prefer to move a replica that is not its partition's first.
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

    fn is_available(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|standing| standing.may_receive) && !self.unreachable.contains(&node)
    }

    fn eligible_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let staying = self.nodes.iter().filter(|(_, standing)| !standing.must_leave);
        staying.map(|(node, _)| *node).filter(|node| self.is_available(*node))
    }

    fn replica_count(&self, node: NodeId) -> usize {
        self.placement.values().filter(|replicas| replicas.contains(&node)).count()
    }

    /// Picks the node for a new replica of a partition. It prefers the zone with the fewest replicas of the partition,
    /// then the lowest load.
    fn best_candidate(&self, others: &[NodeId]) -> Option<NodeId> {
        self.eligible_nodes().filter(|node| !others.contains(node)).min_by_key(|node| {
            let with = [others, &[*node]].concat();
            (self.zone_conflicts(&with), self.replica_count(*node), *node)
        })
    }

    /// Counts the pairs of replicas that share a zone. The count is lowest when the zones hold equal shares, so five
    /// replicas in three zones never leave a majority in one.
    fn zone_conflicts(&self, replicas: &[NodeId]) -> usize {
        let mut per_zone: BTreeMap<&str, usize> = BTreeMap::new();
        for zone in replicas.iter().filter_map(|node| self.node(*node)?.zone.as_deref()) {
            *per_zone.entry(zone).or_default() += 1;
        }

        per_zone.values().map(|count| count * (count - 1) / 2).sum()
    }
}

fn without(replicas: &[NodeId], removed: NodeId) -> Vec<NodeId> {
    replicas.iter().copied().filter(|node| *node != removed).collect()
}
