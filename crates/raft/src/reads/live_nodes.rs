//! Which nodes are surely alive, as answers ask for it: `true` is said of nobody whose node was not heard of for too long. The
//! rule is `cluster::SignsOfLife`; the moment up to which all are sure stands in an atomic, since every answer asks.

use crate::clock::boot_time;
use parking_lot::Mutex;
use rollcall_cluster::{LeaseTerms, SignsOfLife};
use rollcall_types::{NodeId, Owner};
use std::sync::atomic::{AtomicU64, Ordering};

/// See the module.
pub struct Living {
    known: Mutex<(SignsOfLife, Option<LeaseTerms>)>,
    sure_until: AtomicU64,
}

impl Default for Living {
    fn default() -> Self {
        Living { known: Mutex::default(), sure_until: AtomicU64::new(u64::MAX) }
    }
}

impl Living {
    /// Records the leader's report of silent nodes, and the lease terms in force.
    pub fn record_report(&self, unheard: impl IntoIterator<Item = (Owner, u32)>, terms: LeaseTerms) {
        self.change(Some(terms), |signs| signs.record_report(boot_time(), unheard));
    }

    /// Expects reports from leaders from now on.
    pub fn begin(&self, terms: LeaseTerms) {
        self.change(Some(terms), |signs| signs.begin(boot_time()));
    }

    /// The leader is of a release that sends no reports.
    pub fn unknown(&self) {
        self.change(None, SignsOfLife::unknown);
    }

    fn change(&self, terms: Option<LeaseTerms>, change: impl FnOnce(&mut SignsOfLife)) {
        let mut known = self.known.lock();
        change(&mut known.0);
        known.1 = terms;
        let until = terms.and_then(|terms| known.0.any_doubted_from(terms)).map_or(u64::MAX, |until| until.0);
        self.sure_until.store(until, Ordering::Release);
    }

    /// The reports received, for the next leader.
    #[must_use]
    pub fn signs(&self) -> SignsOfLife {
        self.known.lock().0.clone()
    }

    /// How long ago a leader reported last, in milliseconds; `None` where none does.
    #[must_use]
    pub fn report_age_ms(&self) -> Option<u64> {
        self.known.lock().0.reported_at().map(|at| boot_time().since(at))
    }

    /// How long ago the leader heard of the incarnation, at most, in milliseconds; `None` while nobody reports.
    #[must_use]
    pub fn heard_ago_ms_at_most(&self, owner: Owner) -> Option<u64> {
        let known = self.known.lock();
        let (now, reported_at) = (boot_time(), known.0.reported_at()?);
        let lately = now.since(reported_at) + known.1?.silent_after_ms();
        Some(known.0.unheard_since(owner).map_or(lately, |since| now.since(since)))
    }

    /// Whether clients of this node may not be called online: it may be dead, and its end is not in the log.
    pub(crate) fn doubts(&self, node: NodeId) -> bool {
        if boot_time().0 < self.sure_until.load(Ordering::Acquire) {
            return false;
        }
        let known = self.known.lock();
        let from = known.1.and_then(|terms| known.0.doubted_from(node, terms));
        from.is_some_and(|from| boot_time() >= from)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_types::Incarnation;

    #[test]
    fn clients_of_a_silent_node_are_doubted_a_lease_and_a_second_after_it_was_heard() {
        let living = Living::default();
        let terms = LeaseTerms::new(250).unwrap();
        let owner = |node| Owner { node: NodeId(node), incarnation: Incarnation(1) };
        assert!(!living.doubts(NodeId(1)), "nobody tells");
        living.record_report([(owner(1), 1_250), (owner(2), 100)], terms);
        assert!(living.doubts(NodeId(1)));
        assert!(!living.doubts(NodeId(2)) && !living.doubts(NodeId(3)));
        // What a new leader has not heard of yet does not begin anew.
        living.record_report([(owner(1), 0)], terms);
        assert!(living.doubts(NodeId(1)));
        living.record_report([], terms);
        assert!(!living.doubts(NodeId(1)));
    }
}
