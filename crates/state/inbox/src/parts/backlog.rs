//! A FIFO queue of numbered messages. It is used for messages relayed to another group, shared-subscription messages
//! without a member, and messages that arrive while a session is being imported.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::delivery::Delivery;

/// `T` is extra data that is stored with each delivery.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Backlog<T> {
    waiting: VecDeque<(Delivery, T)>,
    bytes: u64,
    next: u64,
}

impl<T> Backlog<T> {
    pub(crate) fn len(&self) -> u64 {
        self.waiting.len() as u64
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    pub(crate) fn skip_to(&mut self, number: u64) {
        self.next = self.next.max(number);
    }

    pub(crate) fn first(&self) -> u64 {
        self.waiting.front().map_or(self.next, |(first, _)| first.number)
    }

    pub(crate) fn push(&mut self, delivery: Delivery, beside: T) {
        self.bytes += u64::from(delivery.bytes);
        self.waiting.push_back((Delivery { number: self.next, ..delivery }, beside));
        self.next += 1;
    }

    pub(crate) fn iter_from(&self, number: u64) -> impl Iterator<Item = &(Delivery, T)> + Clone {
        self.waiting.range(self.count_below(number)..)
    }

    pub(crate) fn remove_below(&mut self, number: u64, mut removed: impl FnMut(&Delivery)) {
        for (delivery, _) in self.waiting.drain(..self.count_below(number)) {
            self.bytes -= u64::from(delivery.bytes);
            removed(&delivery);
        }
        self.waiting.shrink_to(self.waiting.len() * 4);
    }

    fn count_below(&self, number: u64) -> usize {
        self.waiting.partition_point(|(one, _)| one.number < number)
    }
}
