//! What the partition's fleets need: every connect and disconnect, and a place in the feed for their alerts.

use crate::{ObservedTransition, PartitionState, Transition};
use rollcall_types::{ClientId, ClusterTime, Epoch, Incarnation, NodeId, Owner};

/// An alert enlarges a full feed instead of evicting an entry that is younger than this. The leader shrinks it later.
const PROTECTED_MS: u64 = 600_000;
/// Alerts do not enlarge a feed beyond this number of entries.
const ENLARGED_ENTRIES_MAX: u32 = 1 << 20;

impl PartitionState {
    /// Collects connects and disconnects until [`Self::take_observed`]. The feed cannot serve this purpose, because one
    /// log entry can overflow it.
    pub fn start_observing(&mut self) {
        self.timeline.observed = Some(Vec::new());
    }

    pub fn take_observed(&mut self) -> Vec<ObservedTransition> {
        self.timeline.observed.take().unwrap_or_default()
    }

    /// Appends a [`Transition::Alert`], as a part of the log entry that was applied last.
    pub fn append_alert(&mut self, client_id: &ClientId, content: Box<[u8]>) {
        let (now, feed) = (self.timeline.time, &mut self.timeline.feed);
        let evicted = feed.newest_evicted_by_limit(feed.entries_max.saturating_sub(1));
        if evicted.is_some_and(|at| now.since(at) <= PROTECTED_MS) && feed.entries_max < ENLARGED_ENTRIES_MAX {
            feed.entries_max += 1;
        }
        let no_claim = (Epoch(0), Owner { node: NodeId(0), incarnation: Incarnation(0) });
        self.timeline.record(client_id, no_claim, Transition::Alert(content), None);
    }

    /// Returns the number of alerts in the feed. Scans all its entries.
    #[must_use]
    pub fn alerts_in_feed(&self) -> u32 {
        self.timeline.feed.entries.iter().map(|entry| u32::from(matches!(entry.transition, Transition::Alert(_)))).sum()
    }

    /// Schedules the expiry of records that [`Self::apply_keeping`] may have kept.
    pub fn release_records(&mut self, offline_since: ClusterTime) {
        self.forgetting.record_offline(offline_since);
    }
}
