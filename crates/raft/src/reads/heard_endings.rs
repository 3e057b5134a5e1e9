//! The ends of claims that their owners have confirmed, so that no owner is asked twice.

use parking_lot::Mutex;
use rollcall_types::{Epoch, PartitionId};
use std::collections::{BTreeSet, VecDeque};

/// Endings that owners are known to have heard of; beyond it the oldest are asked about again.
const HEARD_MAX: usize = 10_000;

/// What owners have heard of.
#[derive(Default)]
pub(crate) struct HeardEndings {
    heard: Mutex<Heard>,
}

#[derive(Default)]
struct Heard {
    endings: BTreeSet<(PartitionId, Epoch)>,
    /// The oldest first.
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
