//! Orders a session's retained messages before its live messages, and limits their share of the queue. The supporting
//! data structures are in `client_session/held_back.rs`.

use crate::{
    client_session::{
        ClientSession, Inner, SessionClosed, bounds::QueueBounds, end_congestion, held_back::HeldBackQueue,
    },
    order_timeouts::OrderWait,
};
use rollcall_session::{Delivery, OfferResult, QueueLimits, QueueUsage};
use rollcall_types::{BootTime, Message};
use std::{sync::atomic::Ordering, task::Waker, time::Duration};

/// The result of offering a retained message to a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RetainedOfferResult {
    Queued,
    /// The message was skipped because the client has received, or will receive, a newer one on the topic.
    Superseded,
    /// The queue has no capacity, or the message may no longer be the newest. The caller must read it again later.
    RetryLater,
}

impl ClientSession {
    /// Starts tracking the topics whose retained message is outdated by a live message, until
    /// [`ClientSession::end_retained_read`]. Topics that are already tracked are kept, unless there were too many to
    /// track.
    pub(crate) fn begin_retained_read(&self, subscribe: u64) {
        if let Some(superseded) = &mut self.inner.lock().superseded {
            superseded.begin_read(subscribe);
        }
    }

    /// Returns true if the client has received, or will receive, this topic's retained message or a newer one as a live
    /// message.
    pub(crate) fn is_superseded(&self, topic: &str) -> bool {
        self.inner.lock().is_superseded(topic) == Some(true)
    }

    /// Call it before the client's retained message is stored, because a pending read may then return it.
    pub(crate) fn record_own_retained(&self, message: &Message) {
        if let Some(superseded) = &mut self.inner.lock().superseded {
            superseded.insert_own(message);
        }
    }

    /// Returns true if the client published this stored message after the SUBSCRIBE with that number.
    pub(crate) fn is_own_since(&self, subscribe: u64, message: &Message) -> bool {
        self.inner.lock().superseded.as_ref().is_some_and(|superseded| superseded.is_own_since(subscribe, message))
    }

    pub(crate) fn count_subscribe(&self) {
        if let Some(superseded) = &mut self.inner.lock().superseded {
            superseded.subscribe += 1;
        }
    }

    /// Returns a number that is valid while the caller has a hold.
    pub(crate) fn latest_subscribe(&self) -> u64 {
        self.inner.lock().superseded.as_ref().map_or(0, |superseded| superseded.subscribe)
    }

    /// Call it after all retained messages of a subscription are queued or discarded.
    pub(crate) fn end_retained_read(&self) {
        if let Some(superseded) = &mut self.inner.lock().superseded {
            superseded.end_read();
        }
    }

    /// Returns true if a retained message fits. Retained messages use only the lower half of the queue, which leaves
    /// space for live messages and causes no backpressure.
    pub(crate) fn has_capacity_for_retained(&self, bounds: QueueBounds) -> bool {
        self.inner.lock().has_capacity_for_retained(bounds)
    }

    /// Queues a retained message ahead of the held-back live messages. Skips it if a newer message on its topic has
    /// superseded it.
    pub(crate) fn deliver_retained(
        &self,
        delivery: Delivery,
        bounds: QueueBounds,
        now: BootTime,
    ) -> Result<RetainedOfferResult, SessionClosed> {
        let waker = {
            let mut inner = self.inner.lock();
            if inner.ended {
                return Err(SessionClosed);
            }

            match inner.is_superseded(&delivery.message.topic) {
                Some(true) => return Ok(RetainedOfferResult::Superseded),
                None => return Ok(RetainedOfferResult::RetryLater),
                Some(false) => {}
            }

            if !inner.has_capacity_for_retained(bounds) {
                return Ok(RetainedOfferResult::RetryLater);
            }

            match inner.session.offer_retained(delivery, bounds.max(), now) {
                OfferResult::Queued | OfferResult::QueuedWithEvictions(_) => {}
                OfferResult::Full => return Ok(RetainedOfferResult::RetryLater),
                OfferResult::NotStored => return Err(SessionClosed),
            }

            inner.mark_retained_queued();
            self.memory_charged.store(inner.is_memory_charged(), Ordering::Relaxed);
            inner.waker.take()
        };

        if let Some(waker) = waker {
            waker.wake();
        }

        Ok(RetainedOfferResult::Queued)
    }

    /// Starts delaying live messages so that retained messages go first. Each call needs a matching
    /// [`ClientSession::release_hold`]. Returns true if they were not already being delayed.
    pub(crate) fn hold_back(&self) -> bool {
        let mut inner = self.inner.lock();
        let is_first = inner.held_back.is_none();
        inner.held_back.get_or_insert_default().add_hold();
        inner.superseded.get_or_insert_default().holds += 1;
        is_first
    }

