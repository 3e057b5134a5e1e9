//! The ordered queue of messages for one client, bounded by count and by bytes.
//!
//! When the queue is full, QoS 0 messages are dropped first. A new QoS 0 message is dropped. A new QoS 1 or 2 message
//! evicts the oldest queued QoS 0 messages, and is rejected if there are none. Only [`Queue::drop_oldest_for`] evicts
//! queued QoS 1 and 2 messages.

use crate::Delivery;
use rollcall_types::{BootTime, QoS};
use std::{collections::VecDeque, ops::Add};

/// A queue with a larger capacity frees its buffer when it becomes empty, so that an idle session holds no memory from
/// a burst.
const IDLE_CAPACITY: usize = 8;
/// A longer queue is never searched for expired messages, and shrinks its buffer before it is empty.
const SHORT_QUEUE_MAX: usize = 4096;
/// A long queue evicts up to this fraction of its length at once, because an eviction moves all later messages.
const EVICTION_BATCH_DIVISOR: usize = 64;

/// The limits of one client's queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueueLimits {
    pub messages: usize,
    /// Bytes of topics, payloads and properties.
    pub bytes: usize,
}

/// The result of offering a message to a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OfferResult {
    Queued,
    /// The message was queued after this many QoS 0 messages were evicted.
    QueuedWithEvictions(usize),
    /// The message was dropped because the queue is full.
    Full,
    /// The session does not store the message: it is QoS 0 and the client is offline, or it is QoS 1 or 2 and belongs
    /// in the inbox.
    NotStored,
}

/// The message count and size of one queue, or of several queues of one client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct QueueUsage {
    pub messages: usize,
    /// The size in bytes, measured in the same way as for [`QueueLimits`].
    pub bytes: usize,
}

/// A bounded FIFO queue of deliveries.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    waiting: VecDeque<Delivery>,
    bytes: usize,
    qos_0_count: usize,
    qos_0_bytes: usize,
    /// No message expires before this time, so a full queue need not be scanned for each new message.
    no_expiry_before: BootTime,
}

impl Queue {
    /// Queues a message. A QoS 1 or 2 message evicts QoS 0 messages if necessary.
    #[inline]
    pub fn offer(&mut self, delivery: Delivery, limits: QueueLimits) -> OfferResult {
        let bytes = delivery.bytes();
        let mut evicted = 0;
        while !self.has_capacity(bytes, limits) {
            if delivery.qos == QoS::AtMostOnce || self.qos_0_count == 0 {
                return OfferResult::Full;
            }
            evicted += self.evict_qos_0();
        }

        self.bytes += bytes;
        if delivery.qos == QoS::AtMostOnce {
            self.qos_0_count += 1;
            self.qos_0_bytes += bytes;
        }

        if let Some(expires_at) = delivery.expires_at {
            self.no_expiry_before = self.no_expiry_before.min(expires_at);
        }

        self.waiting.push_back(delivery);
        if evicted == 0 { OfferResult::Queued } else { OfferResult::QueuedWithEvictions(evicted) }
    }

    /// Evicts the oldest messages to make space for `delivery`, and returns how many were evicted. QoS 0 messages are
    /// evicted first. A QoS 1 or 2 message is evicted only for another QoS 1 or 2 message.
    pub(crate) fn drop_oldest_for(&mut self, delivery: &Delivery, limits: QueueLimits) -> usize {
        let mut evicted = 0;
        while !self.has_capacity(delivery.bytes(), limits) {
            if self.qos_0_count > 0 {
                evicted += self.evict_qos_0();
            } else if delivery.qos != QoS::AtMostOnce && !self.waiting.is_empty() {
                // No QoS 0 message is left, so the oldest QoS 1 or 2 message is evicted.
                self.pop();
                evicted += 1;
            } else {
                break;
            }
        }

        evicted
    }

    /// Returns true if the queue may have no space for another message. It is a cheap estimate that errs toward true,
    /// so that the usual message is not measured twice.
    #[inline]
    pub(crate) fn may_be_full(&self, limits: QueueLimits) -> bool {
        self.waiting.len() >= limits.messages || self.bytes > limits.bytes / 2
    }

