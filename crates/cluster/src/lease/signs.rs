//! What a node knows of its peers' liveness, so that it does not go on calling clients online whose node may be dead
//! while nobody can put its end into the log.

use super::LeaseTerms;
use rollcall_types::{BootTime, Incarnation, NodeId, Owner};
use std::collections::BTreeMap;

/// Beyond the lease, a node that was not heard of may be reported as alive for this long, in milliseconds.
pub const UNHEARD_MS_MAX: u64 = 1_000;

/// Signs of life, as the cluster group's leader reports them with every answer to a heartbeat. Times are of this node's boot
/// clock.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SignsOfLife {
    /// `None` while the leader is of a release that sends no reports.
    reported_at: Option<BootTime>,
    /// No report has come since the start. All nodes may have been down for any time.
    awaits_first: bool,
    unheard: BTreeMap<NodeId, (Incarnation, BootTime)>,
}

impl SignsOfLife {
    /// Records the leader's report: the silent nodes, each with its silence in milliseconds. All others were heard lately.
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

    /// Expects reports from now on; none was received yet.
    pub fn begin(&mut self, now: BootTime) {
        self.awaits_first |= self.reported_at.is_none();
        self.reported_at.get_or_insert(now);
    }

    /// Reports are expected, and none has come.
    #[must_use]
    pub fn awaits_first(&self) -> bool {
        self.awaits_first
    }

    /// The last sign of life of an incarnation that a report gave; `None` without any report.
    pub(crate) fn last_of(&self, owner: Owner) -> Option<BootTime> {
        self.unheard_since(owner).or(self.reported_at).filter(|_| !self.awaits_first)
    }

    /// The leader sends no reports.
    pub fn unknown(&mut self) {
        *self = SignsOfLife::default();
    }

    /// When the leader last reported.
    #[must_use]
    pub fn reported_at(&self) -> Option<BootTime> {
        self.reported_at
    }

    /// Since when nothing was heard of the incarnation, if the leader said so.
    #[must_use]
    pub fn unheard_since(&self, owner: Owner) -> Option<BootTime> {
        self.unheard.get(&owner.node).filter(|(known, _)| *known == owner.incarnation).map(|(_, since)| *since)
    }

    /// From when on nobody may be reported as online at the node without other proof, under leases of these terms.
    #[must_use]
    pub fn doubted_from(&self, node: NodeId, terms: LeaseTerms) -> Option<BootTime> {
        if self.awaits_first {
            return Some(BootTime(0));
        }
        let reported_at = self.reported_at?;
        let heard_at = self.unheard.get(&node).map_or(reported_at, |(_, since)| reported_at.min(*since));
        Some(heard_at.plus_ms(terms.lease_ms() + UNHEARD_MS_MAX))
    }

    /// The first moment at which any node is doubted.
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
