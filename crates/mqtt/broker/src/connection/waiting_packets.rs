//! Tells a takeover or a drain that closing a connection would drop packets that its node has already read.

use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug, Default)]
pub struct WaitingPackets {
    publishes: AtomicBool,
    disconnect: AtomicBool,
    overdue: AtomicBool,
}

impl WaitingPackets {
    #[inline]
    pub fn set_publishes(&self, are_waiting: bool) {
        self.publishes.store(are_waiting, Ordering::Release);
    }

    pub(crate) fn set_disconnect(&self) {
        self.disconnect.store(true, Ordering::Release);
    }

    /// Call it once the release is queued, because the next claim may follow at once.
    pub(crate) fn clear(&self) {
        self.set_publishes(false);
        self.disconnect.store(false, Ordering::Release);
    }

    /// Returns false if they were already overdue.
    pub(crate) fn set_overdue(&self) -> bool {
        !self.overdue.swap(true, Ordering::AcqRel)
    }

    /// Returns true if a takeover is about to drop the packets, so they must not wait for a subscription any longer.
    #[must_use]
    pub fn are_overdue(&self) -> bool {
        self.overdue.load(Ordering::Acquire)
    }

    pub(crate) fn has_disconnect(&self) -> bool {
        self.disconnect.load(Ordering::Acquire)
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.publishes.load(Ordering::Acquire) && !self.has_disconnect()
    }
}
