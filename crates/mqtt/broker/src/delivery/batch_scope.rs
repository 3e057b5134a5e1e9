//! Lets a caller handle several messages as one batch. The module `batch` describes what they share.

use crate::{batch, delivery::LocalDelivery};
use rollcall_types::BootTime;
use std::marker::PhantomData;

/// The publishes and deliveries after which a batch should end, so that a large fan-out delays no other client for long.
const OPERATIONS_MAX: usize = 4096;

/// This thread's open batch. Dropping it charges and counts its messages, and wakes their subscribers.
pub struct Batch<'a> {
    delivery: &'a LocalDelivery,
    _not_send: PhantomData<*const ()>,
}

impl LocalDelivery {
    /// Runs `work` as one batch. Batches do not nest.
    pub fn in_batch<R>(&self, work: impl FnOnce(&Batch<'_>) -> R) -> R {
        batch::open();
        work(&Batch { delivery: self, _not_send: PhantomData })
    }
}

impl Batch<'_> {
    /// Returns the same time throughout the batch.
    #[inline]
    #[must_use]
    pub fn now(&self) -> BootTime {
        batch::now(&*self.delivery.lease)
    }

    #[inline]
    #[must_use]
    pub fn is_full(&self) -> bool {
        batch::operations() >= OPERATIONS_MAX
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        batch::close(&*self.delivery.admission, |counts| self.delivery.metrics.record_batch(&counts));
    }
}
