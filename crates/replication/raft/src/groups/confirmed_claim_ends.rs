//! Remembers the ended claims whose owning node has confirmed that it knows of the end, so that the node is not
//! notified twice.

use parking_lot::Mutex;
use rollcall_types::{Epoch, PartitionId};
use std::collections::{BTreeSet, VecDeque};

/// Capacity of the cache. The oldest entries are evicted, and their owners are notified again if needed.
const CONFIRMED_MAX: usize = 10_000;

#[derive(Default)]
pub(crate) struct ConfirmedClaimEnds {
    confirmed: Mutex<ConfirmedSet>,
}

#[derive(Default)]
struct ConfirmedSet {
    claims: BTreeSet<(PartitionId, Epoch)>,
    /// Insertion order, oldest first.
    order: VecDeque<(PartitionId, Epoch)>,
}

impl ConfirmedClaimEnds {
    pub(crate) fn is_confirmed(&self, partition: PartitionId, epoch: Epoch) -> bool {
        self.confirmed.lock().claims.contains(&(partition, epoch))
    }

    pub(crate) fn record(&self, partition: PartitionId, epoch: Epoch) {
        let ConfirmedSet { claims, order } = &mut *self.confirmed.lock();
        if claims.insert((partition, epoch)) {
            order.push_back((partition, epoch));
        }

        if order.len() > CONFIRMED_MAX
            && let Some(oldest) = order.pop_front()
        {
            claims.remove(&oldest);
        }
    }
}
