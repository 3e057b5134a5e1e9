//! Prevents QoS 0 messages from overtaking earlier messages in the inbox.
//!
//! A barrier is a marker that holds back later QoS 0 messages until the inbox has been read up to a given position. One
//! is placed after the will that a takeover triggers. Its position is the end of the inbox at that moment, which
//! becomes known shortly afterwards.

use std::collections::VecDeque;

use crate::{Delivery, OfferResult, QueueLimits, QueueUsage};

#[derive(Clone, Debug, Default)]
pub(crate) struct Barriers {
    waiting: VecDeque<BarrierQueueItem>,
    usage: QueueUsage,
    placed: u64,
    resolved: u64,
}

#[derive(Clone, Debug)]
enum BarrierQueueItem {
    /// A marker that holds back later messages, but whose inbox position is not known yet. The value is the marker's
    /// sequence number on this connection.
    Unresolved(u64),
    /// Later messages wait until the inbox has been read up to this message number.
    Barrier(u64),
    Message(Delivery),
}

impl Barriers {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn usage(&self) -> QueueUsage {
        self.usage
    }

    pub(crate) fn placed(&self) -> u64 {
        self.placed
    }

    pub(crate) fn resolved(&self) -> u64 {
        self.resolved
    }

    /// Appends a marker that holds back later QoS 0 messages. If the last item is already a marker, the new one
    /// replaces it, so the limits on queued messages also bound the number of markers.
    pub(crate) fn place(&mut self) {
        self.placed += 1;
        self.waiting.pop_back_if(|last| !matches!(last, BarrierQueueItem::Message(_)));
        self.waiting.push_back(BarrierQueueItem::Unresolved(self.placed));
    }

    /// Makes the QoS 0 messages behind the first `placed` ordering markers wait until the inbox has been read up to
    /// message number `end`. Markers that already have an inbox position keep it.
    pub(crate) fn resolve(&mut self, placed: u64, end: u64) {
        self.resolved = self.resolved.max(placed);
        for waiting in &mut self.waiting {
            if matches!(waiting, BarrierQueueItem::Unresolved(count) if *count <= placed) {
                *waiting = BarrierQueueItem::Barrier(end);
            }
        }
    }

    pub(crate) fn holds_unresolved(&self, topic: &str) -> bool {
        let mut behind = self.waiting.iter().skip_while(|item| !matches!(item, BarrierQueueItem::Unresolved(_)));
        behind.any(|item| matches!(item, BarrierQueueItem::Message(held) if held.message.topic == topic))
    }

    pub(crate) fn hold(&mut self, delivery: Delivery, limits: QueueLimits) -> OfferResult {
        if !self.usage.has_capacity(limits) {
            return OfferResult::Full;
        }
        self.usage = self.usage + QueueUsage { messages: 1, bytes: delivery.bytes() };
        self.waiting.push_back(BarrierQueueItem::Message(delivery));
        OfferResult::Queued
    }

    /// Removes and returns the oldest held QoS 0 message if it no longer has to wait for the inbox. `read` is the
    /// number of the first inbox message that has not been queued for the client yet.
    pub(crate) fn release(&mut self, read: u64) -> Option<Delivery> {
        while self
            .waiting
            .pop_front_if(|first| matches!(first, BarrierQueueItem::Barrier(end) if *end <= read))
            .is_some()
        {}

        let BarrierQueueItem::Message(delivery) =
            self.waiting.pop_front_if(|first| matches!(first, BarrierQueueItem::Message(_)))?
        else {
            return None;
        };

        self.usage = QueueUsage { messages: self.usage.messages - 1, bytes: self.usage.bytes - delivery.bytes() };
        Some(delivery)
    }
}
