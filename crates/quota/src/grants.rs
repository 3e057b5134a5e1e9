//! Who may admit how much of an instance's rate, as the leader of the cluster group keeps it: grants that ride on leases.
//!
//! Nothing is replicated. A heartbeat says what rate its node **uses** and what it is **asked** for; the answer says what it
//! may use from then on, for as long as the lease that the same answer renews. A node waits for one answer at a time, so a
//! newer heartbeat proves that no older answer counts any more: what a node may use at most is the greater of what it said
//! last and what it was answered since. The sum of that over all nodes is never more than the limit, since an answer takes
//! only what the others leave: one is raised only after another said that it uses less, or its lease is surely over.
//!
//! A new leader knows none of this. Until every living node has said what it uses, or a lease and its margin have passed, it
//! confirms what nodes use and raises nobody.
//!
//! What the instance has only so many of at a time (a **level**, such as its connections) is granted in the same way. There a
//! part of what a node uses is **held**: it cannot be given up, and what is shared out is the rest. Where that is less than one
//! for each node, it goes by **turns** to where somebody found no room, and waits there: a client that is refused comes again,
//! to the same node or to each of them in turn.
//!
//! What does not belong here: clocks, heartbeats, and the limiter that holds a node to its grant.

use rollcall_types::{Incarnation, NodeId};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

/// One in so many of the limit is left to a node that nobody asks, so that its first requests find room.
const FLOOR_PART: u32 = 100;
/// A grant that is off by no more than one in so many of the limit stays as it is, and so do all while nobody is asked for
/// more than half of what it has.
const STEADY_PART: u32 = 50;

/// What a heartbeat says of the quota.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Use {
    /// The rate the node uses, or the most there may be at it of a level; 0 for none.
    pub in_use: u32,
    /// The units a second that it was asked for lately, admitted or not; of a level what it holds and was asked for.
    pub demand: u32,
    /// What there is at it of a level; 0 of a rate.
    pub held: u32,
}

/// One node as the leader knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    /// Whose it is.
    pub incarnation: Incarnation,
    /// What it was answered last.
    pub granted: u32,
    /// What it may use at most: what it said last or was answered since, whichever is more.
    pub at_most: u32,
    /// What it was asked for.
    pub demand: u32,
    /// What it cannot give up.
    pub held: u32,
    /// The refusal that its turn began with, where it has one.
    turn: Option<u64>,
    sequence: u64,
}

impl Grant {
    /// What it was asked for beyond what it holds.
    fn asked(&self) -> u32 {
        self.demand.saturating_sub(self.held)
    }

    /// What it was granted beyond what it holds.
    fn room(&self) -> u32 {
        self.granted.saturating_sub(self.held)
    }
}

/// The grants of one term of leadership.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GrantTable {
    limit: u32,
    nodes: BTreeMap<NodeId, Grant>,
    knows_all: bool,
    /// Heartbeats that reported a refusal for lack of quota.
    refusals: u64,
}

impl GrantTable {
    /// Of an instance that may so many units a second, at the beginning of a term.
    #[must_use]
    pub fn new(limit: u32) -> Self {
        GrantTable { limit, nodes: BTreeMap::new(), knows_all: false, refusals: 0 }
    }

    /// A heartbeat came; the rate that its node may use from now on. One that comes twice is answered alike; `None` for one
    /// that a newer one has overtaken: it must not be answered at all.
    pub fn heartbeat(&mut self, node: NodeId, incarnation: Incarnation, sequence: u64, said: Use) -> Option<u32> {
        if let Some(known) = self.nodes.get(&node) {
            match (incarnation, sequence).cmp(&(known.incarnation, known.sequence)) {
                Ordering::Less => return None,
                Ordering::Equal => return Some(known.granted),
                Ordering::Greater => {}
            }
        }
        let Use { in_use, demand, held } = said;
        // What was answered before it is known to count no more.
        let fresh = Grant { incarnation, granted: in_use, at_most: in_use, demand, held, turn: None, sequence };
        let turn = self.turn_after(self.nodes.get(&node).copied(), &fresh);
        self.nodes.insert(node, Grant { turn, ..fresh });
        let granted = if self.knows_all { self.next(node, in_use) } else { in_use };
        if let Some(grant) = self.nodes.get_mut(&node) {
            grant.granted = granted;
            grant.at_most = granted.max(in_use);
        }
        Some(granted)
    }

