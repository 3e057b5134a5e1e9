//! Tracks what the components of this node need from the partitions' feeds, beyond the entries that a replica selects
//! for the node.

use rollcall_types::{LogIndex, PartitionId};
use std::{collections::BTreeMap, time::Duration};
use tokio::{sync::watch, time::Instant};

/// How long a feed stays unfiltered after its last consumer has left, so that repeated requests cause one switch.
const UNFILTERED_LINGER: Duration = Duration::from_secs(2);

pub(crate) struct FeedDemands(BTreeMap<PartitionId, watch::Sender<FeedDemand>>);

#[derive(Clone, Copy, Default)]
pub(crate) struct FeedDemand {
    guards: usize,
    released_at: Option<Instant>,
    /// A caller waits until the node has read the feed through this log entry.
    pub(crate) awaited_index: Option<LogIndex>,
}

/// Keeps one partition's feed unfiltered on this node.
pub(crate) struct UnfilteredGuard<'a>(&'a watch::Sender<FeedDemand>);

impl FeedDemand {
    pub(crate) fn is_unfiltered(&self) -> bool {
        self.guards > 0 || self.released_at.is_some_and(|at| at.elapsed() < UNFILTERED_LINGER)
    }
}

impl FeedDemands {
    pub(crate) fn new(partitions: u16) -> Self {
        FeedDemands((0..partitions).map(|partition| (PartitionId(partition), watch::Sender::default())).collect())
    }

    pub(crate) fn watch(&self, partition: PartitionId) -> Option<watch::Receiver<FeedDemand>> {
        self.0.get(&partition).map(watch::Sender::subscribe)
    }

    pub(crate) fn unfiltered(&self, partition: PartitionId) -> Option<UnfilteredGuard<'_>> {
        self.0.get(&partition).map(UnfilteredGuard::new)
    }

    pub(crate) fn all_unfiltered(&self) -> Vec<UnfilteredGuard<'_>> {
        self.0.values().map(UnfilteredGuard::new).collect()
    }

    pub(crate) fn request_index(&self, partition: PartitionId, index: LogIndex) {
        let Some(demand) = self.0.get(&partition) else { return };
        demand.send_if_modified(|demand| {
            let is_later = Some(index) > demand.awaited_index;
            demand.awaited_index = demand.awaited_index.max(Some(index));
            is_later
        });
    }

    /// Wakes the watchers after a change of the local replicas or of the switch for filtered feeds.
    pub(crate) fn notify(&self) {
        self.0.values().for_each(|demand| demand.send_modify(|_| {}));
    }
}

impl<'a> UnfilteredGuard<'a> {
    fn new(demand: &'a watch::Sender<FeedDemand>) -> Self {
        demand.send_if_modified(|demand| {
            let was_filtered = !demand.is_unfiltered();
            demand.guards += 1;
            was_filtered
        });
        UnfilteredGuard(demand)
    }
}

impl Drop for UnfilteredGuard<'_> {
    fn drop(&mut self) {
        self.0.send_if_modified(|demand| {
            demand.guards -= 1;
            demand.released_at = Some(Instant::now());
            false
        });
    }
}
