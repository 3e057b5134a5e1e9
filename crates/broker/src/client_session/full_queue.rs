//! The queue in memory at its limits.

use crate::client_session::ClientSession;
use rollcall_session::{Delivery, QueueLimits};

impl ClientSession {
    /// Whether a QoS 1 or 2 message of this size would be dropped.
    pub(crate) fn is_full(&self, bytes: usize, limits: QueueLimits) -> bool {
        let waiting = self.inner.lock().session.waiting(false);
        waiting.messages >= limits.messages || (waiting.messages > 0 && waiting.bytes + bytes > limits.bytes)
    }

    /// Makes space for a message, and returns how many older ones it dropped.
    pub(crate) fn drop_oldest_for(&self, delivery: &Delivery, limits: QueueLimits) -> usize {
        self.inner.lock().session.drop_oldest_for(delivery, limits)
    }

    /// Returns true the first time.
    pub(crate) fn note_overflow(&self) -> bool {
        !std::mem::replace(&mut self.inner.lock().has_overflowed, true)
    }
}
