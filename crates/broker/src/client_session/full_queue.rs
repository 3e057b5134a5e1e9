//! Handles messages that do not fit into a session's in-memory queue.

use crate::client_session::ClientSession;
use rollcall_session::{Delivery, QueueLimits};

impl ClientSession {
    /// Returns true if a QoS 1 or 2 message of this size would be dropped.
    pub(crate) fn is_full(&self, bytes: usize, limits: QueueLimits) -> bool {
        let waiting = self.inner.lock().session.queue_usage(false);
        waiting.messages >= limits.messages || (waiting.messages > 0 && waiting.bytes + bytes > limits.bytes)
    }

    /// Drops the oldest messages until the delivery fits, and returns how many were dropped.
    pub(crate) fn drop_oldest_for(&self, delivery: &Delivery, limits: QueueLimits) -> usize {
        self.inner.lock().session.drop_oldest_for(delivery, limits)
    }

    /// Records that the full queue dropped a message. Returns true only the first time for this session.
    pub(crate) fn record_overflow(&self) -> bool {
        !std::mem::replace(&mut self.inner.lock().has_overflowed, true)
    }
}
