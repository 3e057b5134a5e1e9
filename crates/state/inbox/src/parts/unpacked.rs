//! A connected client's queue. Only its head is decoded, so that a connect or disconnect converts a bounded number of
//! messages. The length of the head differs between replicas, and no result depends on it.

use std::collections::VecDeque;
use std::sync::Arc;

use super::chunked::ChunkedQueue;
use super::delivery::Delivery;
use crate::outcome::UNREPORTED_MAX;

/// The head is refilled to this length, which covers the messages that a connection can report.
const HEAD_MESSAGES_MIN: usize = 2 * UNREPORTED_MAX as usize;
/// From this length on, new messages are compressed.
const HEAD_MESSAGES_MAX: usize = 2 * HEAD_MESSAGES_MIN;
/// The capacity that an empty queue retains. It is small, so that an idle session holds little memory after a burst.
const IDLE_CAPACITY: usize = 4;

#[derive(Clone, Debug)]
pub(super) struct UnpackedQueue {
    pub(super) head: VecDeque<Delivery>,
    /// The messages that follow the head.
    pub(super) tail: Option<Box<ChunkedQueue>>,
}

impl UnpackedQueue {
    pub(super) fn from_chunks(chunks: ChunkedQueue) -> UnpackedQueue {
        let mut queue = UnpackedQueue { head: VecDeque::new(), tail: Some(Box::new(chunks)) };
        queue.refill(|_| true);
        queue
    }

    pub(super) fn len(&self) -> usize {
        self.head.len() + self.tail.as_ref().map_or(0, |tail| tail.len())
    }

    pub(super) fn push(&mut self, delivery: Delivery) {
        if self.tail.is_none() && self.head.len() < HEAD_MESSAGES_MAX {
            self.head.push_back(delivery);
        } else {
            self.tail.get_or_insert_default().push(&delivery);
        }
    }

    pub(super) fn iter_from(&self, number: u64) -> impl Iterator<Item = Delivery> {
        let head = self.head.range(self.head.partition_point(|one| one.number < number)..).cloned();
        // Boxed, because the decoder is large and most queues have no tail.
        head.chain(self.tail.iter().flat_map(move |tail| Box::new(tail.iter_from(number))))
    }

    /// See [`super::queue::Queue::representatives`].
    pub(super) fn representatives(&self, sent: u64) -> impl Iterator<Item = Delivery> {
        self.head.iter().cloned().chain(self.tail.iter().flat_map(move |tail| Box::new(tail.representatives(sent))))
    }

    pub(super) fn count_shared(&self, filter: &Arc<str>) -> usize {
        let in_tail = self.tail.as_ref().map_or(0, |tail| tail.count_shared(filter));
        self.head.iter().filter(|one| one.shared() == Some(filter)).count() + in_tail
    }

    /// Calls `pick` with a head that includes the first message that `is_wanted` accepts, if there is one.
    pub(super) fn remove_with(
        &mut self,
        is_wanted: impl Fn(&Delivery) -> bool,
        pick: impl FnOnce(&mut VecDeque<Delivery>) -> Option<Delivery>,
    ) -> Option<Delivery> {
        self.refill(is_wanted);
        let taken = pick(&mut self.head)?;
        if self.head.capacity() > IDLE_CAPACITY.max(self.head.len() * 16) {
            self.head.shrink_to(IDLE_CAPACITY.max(self.head.len() * 2));
        }
        Some(taken)
    }

    fn refill(&mut self, is_wanted: impl Fn(&Delivery) -> bool) {
        while let Some(tail) = &mut self.tail {
            if self.head.len() >= HEAD_MESSAGES_MIN && self.head.back().is_some_and(&is_wanted) {
                return;
            }

            match tail.pop_chunk() {
                Some(chunk) => self.head.extend(chunk.iter()),
                None => self.tail = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::queue::Queue;

    fn delivery(number: u64) -> Delivery {
        Delivery { number, bytes: 1, ..Delivery::default() }
    }

    #[test]
    fn only_the_head_of_a_long_queue_is_decoded() {
        let mut queue = UnpackedQueue::from_chunks(ChunkedQueue::default());
        (0..50_000).for_each(|number| queue.push(delivery(number)));
        assert_eq!((queue.head.len(), queue.len()), (HEAD_MESSAGES_MAX, 50_000));
        assert_eq!(UnpackedQueue::from_chunks(*queue.tail.unwrap()).head.len(), HEAD_MESSAGES_MIN);
    }

    #[test]
    fn a_long_queue_behaves_like_a_list_across_reconnects() {
        let mut queue = Queue::default();
        let mut list = VecDeque::new();
        for (added, position, acknowledged) in [(40_000, 5, 1), (10, 20_000, 700), (0, 9000, 30_000), (9000, 0, 0)] {
            queue.unpack();
            for _ in 0..added {
                list.push_back(delivery(queue.next()));
                queue.push(delivery(0));
            }

            let number = queue.number_at(position);
            assert!(queue.iter_from(number).eq(list.range(position..).cloned()));
            assert_eq!(queue.remove(number), list.remove(position));
            assert_eq!(queue.remove_first_from(number), list.remove(position));

            for _ in 0..acknowledged {
                assert_eq!(queue.pop_below(u64::MAX), list.pop_front());
            }

            queue.pack();
            assert_eq!([queue.len(), queue.bytes()], [list.len() as u64; 2]);
            assert!(queue.iter_from(0).eq(list.iter().cloned()));
        }
    }
}
