//! What is retained comes before the live messages of a session: room for it, and who waits for it. What is held back, and the
//! topics that were overtaken, are in `client_session/held_back.rs`.

use crate::client_session::{ClientSession, Inner, Over, ease, held_back::HeldBack};
use rollcall_session::{Delivery, Filled, Offered, QueueLimits};
use rollcall_types::BootTime;
use std::{sync::atomic::Ordering, time::Duration};

/// What became of a retained message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OfferedRetained {
    /// It waits.
    Queued,
    /// Its topic has a newer one, which the client gets or has.
    Overtaken,
    /// There is no room for it, or nobody knows whether it is still the newest: read it again later.
    NotNow,
}

impl ClientSession {
    /// What is retained is read from now on, until [`ClientSession::end_reading`]. What was noted before that is known on.
    pub(crate) fn read_retained(&self) {
        let mut inner = self.inner.lock();
        if inner.overtaken.as_ref().is_none_or(|overtaken| overtaken.has_lost_count()) {
            inner.overtaken = Some(Box::default());
        }
    }

    /// Whether the client gets, or has, a newer retained message of the topic, or this one live.
    pub(crate) fn is_overtaken(&self, topic: &str) -> bool {
        self.inner.lock().is_overtaken(topic) == Some(true)
    }

    /// All that was read is queued, or given up.
    pub(crate) fn end_reading(&self) {
        self.inner.lock().overtaken = None;
    }

    /// There is room for a retained message: in the lower half of the queue, so that they leave the other half to live ones
    /// and nobody who publishes waits for them.
    pub(crate) fn has_room_for_retained(&self, limits: QueueLimits) -> bool {
        self.inner.lock().has_room_for_retained(limits)
    }

    /// A retained message: before all live ones that wait for it. One that a newer message of its topic has overtaken is
    /// passed over.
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

    /// Live messages wait from now on. Each call needs one of [`ClientSession::let_go`]. True when none waited before.
    pub(crate) fn hold_back(&self) -> bool {
        let mut inner = self.inner.lock();
        let is_first = inner.held_back.is_none();
        inner.held_back.get_or_insert_default().hold();
        is_first
    }

    /// What is retained is in the queue. What waited for it follows; the number of messages that found no place.
    pub(crate) fn let_go(&self, limits: QueueLimits, now: BootTime) -> usize {
        self.let_go_if(HeldBack::let_go, limits, now)
    }

    /// Live messages have waited so long that they wait no more, whatever they waited for.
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
    /// `None` when nobody knows. What was published after the SUBACK may stand in the store already: it comes once, as the
    /// live message it is.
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

    /// A live message into the session's own queue.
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
