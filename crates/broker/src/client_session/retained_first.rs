//! Orders a session's retained messages before its live messages, and limits their share of the queue. The supporting
//! data structures are in `client_session/held_back.rs`.

use crate::client_session::{ClientSession, Inner, Over, ease, held_back::HeldBack};
use rollcall_session::{Delivery, Filled, Offered, QueueLimits};
use rollcall_types::BootTime;
use std::{sync::atomic::Ordering, time::Duration};

/// The result of offering a retained message to a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OfferedRetained {
    Queued,
    /// The message was skipped because the client has received, or will receive, a newer one on the topic.
    Overtaken,
    /// The queue has no capacity, or the message may no longer be the newest. The caller must read it again later.
    NotNow,
}

impl ClientSession {
    /// Starts tracking superseded topics, until [`ClientSession::end_reading`]. Topics that are already tracked are
    /// preserved unless the set has overflowed.
    pub(crate) fn read_retained(&self) {
        let mut inner = self.inner.lock();
        if inner.overtaken.as_ref().is_none_or(|overtaken| overtaken.has_lost_count()) {
            inner.overtaken = Some(Box::default());
        }
    }

    /// Returns true if the client has received, or will receive, this topic's retained message or a newer one as a live
    /// message.
    pub(crate) fn is_overtaken(&self, topic: &str) -> bool {
        self.inner.lock().is_overtaken(topic) == Some(true)
    }

    /// Stops tracking superseded topics, after all retained messages that were read are queued or discarded.
    pub(crate) fn end_reading(&self) {
        self.inner.lock().overtaken = None;
    }

    /// Returns true if a retained message fits. Retained messages use only the lower half of the queue, which leaves
    /// space for live messages and causes no backpressure.
    pub(crate) fn has_room_for_retained(&self, limits: QueueLimits) -> bool {
        self.inner.lock().has_room_for_retained(limits)
    }

    /// Queues a retained message ahead of the held-back live messages. Skips it if a newer message on its topic has
    /// superseded it.
    pub(crate) fn deliver_retained(
        &self,
        delivery: Delivery,
        limits: QueueLimits,
        now: BootTime,
    ) -> Result<OfferedRetained, Over> {
        let waker = {
            let mut inner = self.inner.lock();
            if inner.over {
                return Err(Over);
            }
            match inner.is_overtaken(&delivery.message.topic) {
                Some(true) => return Ok(OfferedRetained::Overtaken),
                None => return Ok(OfferedRetained::NotNow),
                Some(false) => {}
            }
            if !inner.has_room_for_retained(limits) {
                return Ok(OfferedRetained::NotNow);
            }
            match inner.session.offer(delivery, limits, now) {
                Offered::Queued | Offered::QueuedInsteadOf(_) => {}
                Offered::Full => return Ok(OfferedRetained::NotNow),
                Offered::NotKept => return Err(Over),
            }
            self.heavy.store(inner.is_heavy(), Ordering::Relaxed);
            inner.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(OfferedRetained::Queued)
    }

    /// Starts holding back live messages. Each call needs a matching [`ClientSession::let_go`]. Returns true for the
    /// first hold.
    pub(crate) fn hold_back(&self) -> bool {
        let mut inner = self.inner.lock();
        let is_first = inner.held_back.is_none();
        inner.held_back.get_or_insert_default().hold();
        is_first
    }

    /// Releases one hold. After the last hold, queues the held-back messages and returns the number of messages
    /// dropped.
    pub(crate) fn let_go(&self, limits: QueueLimits, now: BootTime) -> usize {
        self.let_go_if(HeldBack::let_go, limits, now)
    }

    /// Releases all holds if live messages have been held back for at least `longest`. Returns the number of messages
    /// dropped.
    pub(crate) fn let_go_after(&self, longest: Duration, limits: QueueLimits, now: BootTime) -> usize {
        self.let_go_if(|held_back| held_back.waits_for() >= longest, limits, now)
    }

    fn let_go_if(&self, is_over: impl FnOnce(&mut HeldBack) -> bool, limits: QueueLimits, now: BootTime) -> usize {
        self.resume_reading();
        let (dropped, waker, spell) = {
            let mut inner = self.inner.lock();
            if !inner.held_back.as_mut().is_some_and(|held_back| is_over(held_back)) {
                return 0;
            }
            let waiting = inner.held_back.take().map_or_else(Vec::new, |held_back| held_back.into_waiting());
            if inner.over {
                return 0;
            }
            let mut dropped = 0;
            for delivery in waiting {
                dropped += match inner.queue_live(delivery, limits, now) {
                    Offered::Queued => 0,
                    Offered::QueuedInsteadOf(others) => others,
                    Offered::Full | Offered::NotKept => 1,
                };
            }
            (dropped, inner.waker.take(), inner.eased())
        };
        ease(spell);
        if let Some(waker) = waker {
            waker.wake();
        }
        dropped
    }
}

impl Inner {
    /// Returns `None` if the result is unknown. A message published after the SUBACK may already be in the retained
    /// store; the client receives it only once, as a live message.
    fn is_overtaken(&self, topic: &str) -> Option<bool> {
        if self.held_back.as_ref().is_some_and(|held_back| held_back.has_retained(topic)) {
            return Some(true);
        }
        self.overtaken.as_ref().map_or(Some(false), |overtaken| overtaken.has(topic))
    }

    fn has_room_for_retained(&self, limits: QueueLimits) -> bool {
        let queued = self.session.waiting(true);
        let held_back = self.held_back.as_ref().map_or_else(Filled::default, |held_back| held_back.filled(false));
        queued.leaves_room(limits.half()) && (queued + held_back).leaves_room(limits)
    }

    /// Adds a live message to the session's queue, and records its topic if it supersedes a retained message.
    pub(super) fn queue_live(&mut self, delivery: Delivery, limits: QueueLimits, now: BootTime) -> Offered {
        let Some(overtaken) = self.overtaken.as_mut().filter(|_| delivery.message.retain) else {
            return self.session.offer(delivery, limits, now);
        };
        let message = delivery.message.clone();
        let offered = self.session.offer(delivery, limits, now);
        if matches!(offered, Offered::Queued | Offered::QueuedInsteadOf(_)) {
            overtaken.note(&message.topic);
        }
        offered
    }
}
