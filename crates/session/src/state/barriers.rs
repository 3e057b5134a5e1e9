//! Prevents QoS 0 messages from overtaking earlier messages in the inbox.
//!
//! A barrier is placed after the will that a takeover triggers. Its position is the end of the inbox at that moment,
//! which becomes known shortly afterwards.

use std::collections::VecDeque;

use crate::{Delivery, Filled, Offered, QueueLimits};

#[derive(Clone, Debug, Default)]
pub(crate) struct Barriers {
    waiting: VecDeque<Waiting>,
    filled: Filled,
    placed: u64,
}

#[derive(Clone, Debug)]
enum Waiting {
    /// A barrier whose position is not known yet. Holds its sequence number on this connection.
    Unresolved(u64),
    /// Later messages wait until the inbox has been read up to this message number.
    Barrier(u64),
    Message(Delivery),
}

impl Barriers {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn placed(&self) -> u64 {
        self.placed
    }

    /// Places a barrier. It replaces a trailing barrier with no message after it, so the queue limits also bound the
    /// number of barriers.
    pub(crate) fn place(&mut self) {
        self.placed += 1;
        self.waiting.pop_back_if(|last| !matches!(last, Waiting::Message(_)));
        self.waiting.push_back(Waiting::Unresolved(self.placed));
    }

    /// Sets the position of each unresolved barrier among the first `placed` to `end`.
    pub(crate) fn resolve(&mut self, placed: u64, end: u64) {
        for waiting in &mut self.waiting {
            if matches!(waiting, Waiting::Unresolved(count) if *count <= placed) {
                *waiting = Waiting::Barrier(end);
            }
        }
    }

    pub(crate) fn hold(&mut self, delivery: Delivery, limits: QueueLimits) -> Offered {
        if !self.filled.leaves_room(limits) {
            return Offered::Full;
        }
        self.filled = self.filled + Filled { messages: 1, bytes: delivery.bytes() };
        self.waiting.push_back(Waiting::Message(delivery));
        Offered::Queued
    }

    /// Removes and returns the next unblocked message, given that all inbox messages below `read` are queued.
    pub(crate) fn release(&mut self, read: u64) -> Option<Delivery> {
        while self.waiting.pop_front_if(|first| matches!(first, Waiting::Barrier(end) if *end <= read)).is_some() {}
        let Waiting::Message(delivery) = self.waiting.pop_front_if(|first| matches!(first, Waiting::Message(_)))?
        else {
            return None;
        };
        self.filled = Filled { messages: self.filled.messages - 1, bytes: self.filled.bytes - delivery.bytes() };
        Some(delivery)
    }
}