    /// Returns true while live messages wait for a SUBACK or for retained messages. Their release wakes the task.
    pub(crate) fn is_holding_back(&self, connection: u64, waker: &Waker) -> bool {
        let mut inner = self.inner.lock();
        let is_holding = inner.held_back.is_some() && inner.connection_number == Some(connection);
        if is_holding {
            inner.waker = Some(waker.clone());
        }
        is_holding
    }

    /// Undoes one call to `hold_back`. If it was the last, queues the delayed live messages and returns the number of
    /// messages dropped.
    pub(crate) fn release_hold(&self, limits: QueueLimits, now: BootTime) -> usize {
        self.inner.lock().superseded.take_if(|superseded| {
            superseded.holds -= 1;
            superseded.holds == 0
        });
        self.release_held_back_if(HeldBackQueue::release_hold, limits, now)
    }

    /// Queues the live messages that wait for retained messages, if the wait has lasted at least `held_min`. Returns
    /// the number of messages dropped.
    pub(crate) fn release_overdue_holds(&self, held_min: Duration, limits: QueueLimits, now: BootTime) -> usize {
        let mut has_timed_out = false;
        let is_overdue = |held_back: &mut HeldBackQueue| {
            has_timed_out = held_back.elapsed() >= held_min;
            has_timed_out
        };
        let dropped = self.release_held_back_if(is_overdue, limits, now);

        if has_timed_out {
            OrderWait::RetainedBeforeLive.record_timeout();
        }
        dropped
    }

    fn release_held_back_if(
        &self,
        is_over: impl FnOnce(&mut HeldBackQueue) -> bool,
        limits: QueueLimits,
        now: BootTime,
    ) -> usize {
        let dropped = self.queue_held_back_if(is_over, limits, now);
        // This comes last, because a page from the inbox can pause reading for as long as messages are held back.
        self.resume_reading();
        dropped
    }

    fn queue_held_back_if(
        &self,
        is_over: impl FnOnce(&mut HeldBackQueue) -> bool,
        limits: QueueLimits,
        now: BootTime,
    ) -> usize {
        let (dropped, waker, congestion) = {
            let mut inner = self.inner.lock();
            if !inner.held_back.as_mut().is_some_and(|held_back| is_over(held_back)) {
                return 0;
            }

            let waiting = inner.held_back.take().map_or_else(Vec::new, |held_back| held_back.into_deliveries());
            if inner.ended {
                return 0;
            }

            let mut dropped = 0;
            for delivery in waiting {
                dropped += match inner.queue_live(delivery, limits, now) {
                    OfferResult::Queued => 0,
                    OfferResult::QueuedWithEvictions(evicted) => evicted,
                    OfferResult::Full | OfferResult::NotStored => 1,
                };
            }

            (dropped, inner.waker.take(), inner.take_relieved_congestion())
        };

        end_congestion(congestion);
        if let Some(waker) = waker {
            waker.wake();
        }

        dropped
    }
}

impl Inner {
    /// Returns whether a live message replaces the topic's retained message, or `None` if that is unknown. A message
    /// published after the SUBACK may already be in the retained store; the client receives it only once, as a live
    /// message.
    pub(super) fn is_superseded(&self, topic: &str) -> Option<bool> {
        if self.held_back.as_ref().is_some_and(|held_back| held_back.has_retained(topic)) {
            return Some(true);
        }
        self.superseded.as_ref().map_or(Some(false), |superseded| superseded.contains(topic))
    }

    fn has_capacity_for_retained(&self, bounds: QueueBounds) -> bool {
        let queued = self.session.queue_usage(true);
        let held_back = self.held_back.as_ref().map_or_else(QueueUsage::default, |held_back| held_back.usage(false));
        queued.has_capacity(bounds.nominal.half()) && (queued + held_back).has_capacity(bounds.max())
    }

    /// Adds a live message to the session's queue, and records its topic if it supersedes a retained message.
    pub(super) fn queue_live(&mut self, delivery: Delivery, limits: QueueLimits, now: BootTime) -> OfferResult {
        if !delivery.message.retain {
            return self.session.offer(delivery, limits, now);
        }

        self.follow_unread_copy(&delivery.message.topic);
        let Some(superseded) = &mut self.superseded else {
            return self.session.offer(delivery, limits, now);
        };

        let message = delivery.message.clone();
        let offered = self.session.offer(delivery, limits, now);
        if matches!(offered, OfferResult::Queued | OfferResult::QueuedWithEvictions(_)) {
            superseded.insert(&message);
        }

        offered
    }
}
