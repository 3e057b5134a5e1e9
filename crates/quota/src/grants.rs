//! Divides a cluster-wide limit among nodes. The cluster group's leader issues grants in its heartbeat responses.
//!
//! Grants are not replicated. A heartbeat reports the rate that the node currently **uses** and its **demand**. The
//! response grants a rate that is valid as long as the lease that the same response renews. A node waits for one
//! response at a time, so a newer heartbeat proves that older responses no longer apply. A node therefore uses at most
//! the greater of its last report and the grant that followed. The sum over all nodes never exceeds the limit, because
//! a grant takes only what the other nodes leave: it grows only after another node reported lower usage or that node's
//! lease has certainly expired.
//!
//! A new leader does not know the earlier grants. It confirms the reported usage and raises no grant until every live
//! node has reported, or a lease plus its margin has passed.
//!
//! A **capacity limit**, such as the number of concurrent connections, is granted in the same way. Part of a node's
//! usage is then **held** and cannot be taken back, so only the rest is divided. If less than one unit per node is
//! free, nodes that rejected a client take **turns** to reserve the free units. A rejected client is expected to retry,
//! on the same node or on each node in turn.

use rollcall_types::{Incarnation, NodeId};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

/// An idle node is granted 1/n of the free quota, so that it can admit its first requests.
const MIN_GRANT_DIVISOR: u32 = 100;
/// A grant is left unchanged if it is within 1/n of the free quota from its target, or if no node's demand exceeds half
/// of its headroom.
const TOLERANCE_DIVISOR: u32 = 50;

/// The quota usage that a node reports in a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct UsageReport {
    /// The rate or capacity that the node currently enforces, or 0 if it has none.
    pub in_use: u32,
    /// For a rate, the units per second that clients recently requested, admitted or not. For a capacity limit, the
    /// units held plus the units requested.
    pub demand: u32,
    /// The units of a capacity limit that are occupied on the node. It is 0 for a rate.
    pub held: u32,
}

/// The leader's record of one node's quota.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    pub incarnation: Incarnation,
    /// The grant in the last response to the node.
    pub granted: u32,
    /// The most that the node may be using: the greater of its last report and the grant that followed.
    pub max_usage: u32,
    pub demand: u32,
    /// The occupied units, which the node cannot give back.
    pub held: u32,
    /// The number of the rejection that started the node's turn to reserve free units, if it has a turn.
    turn: Option<u64>,
    sequence: u64,
}

impl Grant {
    /// Returns the demand in excess of the held units.
    fn extra_demand(&self) -> u32 {
        self.demand.saturating_sub(self.held)
    }

    /// Returns the granted units in excess of the held units.
    fn headroom(&self) -> u32 {
        self.granted.saturating_sub(self.held)
    }
}

/// The grants that the leader issued in one Raft term.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GrantTable {
    limit: u32,
    nodes: BTreeMap<NodeId, Grant>,
    all_usage_known: bool,
    /// The number of heartbeats that reported a client rejected for lack of quota.
    rejections: u64,
}

impl GrantTable {
    /// Creates the table for a cluster-wide limit at the start of a term.
    #[must_use]
    pub fn new(limit: u32) -> Self {
        GrantTable { limit, nodes: BTreeMap::new(), all_usage_known: false, rejections: 0 }
    }

    /// Records a heartbeat and returns the node's new grant. A duplicate heartbeat gets the same grant. Returns `None`
    /// if a newer heartbeat has already arrived; the caller must then not respond at all.
    pub fn heartbeat(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        sequence: u64,
        said: UsageReport,
    ) -> Option<u32> {
        if let Some(known) = self.nodes.get(&node) {
            match (incarnation, sequence).cmp(&(known.incarnation, known.sequence)) {
                Ordering::Less => return None,
                Ordering::Equal => return Some(known.granted),
                Ordering::Greater => {}
            }
        }
        let UsageReport { in_use, demand, held } = said;
        // This heartbeat proves that earlier grants no longer apply.
        let fresh = Grant { incarnation, granted: in_use, max_usage: in_use, demand, held, turn: None, sequence };
        let turn = self.update_turn(self.nodes.get(&node).copied(), &fresh);
        self.nodes.insert(node, Grant { turn, ..fresh });
        let granted = if self.all_usage_known { self.next_grant(node, in_use) } else { in_use };
        if let Some(grant) = self.nodes.get_mut(&node) {
            grant.granted = granted;
            grant.max_usage = granted.max(in_use);
        }
        Some(granted)
    }

    /// Drops the grants of all incarnations that are not in `alive`. Set `all_leases_were_seen_out` once a lease plus
    /// its margin has passed since the term began: by then, no node uses an earlier leader's grant that this leader has
    /// not confirmed.
    pub fn retain_alive(
        &mut self,
        alive: impl IntoIterator<Item = (NodeId, Incarnation)>,
        all_leases_were_seen_out: bool,
    ) {
        let alive: BTreeMap<NodeId, Incarnation> = alive.into_iter().collect();
        // Keep an incarnation that is newer than the one in `alive`: the cluster state will catch up soon.
        self.nodes.retain(|node, grant| alive.get(node).is_some_and(|last| grant.incarnation >= *last));
        let heard: BTreeSet<NodeId> = self.nodes.keys().copied().collect();
        self.all_usage_known |= all_leases_were_seen_out || alive.keys().all(|node| heard.contains(node));
    }

