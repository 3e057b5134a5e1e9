//! Tracks the partitions whose retained wills this node, as their leader, has all queued for the store.

use parking_lot::Mutex;
use rollcall_types::PartitionId;
use std::collections::BTreeSet;
use tokio::sync::Notify;

#[derive(Default)]
pub struct QueuedWills {
    state: Mutex<State>,
    pub serving_started: Notify,
}

#[derive(Default)]
struct State {
    rejected: u64,
    complete: BTreeSet<PartitionId>,
}

impl QueuedWills {
    /// Returns the number of due wills that the store's queues did not accept.
    #[must_use]
    pub fn rejected_count(&self) -> u64 {
        self.state.lock().rejected
    }

    /// Records a repair of the partition's wills that began at this [`Self::rejected_count`].
    pub fn record_repaired(&self, partition: PartitionId, rejected: u64) {
        let mut state = self.state.lock();
        if state.rejected == rejected {
            state.complete.insert(partition);
        }
    }

    /// Records that this node may skip wills of the partition, for example as a follower.
    pub fn record_incomplete(&self, partition: PartitionId) {
        self.state.lock().complete.remove(&partition);
    }

    pub(crate) fn record_rejected(&self) {
        let mut state = self.state.lock();
        state.rejected += 1;
        state.complete.clear();
    }

    pub(crate) fn is_complete(&self, partition: PartitionId) -> bool {
        self.state.lock().complete.contains(&partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_does_not_cover_a_will_that_was_rejected_after_its_start() {
        let wills = QueuedWills::default();
        let partition = PartitionId(0);
        wills.record_repaired(partition, 0);
        wills.record_rejected();
        wills.record_repaired(partition, 0);
        assert!(!wills.is_complete(partition));

        wills.record_repaired(partition, wills.rejected_count());
        assert!(wills.is_complete(partition));
    }
}
