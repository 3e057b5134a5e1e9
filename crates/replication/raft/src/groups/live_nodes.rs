//! Tracks which nodes are known to be alive. A node that has been unresponsive for too long is *suspected*, and queries
//! never report its clients as online.
//!
//! `cluster::PeerLiveness` implements the rule. Every query needs the time until which no node is suspected, so that
//! time is cached in an atomic.

use crate::clock::boot_time;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rollcall_cluster::{LeaseTerms, PeerLiveness};
use rollcall_contracts::mutants::Mutant;
use rollcall_presence::PartitionState;
use rollcall_types::{Incarnation, NodeId, Owner};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// This node's view of which nodes are alive.
pub struct NodeLiveness {
    reports: Mutex<(PeerLiveness, Option<LeaseTerms>)>,
    all_alive_until: AtomicU64,
    /// The latest retired incarnation of each node.
    retired: ArcSwap<BTreeMap<NodeId, Incarnation>>,
    suspect_found: Notify,
}

impl Default for NodeLiveness {
    fn default() -> Self {
        NodeLiveness {
            reports: Mutex::default(),
            all_alive_until: AtomicU64::new(u64::MAX),
            retired: ArcSwap::default(),
            suspect_found: Notify::new(),
        }
    }
}

impl NodeLiveness {
    /// Records the leader's report of unresponsive nodes, and the current lease terms.
    pub fn record_report(&self, unheard: impl IntoIterator<Item = (Owner, u32)>, terms: LeaseTerms) {
        self.update(Some(terms), |signs| signs.record_report(boot_time(), unheard));
    }

    /// Records the incarnations that the leader reports as retired. Call it before [`Self::record_report`], whose
    /// report no longer includes them.
    pub fn record_retired(&self, reported: impl Iterator<Item = (NodeId, Incarnation)> + Clone) {
        self.retired.rcu(|known| {
            let latest = |(node, up_to): (NodeId, Incarnation)| {
                (node, known.get(&node).map_or(up_to, |known| up_to.max(*known)))
            };
            let mut all = BTreeMap::clone(known);
            all.extend(reported.clone().map(latest));
            all
        });
    }

    /// Returns true if any node has been unresponsive for too long.
    pub fn suspects_any(&self) -> bool {
        boot_time().0 >= self.all_alive_until.load(Ordering::Acquire)
    }

    /// Waits until a query finds a client on a node that has been unresponsive for too long.
    pub async fn until_suspect_found(&self) {
        self.suspect_found.notified().await;
    }

    /// Starts to expect liveness reports from the leader.
    pub fn expect_reports(&self, terms: LeaseTerms) {
        self.update(Some(terms), |signs| signs.expect_reports(boot_time()));
    }

    fn update(&self, terms: Option<LeaseTerms>, change: impl FnOnce(&mut PeerLiveness)) {
        let mut known = self.reports.lock();
        change(&mut known.0);
        known.1 = terms;
        let until = terms.and_then(|terms| known.0.any_suspected_from(terms)).map_or(u64::MAX, |until| until.0);
        self.all_alive_until.store(until, Ordering::Release);
    }

    /// Returns what the leader has reported so far about which nodes are alive. This node starts from that data if it
    /// becomes the leader.
    #[must_use]
    pub fn reports(&self) -> PeerLiveness {
        self.reports.lock().0.clone()
    }

    /// Returns the age of the leader's last report, or `None` if there is no report.
    #[must_use]
    pub fn report_age_ms(&self) -> Option<u64> {
        self.reports.lock().0.reported_at().map(|at| boot_time().since(at))
    }

    /// Returns an upper bound on the time since the leader last saw the incarnation, or `None` if there is no report.
    #[must_use]
    pub fn last_seen_ms_max(&self, owner: Owner) -> Option<u64> {
        let known = self.reports.lock();
        let now = boot_time();
        let reported_at = known.0.reported_at()?;
        let lately = now.since(reported_at) + known.1?.unresponsive_after_ms();
        Some(known.0.unresponsive_since(owner).map_or(lately, |since| now.since(since)))
    }

    /// Returns true if the clients of `node` must not be reported as online: the node has been unresponsive for too
    /// long, or it is retired but not yet fenced in the partition.
    pub(crate) fn is_suspected_in(&self, node: NodeId, partition: &PartitionState) -> bool {
        if self.is_suspected(node) {
            self.suspect_found.notify_one();
            return true;
        }
        self.retired.load().get(&node).copied() > partition.fenced_up_to(node) && !Mutant::FencesForgotten.is_on()
    }

    fn is_suspected(&self, node: NodeId) -> bool {
        if !self.suspects_any() {
            return false;
        }
        let known = self.reports.lock();
        let from = known.1.and_then(|terms| known.0.suspected_from(node, terms));
        from.is_some_and(|from| boot_time() >= from)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn no_client_is_reported_online_before_the_first_report_or_while_a_fence_is_pending() {
        let living = NodeLiveness::default();
        let terms = LeaseTerms::new(5000).unwrap();
        let partition = crate::replica::partition::Partition::new(
            rollcall_types::PartitionId(0),
            crate::config::INITIAL_FEED_LIMITS,
        )
        .presence;

        living.expect_reports(terms);
        assert!(living.is_suspected_in(NodeId(1), &partition));

        living.record_retired([(NodeId(2), Incarnation(1))].into_iter());
        living.record_report([], terms);
        assert!(!living.is_suspected_in(NodeId(1), &partition) && living.is_suspected_in(NodeId(2), &partition));
    }

    #[test]
    fn client_status_is_uncertain_after_a_lease_plus_one_second_of_node_silence() {
        let living = NodeLiveness::default();
        let terms = LeaseTerms::new(250).unwrap();
        let owner = |node| Owner { node: NodeId(node), incarnation: Incarnation(1) };
        assert!(!living.is_suspected(NodeId(1)), "nobody tells");

        living.record_report([(owner(1), 1_250), (owner(2), 100)], terms);
        assert!(living.is_suspected(NodeId(1)));
        assert!(!living.is_suspected(NodeId(2)) && !living.is_suspected(NodeId(3)));

        // What a new leader has not heard of yet does not begin anew.
        living.record_report([(owner(1), 0)], terms);
        assert!(living.is_suspected(NodeId(1)));

        living.record_report([], terms);
        assert!(!living.is_suspected(NodeId(1)));
    }
}
