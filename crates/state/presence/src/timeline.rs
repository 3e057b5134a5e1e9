//! Tracks the log index and cluster time of the entry being applied, and stamps new feed entries with both.

use crate::{
    ConnectionDetails, LastWills, OwedWills,
    feed::{Feed, Transition},
};
use rollcall_types::{ClientId, ClusterTime, DisconnectReason, Epoch, Incarnation, LogIndex, NodeId, Owner};
use serde::{Deserialize, Serialize};

/// An alert enlarges a full feed instead of evicting an entry that is younger than this. The leader shrinks it later.
const PROTECTED_MS: u64 = 600_000;
/// Alerts do not enlarge a feed beyond this number of entries.
const ENLARGED_ENTRIES_MAX: u32 = 1 << 20;

/// The initial limits of a partition's state. All replicas of a partition must use the same values.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionLimits {
    /// Maximum number of entries in the feed. A consumer that falls further behind gets a gap error.
    pub feed_entries_max: u32,
    /// Maximum age of feed entries, in milliseconds of cluster time. Older entries are evicted when the next log entry
    /// is applied.
    pub feed_age_ms_max: u64,
}

/// The log index, the cluster time and the feed. They advance together and never move backwards.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Timeline {
    pub(crate) applied: LogIndex,
    pub(crate) time: ClusterTime,
    pub(crate) feed: Feed,
    /// `None` between log entries, and without fleets.
    #[serde(skip)]
    pub(crate) observed: Option<Vec<ObservedTransition>>,
    /// Snapshots store these in a separate section.
    #[serde(skip)]
    pub(crate) owed_wills: OwedWills,
    /// Snapshots store these in a separate section too.
    #[serde(skip)]
    pub(crate) last_wills: LastWills,
}

/// A connect or disconnect in the log entry that is being applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObservedTransition {
    pub client_id: ClientId,
    pub epoch: Epoch,
    pub owner: Owner,
    pub details: ConnectionDetails,
    /// `None` for a connect.
    pub ended: Option<DisconnectReason>,
}

impl Timeline {
    pub(crate) fn new(limits: PartitionLimits) -> Timeline {
        let feed = Feed::new(limits.feed_entries_max, limits.feed_age_ms_max);
        Timeline::at(LogIndex(0), ClusterTime(0), feed)
    }

    pub(crate) fn at(applied: LogIndex, time: ClusterTime, feed: Feed) -> Timeline {
        let owed_wills = OwedWills::default();
        Timeline { applied, time, feed, observed: None, owed_wills, last_wills: LastWills::default() }
    }

    /// Advances to a log entry. An index or time lower than the last applied one is raised to that value.
    pub(crate) fn advance(&mut self, index: LogIndex, at: ClusterTime) {
        self.applied = self.applied.max(index);
        self.time = self.time.max(at);
        self.feed.evict_expired(self.time);
    }

    /// Appends a transition to the feed at the current index and time, with the details of the connection that it
    /// begins or ends.
    pub(crate) fn record(
        &mut self,
        client_id: &ClientId,
        (epoch, owner): (Epoch, Owner),
        transition: Transition,
        facts: Option<&ConnectionDetails>,
    ) {
        if let (Some(observed), Some(details)) = (&mut self.observed, facts) {
            let ended = if let Transition::Disconnected(reason) = transition { Some(reason) } else { None };
            let client_id = client_id.clone();
            let details = details.clone();
            observed.push(ObservedTransition { client_id, epoch, owner, details, ended });
        }

        let is_will = transition.will().is_some();
        let entry =
            self.feed.push(self.applied, self.time, client_id.clone(), (epoch, owner), transition, facts.cloned());
        if is_will {
            self.owed_wills.add(&entry);
        } else {
            self.owed_wills.leave_to_successor(&entry);
        }

        // Both began with the same format.
        if self.owed_wills.covers(entry.position) {
            self.last_wills.observe(&entry);
        }
    }

    pub(crate) fn record_alert(&mut self, client_id: &ClientId, content: Box<[u8]>) {
        let now = self.time;
        let feed = &mut self.feed;
        let evicted = feed.newest_evicted_by_limit(feed.entries_max.saturating_sub(1));
        if evicted.is_some_and(|at| now.since(at) <= PROTECTED_MS) && feed.entries_max < ENLARGED_ENTRIES_MAX {
            feed.entries_max += 1;
        }

        let no_claim = (Epoch(0), Owner { node: NodeId(0), incarnation: Incarnation(0) });
        self.record(client_id, no_claim, Transition::Alert(content), None);
    }
}