    /// An empty queue accepts a message of any size, so that the byte limit never makes a message undeliverable.
    fn has_capacity(&self, bytes: usize, limits: QueueLimits) -> bool {
        self.waiting.len() < limits.messages && (self.waiting.is_empty() || self.bytes + bytes <= limits.bytes)
    }

    /// Evicts the oldest QoS 0 message, or a batch of them from a long queue, and returns how many were evicted. The
    /// queue must contain a QoS 0 message.
    fn evict_qos_0(&mut self) -> usize {
        let is_qos_0 = |delivery: &Delivery| delivery.qos == QoS::AtMostOnce;
        if self.waiting.front().is_some_and(is_qos_0) {
            self.pop();
            return 1;
        }

        // Search from the back, where the oldest QoS 0 message is the last of `qos_0_count` matches. A search from the
        // front would scan, on every call, the QoS 1 and 2 messages that earlier evictions have left there.
        let mut newest_first = self.waiting.iter().enumerate().rev().filter(|(_, delivery)| is_qos_0(delivery));
        let oldest_qos_0_index = newest_first.nth(self.qos_0_count - 1).map_or(0, |(position, _)| position);

        // An eviction from the middle moves all later messages, so a long queue evicts a batch at once.
        let length = self.waiting.len();
        let evictions_max = if length > SHORT_QUEUE_MAX { length / EVICTION_BATCH_DIVISOR } else { 1 };

        // Take out the oldest QoS 0 message and all later messages, and put back those that are not evicted.
        let mut evicted = 0;
        for delivery in self.waiting.split_off(oldest_qos_0_index) {
            if evicted < evictions_max && is_qos_0(&delivery) {
                self.bytes -= delivery.bytes();
                self.qos_0_bytes -= delivery.bytes();
                evicted += 1;
            } else {
                self.waiting.push_back(delivery);
            }
        }

        self.qos_0_count -= evicted;
        evicted
    }

    #[inline]
    pub(crate) fn front(&self) -> Option<&Delivery> {
        self.waiting.front()
    }

    /// Removes and returns the oldest message.
    #[inline]
    pub fn pop(&mut self) -> Option<Delivery> {
        let delivery = self.waiting.pop_front()?;
        let bytes = delivery.bytes();
        self.bytes -= bytes;
        if delivery.qos == QoS::AtMostOnce {
            self.qos_0_count -= 1;
            self.qos_0_bytes -= bytes;
        }

        // Release the memory that a burst has left unused.
        let capacity = self.waiting.capacity();
        if self.waiting.is_empty() && capacity > IDLE_CAPACITY {
            self.waiting = VecDeque::new();
        } else if capacity > SHORT_QUEUE_MAX && self.waiting.len() < capacity / 4 {
            self.waiting.shrink_to(capacity / 2);
        }
        Some(delivery)
    }

    /// Drops all QoS 0 messages, which are not stored for an offline client.
    pub(crate) fn drop_qos_0(&mut self) {
        if self.qos_0_count > 0 {
            self.waiting.retain(|delivery| delivery.qos != QoS::AtMostOnce);
            self.bytes -= self.qos_0_bytes;
            self.qos_0_count = 0;
            self.qos_0_bytes = 0;
        }

        // Free the buffer of an empty queue.
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
    }

    /// Drops expired messages and returns their number. A long queue drops only those at its head.
    pub(crate) fn drop_expired(&mut self, now: BootTime) -> usize {
        let length_before = self.waiting.len();
        while self.front().is_some_and(|oldest| oldest.has_expired(now)) {
            self.pop();
        }

        // Scan a short queue for expired messages behind its head, and recompute the totals.
        let may_have_expired = now >= self.no_expiry_before;
        if may_have_expired && self.waiting.len() <= SHORT_QUEUE_MAX {
            self.waiting.retain(|delivery| !delivery.has_expired(now));
            self.bytes = self.waiting.iter().map(Delivery::bytes).sum();

            let expiries = self.waiting.iter().filter_map(|delivery| delivery.expires_at);
            self.no_expiry_before = expiries.min().unwrap_or(BootTime(u64::MAX));

            let qos_0_messages = || self.waiting.iter().filter(|delivery| delivery.qos == QoS::AtMostOnce);
            self.qos_0_count = qos_0_messages().count();
            self.qos_0_bytes = qos_0_messages().map(Delivery::bytes).sum();
        }

        length_before - self.waiting.len()
    }

