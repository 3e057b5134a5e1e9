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
        let mut inner = self.inner.lock();
        let limits = inner.extended_limits(limits);
        inner.session.drop_oldest_for(delivery, limits)
    }

    /// Raises the message limit by one for a message from a source, if the node has memory for that.
    pub(crate) fn extend_queue(&self, limits: QueueLimits, has_memory: bool) {
        let mut inner = self.inner.lock();
        inner.extension = inner.extension.saturating_add(u32::from(has_memory));
        // The last third holds what the source publishes before it checks again.
        inner.is_extension_exhausted = !has_memory || inner.session.queue_usage(false).bytes > limits.bytes / 3 * 2;
    }

    /// Returns true if sources are extending the queue, and have space to continue.
    pub(crate) fn can_extend_further(&self) -> bool {
        let inner = self.inner.lock();
        inner.extension > 0 && !inner.is_extension_exhausted
    }

    /// Records that the full queue dropped messages. Returns true only the first time for this session.
    pub(crate) fn record_overflow(&self, dropped: usize) -> bool {
        let count = &mut self.inner.lock().dropped_count;
        std::mem::replace(count, count.saturating_add(u32::try_from(dropped).unwrap_or(u32::MAX))) == 0
    }

    pub(crate) fn dropped_count(&self) -> u32 {
        self.inner.lock().dropped_count
    }
}