    /// These incarnations live: the grants of all others are over. With `all_leases_were_seen_out` a lease and its margin
    /// have passed since the term began, so that nobody uses what an earlier leader granted and this one has not confirmed.
    pub fn alive(&mut self, alive: impl IntoIterator<Item = (NodeId, Incarnation)>, all_leases_were_seen_out: bool) {
        let alive: BTreeMap<NodeId, Incarnation> = alive.into_iter().collect();
        // A later incarnation than the state shows has been heard of: the state shows it soon.
        self.nodes.retain(|node, grant| alive.get(node).is_some_and(|last| grant.incarnation >= *last));
        let heard: BTreeSet<NodeId> = self.nodes.keys().copied().collect();
        self.knows_all |= all_leases_were_seen_out || alive.keys().all(|node| heard.contains(node));
    }

    /// What all nodes together may use at most.
    #[must_use]
    pub fn at_most(&self) -> u64 {
        self.nodes.values().map(|grant| u64::from(grant.at_most)).sum()
    }

    /// All nodes that were heard of in this term.
    #[must_use]
    pub fn nodes(&self) -> &BTreeMap<NodeId, Grant> {
        &self.nodes
    }

    /// The instance's limit.
    #[must_use]
    pub fn limit(&self) -> u32 {
        self.limit
    }

    fn next(&self, node: NodeId, in_use: u32) -> u32 {
        let others = self.nodes.iter().filter(|(other, _)| **other != node).map(|(_, grant)| u64::from(grant.at_most));
        let left = u64::from(self.limit).saturating_sub(others.sum());
        let left = u32::try_from(left).unwrap_or(u32::MAX);
        let wanted = self.target(node).min(left);
        // Nobody waits for what little it would give up.
        let all_have_a_part = self.nodes.values().all(|grant| grant.room() >= self.floor());
        let is_near = wanted.abs_diff(in_use) <= self.free() / STEADY_PART.max(self.count());
        let nobody_is_short = self.nodes.values().all(|grant| grant.asked() <= grant.room() / 2);
        if (is_near || nobody_is_short) && all_have_a_part && in_use <= left { in_use } else { wanted }
    }

    /// The turn of a node that says this now. It is over when somebody was let in, or came no more before there was room.
    fn turn_after(&mut self, known: Option<Grant>, said: &Grant) -> Option<u64> {
        let known = known?;
        // Where one alone is asked for, nobody came: it is for somebody who may come again.
        let is_full = said.room() == 0 && said.asked() > 1;
        self.refusals += u64::from(is_full);
        if said.held > known.held || (said.asked() == 0 && said.room() == 0) {
            return None;
        }
        self.turn(&known).or(is_full.then_some(self.refusals))
    }

    /// A turn lasts for as many refusals as there are nodes: a client that goes from one to the next is back by then.
    fn turn(&self, grant: &Grant) -> Option<u64> {
        grant.turn.filter(|turn| self.refusals - turn < u64::from(self.count()))
    }

    fn count(&self) -> u32 {
        u32::try_from(self.nodes.len()).unwrap_or(u32::MAX).max(1)
    }

    /// What nobody holds: all there is to be shared out.
    fn free(&self) -> u32 {
        let held: u64 = self.nodes.values().map(|grant| u64::from(grant.held)).sum();
        self.limit.saturating_sub(u32::try_from(held).unwrap_or(u32::MAX))
    }

    fn floor(&self) -> u32 {
        (self.free() / FLOOR_PART).max(1).min(self.free() / self.count())
    }

    /// What the node would have, could all change at once.
    fn target(&self, node: NodeId) -> u32 {
        let held = self.nodes.get(&node).map_or(0, |grant| grant.held);
        held.saturating_add(self.part_of_free(node))
    }

    /// What it is asked for and a part of what is left over; where there is not enough, as much as any other that wants as
    /// much or more.
    fn part_of_free(&self, node: NodeId) -> u32 {
        if self.free() < self.count() {
            return self.part_of_the_last(node);
        }
        let (count, floor) = (self.count(), self.floor());
        let need = |grant: &Grant| grant.asked().max(floor);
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

    /// Of less than one for each node: the earliest turn comes first, then whoever has one already.
    fn part_of_the_last(&self, node: NodeId) -> u32 {
        let rank = |grant: &Grant| (self.turn(grant).unwrap_or(u64::MAX), grant.room() == 0);
        let mut order: Vec<_> = self.nodes.iter().map(|(node, grant)| (rank(grant), *node, grant.asked())).collect();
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
