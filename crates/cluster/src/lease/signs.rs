//! A node's view of which peers are alive. With it, the node stops reporting the clients of a possibly dead peer as
//! online, even while the peer's retirement cannot be committed.

use super::LeaseTerms;
use rollcall_types::{BootTime, Incarnation, NodeId, Owner};
use std::collections::BTreeMap;

/// How long after the lease duration an unresponsive node may still be reported as alive.
pub const UNHEARD_MS_MAX: u64 = 1_000;

/// Peer liveness as reported by the cluster group's leader in every heartbeat response. Times use this node's boot
/// clock.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SignsOfLife {
    /// `None` while the leader runs a release that sends no reports.
    reported_at: Option<BootTime>,
    /// True if no report has arrived since startup, so any node may have been down for any length of time.
    awaits_first: bool,
    unheard: BTreeMap<NodeId, (Incarnation, BootTime)>,
}

impl SignsOfLife {
    /// Records the leader's report of unresponsive nodes, each with the milliseconds since it was last seen. The leader
    /// has seen all other nodes recently.
    pub fn record_report(&mut self, now: BootTime, unheard: impl IntoIterator<Item = (Owner, u32)>) {
        let before = std::mem::take(&mut self.unheard);
        let since = |(Owner { node, incarnation }, ms): (Owner, u32)| {
            let since = BootTime(now.0.saturating_sub(ms.into()));
            let known = before.get(&node).filter(|(known, _)| *known == incarnation);
            (node, (incarnation, known.map_or(since, |(_, known)| since.min(*known))))
        };
        self.unheard = unheard.into_iter().map(since).collect();
        (self.reported_at, self.awaits_first) = (Some(now), false);
    }

    /// Starts expecting reports, unless one has already arrived.
    pub fn begin(&mut self, now: BootTime) {
        self.awaits_first |= self.reported_at.is_none();
        self.reported_at.get_or_insert(now);
    }

    #[must_use]
    pub fn awaits_first(&self) -> bool {
        self.awaits_first
    }

    /// Returns when the incarnation was last seen according to the reports, or `None` if there is no report.
    pub(crate) fn last_of(&self, owner: Owner) -> Option<BootTime> {
        self.unheard_since(owner).or(self.reported_at).filter(|_| !self.awaits_first)
    }

    /// Clears the state because the leader sends no reports.
    pub fn unknown(&mut self) {
        *self = SignsOfLife::default();
    }

    #[must_use]
    pub fn reported_at(&self) -> Option<BootTime> {
        self.reported_at
    }

    /// Returns when the incarnation was last seen, if the leader reported it as unresponsive.
    #[must_use]
    pub fn unheard_since(&self, owner: Owner) -> Option<BootTime> {
        self.unheard.get(&owner.node).filter(|(known, _)| *known == owner.incarnation).map(|(_, since)| *since)
    }

    /// Returns the time from which the node is suspected dead. From then on, its clients must not be reported as online
    /// without other proof.
    #[must_use]
    pub fn doubted_from(&self, node: NodeId, terms: LeaseTerms) -> Option<BootTime> {
        if self.awaits_first {
            return Some(BootTime(0));
        }
        let reported_at = self.reported_at?;
        let heard_at = self.unheard.get(&node).map_or(reported_at, |(_, since)| reported_at.min(*since));
        Some(heard_at.plus_ms(terms.lease_ms() + UNHEARD_MS_MAX))
    }

    /// Returns the earliest time from which any node is suspected dead.
    #[must_use]
    pub fn any_doubted_from(&self, terms: LeaseTerms) -> Option<BootTime> {
        if self.awaits_first {
            return Some(BootTime(0));
        }
        let reported_at = self.reported_at?;
        let heard_at =
            self.unheard.values().map(|(_, since)| *since).min().map_or(reported_at, |since| since.min(reported_at));
        Some(heard_at.plus_ms(terms.lease_ms() + UNHEARD_MS_MAX))
    }
}