    /// Returns the number and size of the queued messages. QoS 0 messages are excluded unless `includes_qos_0` is true,
    /// because QoS 1 and 2 messages can evict them.
    #[inline]
    pub fn usage(&self, includes_qos_0: bool) -> QueueUsage {
        if includes_qos_0 {
            QueueUsage { messages: self.waiting.len(), bytes: self.bytes }
        } else {
            QueueUsage { messages: self.waiting.len() - self.qos_0_count, bytes: self.bytes - self.qos_0_bytes }
        }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Iterates over the queued messages, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Delivery> {
        self.waiting.iter()
    }
}

impl QueueLimits {
    /// Returns the limits that remain after subtracting the usage of another queue.
    #[must_use]
    pub fn remaining_after(self, filled: QueueUsage) -> QueueLimits {
        QueueLimits {
            messages: self.messages.saturating_sub(filled.messages),
            bytes: self.bytes.saturating_sub(filled.bytes),
        }
    }

    /// Returns these limits with the message limit lowered to the message count in `filled`, if that count is smaller.
    #[must_use]
    pub fn capped_at(self, filled: QueueUsage) -> QueueLimits {
        QueueLimits { messages: self.messages.min(filled.messages), ..self }
    }

    /// Returns half of the limits, but at least one message. Below this level, the client causes no backpressure.
    #[must_use]
    pub fn half(self) -> QueueLimits {
        QueueLimits { messages: (self.messages / 2).max(1), bytes: self.bytes / 2 }
    }
}

impl QueueUsage {
    /// Returns true if the limits allow one more message. An empty queue allows a message of any size.
    #[must_use]
    pub fn has_capacity(self, limits: QueueLimits) -> bool {
        self.messages < limits.messages && (self.messages == 0 || self.bytes < limits.bytes)
    }

    /// Returns the backpressure level of a queue: 0 while it is at most half full, rising to 1000 when it is full.
    #[must_use]
    #[inline]
    pub fn pressure(self, limits: QueueLimits) -> u32 {
        per_mille_above_half(self.messages, limits.messages).max(per_mille_above_half(self.bytes, limits.bytes))
    }
}

impl Add for QueueUsage {
    type Output = QueueUsage;

    fn add(self, other: QueueUsage) -> QueueUsage {
        QueueUsage { messages: self.messages + other.messages, bytes: self.bytes + other.bytes }
    }
}

/// Returns 0 while `filled` is at most half of `limit`, and a value that rises to 1000 as `filled` reaches `limit`.
#[inline]
fn per_mille_above_half(filled: usize, limit: usize) -> u32 {
    let half = limit / 2;
    if filled <= half {
        return 0;
    }
    let thousandths = (filled - half).saturating_mul(1000).div_ceil(limit - half);
    u32::try_from(thousandths.min(1000)).unwrap_or(1000)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{Message, MessageProperties};
    use std::sync::Arc;

    fn delivery(qos: QoS, id: u64) -> Delivery {
        let properties = MessageProperties::default();
        let message = Message { topic: "t".into(), payload: Vec::new(), qos, retain: false, properties };
        Delivery { id, ..Delivery::new(Arc::new(message), qos, BootTime(0)) }
    }

    #[test]
    fn a_long_queue_evicts_its_oldest_qos_0_messages_in_batches() {
        let limits = QueueLimits { messages: 6400, bytes: usize::MAX };
        let mut queue = Queue::default();
        for id in 0..6400 {
            queue.offer(delivery(if id % 2 == 0 { QoS::AtLeastOnce } else { QoS::AtMostOnce }, id), limits);
        }

        assert_eq!(queue.offer(delivery(QoS::AtLeastOnce, 6400), limits), OfferResult::QueuedWithEvictions(100));
        assert!(queue.iter().map(|one| one.id).eq((0..=6400).filter(|id| id % 2 == 0 || *id > 200)));

        let bytes = delivery(QoS::AtLeastOnce, 0).bytes();
        assert_eq!(queue.usage(true), QueueUsage { messages: 6301, bytes: 6301 * bytes });
        assert_eq!(queue.usage(false), QueueUsage { messages: 3201, bytes: 3201 * bytes });
    }
}
