//! Queues what was read from the session's inbox in order with QoS 0 messages, and reports acknowledgements to it.

use super::Session;
use crate::{Delivery, InboxProgressReport, QueueLimits};
use rollcall_types::QoS;

/// Queue limits that reject nothing, for messages that were already checked against the real limits elsewhere.
const UNLIMITED: QueueLimits = QueueLimits { messages: usize::MAX, bytes: usize::MAX };

impl Session {
    /// Queues items read from the inbox and advances the read position to `next`. An item without a delivery stands for
    /// a PUBREL that must be sent. The caller must limit the number of items, because the queue limits do not apply.
    pub fn enqueue_from_inbox(&mut self, items: Vec<(u64, Option<Delivery>)>, next: u64) {
        for (number, delivery) in items {
            self.release_held(number);
            let Some(inbox) = &mut self.inbox else { return };
            inbox.push_unsent(number, delivery.as_ref().map(|delivery| delivery.qos));

            if let Some(mut delivery) = delivery {
                // A QoS 0 message from the inbox waits as QoS 1, so that it is not evicted and counts as read ahead.
                delivery.qos = delivery.qos.max(QoS::AtLeastOnce);
                self.queue.offer(delivery, UNLIMITED);
            }
        }

        if let Some(inbox) = &mut self.inbox {
            inbox.advance_read_position(next);
        }

        self.release_held(next);
    }

    /// Makes later QoS 0 messages wait for the messages that are in the inbox now. The caller must then call
    /// [`Self::resolve_barriers`].
    pub fn place_barrier(&mut self) {
        self.barriers.get_or_insert_default().place();
    }

    /// Returns how many times `place_barrier` has been called to make QoS 0 messages wait for the inbox.
    #[must_use]
    pub fn barriers_placed(&self) -> u64 {
        self.barriers.as_ref().map_or(0, |barriers| barriers.placed())
    }

    /// Returns how many of the placed barriers have their inbox position.
    #[must_use]
    pub fn barriers_resolved(&self) -> u64 {
        self.barriers.as_ref().map_or(0, |barriers| barriers.resolved())
    }

    /// Supplies the inbox position for the first `placed` calls to `place_barrier`: the QoS 0 messages that they hold
    /// back wait until the inbox has been read up to `end`. `end` must be the end of the inbox as observed after those
    /// calls.
    pub fn resolve_barriers(&mut self, placed: u64, end: u64) {
        if let (Some(barriers), Some(inbox)) = (&mut self.barriers, &self.inbox) {
            barriers.resolve(placed, end);
            self.release_held(inbox.next_read());
        }
    }

    /// Returns true if a QoS 0 message on this topic waits behind a barrier whose position is not known yet. A message
    /// that enters the inbox now could be sent before it.
    #[must_use]
    pub fn may_be_overtaken(&self, topic: &str) -> bool {
        self.barriers.as_ref().is_some_and(|barriers| barriers.holds_unresolved(topic))
    }

    fn release_held(&mut self, read: u64) {
        while let Some(delivery) = self.barriers.as_mut().and_then(|barriers| barriers.release(read)) {
            self.queue.offer(delivery, UNLIMITED);
        }
    }

    /// Records that the inbox limits unacknowledged messages by count instead of by their range of message numbers, so
    /// that one old unacknowledged message does not block later ones.
    pub fn bound_unreported_by_count(&mut self) {
        if let Some(inbox) = &mut self.inbox {
            inbox.bound_by_count();
        }
    }

    /// Removes and returns the acknowledgements that have not been reported to the inbox yet. Returns `None` if the
    /// session has no inbox.
    pub fn take_report(&mut self) -> Option<InboxProgressReport> {
        self.inbox.as_mut().map(|inbox| inbox.take_report())
    }

    /// Queues the packets that were deferred until the inbox committed the acknowledgements in `report`.
    pub fn report_committed(&mut self, report: &InboxProgressReport) {
        if let (Some(inbox), Some(link)) = (&mut self.inbox, &mut self.connection) {
            inbox.handle_report_committed(report, &mut link.responses);
        }
    }
}
