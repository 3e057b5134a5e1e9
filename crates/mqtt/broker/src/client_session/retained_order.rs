//! Orders a session's retained messages before its live messages, and limits their share of the queue. The supporting
//! data structures are in `client_session/held_back.rs`.
//!
//! A *live* message is one that is routed to the session when it is published. It *supersedes* the stored retained
//! message of its topic if it has the retain flag. A *hold* delays live messages while retained messages are read.

use crate::{
    batch,
    client_session::{
        ClientSession, Inner, SessionClosed, WITH_QOS_0, WITHOUT_QOS_0, bounds::QueueBounds, end_congestion,
        held_back::HeldBackQueue,
    },
    order_timeouts::OrderWait,
};
use rollcall_session::{Delivery, OfferResult, QueueLimits, QueueUsage};
use rollcall_types::{BootTime, Message};
use std::{future::poll_fn, sync::atomic::Ordering, task::Waker, time::Duration};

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
    pub(crate) fn begin_retained_read(&self, subscribe_number: u64) {
        if let Some(superseded) = &mut self.inner.lock().superseded {
            superseded.begin_read(subscribe_number);
        }
    }

    /// Returns true if the client has received, or will receive, this topic's retained message or a newer one as a live
    /// message.
    pub(crate) fn is_superseded(&self, topic: &str) -> bool {
        self.inner.lock().is_superseded(topic) == Some(true)
    }

    /// Records a retained message that this client publishes, so that its No Local subscriptions skip the message. Call
    /// it before the message is stored, because a read in progress may return it from then on.
    pub(crate) fn record_own_retained(&self, message: &Message) {
        if let Some(superseded) = &mut self.inner.lock().superseded {
            superseded.insert_own(message);
        }
    }

    /// Returns true if the client published this stored message after the SUBSCRIBE with that number.
    pub(crate) fn is_own_since(&self, subscribe_number: u64, message: &Message) -> bool {
        let inner = self.inner.lock();
        inner.superseded.as_ref().is_some_and(|superseded| superseded.is_own_since(subscribe_number, message))
    }

    /// Advances the number that `latest_subscribe` returns. Called for each SUBSCRIBE, before its hold is added.
    pub(crate) fn count_subscribe(&self) {
        if let Some(superseded) = &mut self.inner.lock().superseded {
            superseded.latest_subscribe += 1;
        }
    }

    /// Returns the number of the session's latest SUBSCRIBE. The numbering restarts when the last hold is released.
    pub(crate) fn latest_subscribe(&self) -> u64 {
        self.inner.lock().superseded.as_ref().map_or(0, |superseded| superseded.latest_subscribe)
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
                // Too many topics had live messages to track them all, so this message may be outdated.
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

            // A long queue counts toward the node's memory limit. Update the flag that is read without the lock.
            self.memory_charged.store(inner.is_memory_charged(), Ordering::Relaxed);
            // The connection's task is woken after the lock is released.
            inner.waker.take()
        };

        if let Some(waker) = waker {
            batch::wake(waker);
        }

        Ok(RetainedOfferResult::Queued)
    }

    /// Waits until the queued retained messages are sent. It may never return if some of them are dropped instead.
    pub(crate) async fn until_retained_sent(&self) {
        poll_fn(|cx| self.inner.lock().unsent_retained.poll_sent(cx)).await;
    }

    /// Starts delaying live messages so that retained messages go first. Each call needs a matching
    /// [`ClientSession::release_hold`].
    pub(crate) fn hold_back(&self) {
        let mut inner = self.inner.lock();
        inner.held_back.get_or_insert_default().add_hold();
        inner.superseded.get_or_insert_default().holds += 1;
    }

    /// Returns true once for each delay of live messages. The caller must then limit its duration.
    pub(crate) fn start_hold_timeout(&self) -> bool {
        let mut inner = self.inner.lock();
        inner.held_back.as_mut().is_some_and(|held_back| !std::mem::replace(&mut held_back.has_timeout, true))
    }

    /// Returns true if this is the session's current connection, and live messages wait for a SUBACK or for retained
    /// messages. In that case, `waker` is woken when they are released.
    pub(crate) fn is_holding_back(&self, connection_number: u64, waker: &Waker) -> bool {
        let mut inner = self.inner.lock();
        let is_holding = inner.held_back.is_some() && inner.connection_number == Some(connection_number);
        if is_holding {
            inner.waker = Some(waker.clone());
        }
        is_holding
    }

    /// Undoes one call to `hold_back`. If it was the last, queues the delayed live messages and returns the number of
    /// messages dropped.
    pub(crate) fn release_hold(&self, limits: QueueLimits, now: BootTime) -> usize {
        // When the last hold is released, stop tracking superseded topics.
        self.inner.lock().superseded.take_if(|superseded| {
            superseded.holds -= 1;
            superseded.holds == 0
        });

        // The held-back queue counts its holds separately, because a timeout may have released it earlier.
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

    /// Ends the delay of live messages if `should_release` returns true, and resumes reading the session's inbox in any
    /// case. Returns the number of messages dropped.
    fn release_held_back_if(
        &self,
        should_release: impl FnOnce(&mut HeldBackQueue) -> bool,
        limits: QueueLimits,
        now: BootTime,
    ) -> usize {
        let dropped = self.queue_held_back_if(should_release, limits, now);

        // While messages are held back, a read of the inbox can pause further reads. Resume only after the release, so
        // that no such pause begins afterwards.
        self.resume_reading();
        dropped
    }

    /// If `should_release` returns true, moves the held-back live messages to the session's queue. Returns the number
    /// of messages that were dropped or evicted because that queue was full.
    fn queue_held_back_if(
        &self,
        should_release: impl FnOnce(&mut HeldBackQueue) -> bool,
        limits: QueueLimits,
        now: BootTime,
    ) -> usize {
        let (dropped, waker, relieved_congestion) = {
            let mut inner = self.inner.lock();
            if !inner.held_back.as_mut().is_some_and(|held_back| should_release(held_back)) {
                return 0;
            }

            let deliveries = inner.held_back.take().map_or_else(Vec::new, |held_back| held_back.into_deliveries());
            if inner.ended {
                return 0;
            }

            let mut dropped = 0;
            for delivery in deliveries {
                dropped += match inner.queue_live(delivery, limits, now) {
                    OfferResult::Queued => 0,
                    OfferResult::QueuedWithEvictions(evicted) => evicted,
                    OfferResult::Full | OfferResult::NotStored => 1,
                };
            }

            (dropped, inner.waker.take(), inner.take_relieved_congestion())
        };

        // Wake the delayed publishers and the connection's task only now that the lock is released.
        end_congestion(relieved_congestion);
        if let Some(waker) = waker {
            waker.wake();
        }

        dropped
    }
}

