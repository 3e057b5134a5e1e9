//! Caches the ended claims whose owners have confirmed the end, so that no owner is notified twice.

use parking_lot::Mutex;
use rollcall_types::{Epoch, PartitionId};
use std::collections::{BTreeSet, VecDeque};

/// Capacity of the cache. The oldest entries are evicted, and their owners are notified again if needed.
const HEARD_MAX: usize = 10_000;

#[derive(Default)]
pub(crate) struct HeardEndings {
    heard: Mutex<Heard>,
}

#[derive(Default)]
struct Heard {
    endings: BTreeSet<(PartitionId, Epoch)>,
    /// Insertion order, oldest first.
    order: VecDeque<(PartitionId, Epoch)>,
}

impl HeardEndings {
    pub(crate) fn is_heard(&self, partition: PartitionId, epoch: Epoch) -> bool {
        self.heard.lock().endings.contains(&(partition, epoch))
    }

    pub(crate) fn note(&self, partition: PartitionId, epoch: Epoch) {
        let Heard { endings, order } = &mut *self.heard.lock();
        if endings.insert((partition, epoch)) {
            order.push_back((partition, epoch));
        }
        if order.len() > HEARD_MAX
            && let Some(oldest) = order.pop_front()
        {
            endings.remove(&oldest);
        }
    }
}
