//! A node's view of which peers are alive. With it, the node stops reporting the clients of a possibly dead peer as
//! online, even while the peer's retirement cannot be committed.

use crate::LeaseTerms;
use rollcall_types::{BootTime, Incarnation, NodeId, Owner};
use std::collections::BTreeMap;

/// How long after the lease duration an unresponsive node may still be reported as alive.
pub const UNRESPONSIVE_GRACE_MS: u64 = 1_000;

/// Peer liveness as reported by the cluster group's leader in every heartbeat response. Times use this node's boot
/// clock.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PeerLiveness {
    /// When the leader's last report of unresponsive nodes arrived, or when the wait for the first one began. `None`
    /// while the leader runs a release that sends no reports.
    reported_at: Option<BootTime>,
    /// True if the leader has sent no report of unresponsive nodes since this node started, so any node may have been
    /// down for any length of time.
    awaiting_first_report: bool,
    unresponsive: BTreeMap<NodeId, (Incarnation, BootTime)>,
}

impl PeerLiveness {
    /// Records the leader's report of unresponsive nodes, each with the milliseconds since it was last seen. The leader
    /// has seen all other nodes recently.
    pub fn record_report(&mut self, now: BootTime, unheard: impl IntoIterator<Item = (Owner, u32)>) {
        let before = std::mem::take(&mut self.unresponsive);
        let since = |(Owner { node, incarnation }, ms): (Owner, u32)| {
            let since = BootTime(now.0.saturating_sub(ms.into()));
            let known = before.get(&node).filter(|(known, _)| *known == incarnation);
            (node, (incarnation, known.map_or(since, |(_, known)| since.min(*known))))
        };

        self.unresponsive = unheard.into_iter().map(since).collect();
        self.reported_at = Some(now);
        self.awaiting_first_report = false;
    }

    /// Starts waiting for the leader's first report of unresponsive nodes, unless one has already arrived.
    pub fn expect_reports(&mut self, now: BootTime) {
        self.awaiting_first_report |= self.reported_at.is_none();
        self.reported_at.get_or_insert(now);
    }

    #[must_use]
    pub fn is_awaiting_first_report(&self) -> bool {
        self.awaiting_first_report
    }

    /// Returns when the incarnation was last seen according to the reports, or `None` if there is no report.
    pub(crate) fn last_seen(&self, owner: Owner) -> Option<BootTime> {
        self.unresponsive_since(owner).or(self.reported_at).filter(|_| !self.awaiting_first_report)
    }

    #[must_use]
    pub fn reported_at(&self) -> Option<BootTime> {
        self.reported_at
    }

    /// Returns when the incarnation was last seen, if the leader reported it as unresponsive.
    #[must_use]
    pub fn unresponsive_since(&self, owner: Owner) -> Option<BootTime> {
        self.unresponsive.get(&owner.node).filter(|(known, _)| *known == owner.incarnation).map(|(_, since)| *since)
    }

    /// Returns the time from which the node is suspected dead. From then on, its clients must not be reported as online
    /// without other proof.
    #[must_use]
    pub fn suspected_from(&self, node: NodeId, terms: LeaseTerms) -> Option<BootTime> {
        if self.awaiting_first_report {
            return Some(BootTime(0));
        }
        let reported_at = self.reported_at?;
        let heard_at = self.unresponsive.get(&node).map_or(reported_at, |(_, since)| reported_at.min(*since));
        Some(heard_at.plus_ms(terms.lease_ms() + UNRESPONSIVE_GRACE_MS))
    }

    /// Returns the earliest time from which any node is suspected dead.
    #[must_use]
    pub fn any_suspected_from(&self, terms: LeaseTerms) -> Option<BootTime> {
        if self.awaiting_first_report {
            return Some(BootTime(0));
        }

        let reported_at = self.reported_at?;
        let heard_at = self
            .unresponsive
            .values()
            .map(|(_, since)| *since)
            .min()
            .map_or(reported_at, |since| since.min(reported_at));

        Some(heard_at.plus_ms(terms.lease_ms() + UNRESPONSIVE_GRACE_MS))
    }
}