impl Inner {
    /// Returns whether the topic's stored retained message must be skipped, because a live message with the retain flag
    /// is held back or was queued on that topic. Returns `None` if there were too many topics to track.
    pub(super) fn is_superseded(&self, topic: &str) -> Option<bool> {
        // A held-back message may already be in the retained store. The client must get it once, as a live message.
        if self.held_back.as_ref().is_some_and(|held_back| held_back.has_retained(topic)) {
            return Some(true);
        }
        self.superseded.as_ref().map_or(Some(false), |superseded| superseded.contains(topic))
    }

    fn has_capacity_for_retained(&self, bounds: QueueBounds) -> bool {
        let queued = self.session.queue_usage(WITH_QOS_0);
        let held_back =
            self.held_back.as_ref().map_or_else(QueueUsage::default, |held_back| held_back.usage(WITHOUT_QOS_0));

        // Retained messages may fill only half of the queue, and the held-back QoS 1 and 2 messages must still fit.
        queued.has_capacity(bounds.nominal.half()) && (queued + held_back).has_capacity(bounds.max())
    }

    /// Adds a live message to the session's queue, and records its topic if it supersedes a retained message.
    pub(super) fn queue_live(&mut self, delivery: Delivery, limits: QueueLimits, now: BootTime) -> OfferResult {
        if !delivery.message.retain {
            return self.session.offer(delivery, limits, now);
        }

        // The session's inbox may hold an older retained message on this topic, which this one must not overtake.
        self.follow_unread_copy(&delivery.message.topic);

        // Superseded topics are tracked only while a subscription waits for its retained messages.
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
