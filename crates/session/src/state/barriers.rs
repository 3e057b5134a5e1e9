//! Keeps QoS 0 messages behind earlier messages of the inbox, which they would otherwise overtake.
//!
//! A barrier is placed after the will of a takeover. Its position, the end of the inbox at that moment, is known a little later.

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
    /// Counts the barriers of the connection.
    Unresolved(u64),
    /// What follows waits until the inbox is read up to this number.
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

    /// A barrier with no message behind it is replaced, so the queue limits bound the barriers too.
    pub(crate) fn place(&mut self) {
        self.placed += 1;
        self.waiting.pop_back_if(|last| !matches!(last, Waiting::Message(_)));
        self.waiting.push_back(Waiting::Unresolved(self.placed));
    }

    /// Gives the first `placed` barriers their position, unless they have one.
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

    /// The next message that may go, now that all of the inbox below `read` is queued.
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