    #[must_use]
    pub fn total_max_usage(&self) -> u64 {
        self.nodes.values().map(|grant| u64::from(grant.max_usage)).sum()
    }

    /// Returns the grants of the live nodes that sent a heartbeat in this term.
    #[must_use]
    pub fn nodes(&self) -> &BTreeMap<NodeId, Grant> {
        &self.nodes
    }

    #[must_use]
    pub fn limit(&self) -> u32 {
        self.limit
    }

    fn next_grant(&self, node: NodeId, in_use: u32) -> u32 {
        let others =
            self.nodes.iter().filter(|(other, _)| **other != node).map(|(_, grant)| u64::from(grant.max_usage));
        let left = u64::from(self.limit).saturating_sub(others.sum());
        let left = u32::try_from(left).unwrap_or(u32::MAX);
        let wanted = self.target(node).min(left);
        // Keep the current grant if the change would be small or no node needs more.
        let all_have_a_part = self.nodes.values().all(|grant| grant.headroom() >= self.min_grant());
        let is_near = wanted.abs_diff(in_use) <= self.free() / TOLERANCE_DIVISOR.max(self.node_count());
        let nobody_is_short = self.nodes.values().all(|grant| grant.extra_demand() <= grant.headroom() / 2);
        if (is_near || nobody_is_short) && all_have_a_part && in_use <= left { in_use } else { wanted }
    }

    /// Returns the node's turn after this report. A turn ends when the node admits a client, or when it has neither
    /// demand nor headroom.
    fn update_turn(&mut self, known: Option<Grant>, said: &Grant) -> Option<u64> {
        let known = known?;
        // A demand of 1 means that no client was rejected: the node only requests a spare unit for a possible retry.
        let is_full = said.headroom() == 0 && said.extra_demand() > 1;
        self.rejections += u64::from(is_full);
        if said.held > known.held || (said.extra_demand() == 0 && said.headroom() == 0) {
            return None;
        }
        self.active_turn(&known).or(is_full.then_some(self.rejections))
    }

    /// Returns the node's turn if it is still valid. A turn lasts for as many rejections as there are nodes, so that a
    /// client that tries each node in order can return in time.
    fn active_turn(&self, grant: &Grant) -> Option<u64> {
        grant.turn.filter(|turn| self.rejections - turn < u64::from(self.node_count()))
    }

    fn node_count(&self) -> u32 {
        u32::try_from(self.nodes.len()).unwrap_or(u32::MAX).max(1)
    }

    /// Returns the part of the limit that no node holds and that can be divided.
    fn free(&self) -> u32 {
        let held: u64 = self.nodes.values().map(|grant| u64::from(grant.held)).sum();
        self.limit.saturating_sub(u32::try_from(held).unwrap_or(u32::MAX))
    }

    fn min_grant(&self) -> u32 {
        (self.free() / MIN_GRANT_DIVISOR).max(1).min(self.free() / self.node_count())
    }

    /// Returns the node's ideal grant, assuming that all grants could change at once.
    fn target(&self, node: NodeId) -> u32 {
        let held = self.nodes.get(&node).map_or(0, |grant| grant.held);
        held.saturating_add(self.fair_share(node))
    }

    /// Returns the node's share of the free quota: its demand plus an equal part of the surplus. If the total demand
    /// exceeds the free quota, the shares are max-min fair.
    fn fair_share(&self, node: NodeId) -> u32 {
        if self.free() < self.node_count() {
            return self.scarce_share(node);
        }
        let (count, floor) = (self.node_count(), self.min_grant());
        let need = |grant: &Grant| grant.extra_demand().max(floor);
        let mut needs: Vec<(u32, NodeId)> = self.nodes.iter().map(|(node, grant)| (need(grant), *node)).collect();
        let sum: u64 = needs.iter().map(|(need, _)| u64::from(*need)).sum();
        if let Some(spare) = u64::from(self.free()).checked_sub(sum) {
            let own = self.nodes.get(&node).map_or(floor, need);
            return own.saturating_add(u32::try_from(spare / u64::from(count)).unwrap_or(u32::MAX));
        }
        needs.sort_unstable();
        let (mut left, mut still) = (self.free(), count);
        for (need, other) in needs {
            let part = need.min(left / still.max(1));
            if other == node {
                return part;
            }
            left -= part;
            still = still.saturating_sub(1);
        }
        floor
    }

    /// Returns the node's share when less than one unit per node is free. The earliest turn has priority, then nodes
    /// that already have headroom.
    fn scarce_share(&self, node: NodeId) -> u32 {
        let rank = |grant: &Grant| (self.active_turn(grant).unwrap_or(u64::MAX), grant.headroom() == 0);
        let mut order: Vec<_> =
            self.nodes.iter().map(|(node, grant)| (rank(grant), *node, grant.extra_demand())).collect();
        order.sort_unstable();
        let mut left = self.free();
        for ((turn, has_none), other, asked) in order {
            let waits = turn < u64::MAX || !has_none;
            let part = asked.max(u32::from(waits)).min(left);
            if other == node {
                return part;
            }
            left -= part;
        }
        0
    }
}
