//! A long queue, split into compressed chunks. Each chunk has a summary, so that reading a page, expiring
//! messages or moving them to another member decodes only the chunks concerned. Chunk boundaries differ between
//! replicas, and no result depends on them.

use std::collections::VecDeque;
use std::sync::Arc;

use super::delivery::Delivery;
use super::dense::DenseQueue;

pub(super) const CHUNK_MESSAGES: usize = 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct ChunkedQueue {
    /// No chunk is empty.
    chunks: VecDeque<Chunk>,
    len: usize,
}

#[derive(Clone, Debug, Default)]
struct Chunk {
    messages: DenseQueue,
    first_number: u64,
    last_number: u64,
    /// `None` after a message was removed from the front.
    summary: Option<Summary>,
}

#[derive(Clone, Debug, Default)]
struct Summary {
    earliest_expiring: Option<Delivery>,
    /// The first message of each shared subscription, and the number of its messages.
    shared: Vec<(Delivery, usize)>,
}

impl Chunk {
    fn push(&mut self, delivery: &Delivery) {
        if self.messages.len() == 0 {
            self.first_number = delivery.number;
            self.summary = Some(Summary::default());
        }

        self.last_number = delivery.number;
        self.messages.push(delivery);

        let Some(Summary { earliest_expiring, shared }) = &mut self.summary else { return };
        if delivery.expires_at.is_some()
            && earliest_expiring.as_ref().is_none_or(|earliest| delivery.expires_at < earliest.expires_at)
        {
            *earliest_expiring = Some(delivery.clone());
        }

        if delivery.shared().is_some() {
            match shared.iter_mut().find(|(first, _)| first.shared() == delivery.shared()) {
                Some((_, count)) => *count += 1,
                None => shared.push((delivery.clone(), 1)),
            }
        }
    }

    fn representatives(&self, sent: u64) -> impl Iterator<Item = Delivery> {
        // Below `sent`, the summary might name a pinned message in place of one that is not pinned.
        let summary = self.summary.as_ref().filter(|_| self.first_number >= sent);
        let all = summary.is_none().then(|| self.messages.iter()).into_iter().flatten();
        let summarized = summary
            .into_iter()
            .flat_map(|summary| summary.earliest_expiring.iter().chain(summary.shared.iter().map(|(first, _)| first)));
        all.chain(summarized.cloned())
    }

    fn count_shared(&self, filter: &Arc<str>) -> usize {
        let matches = |one: &Delivery| one.shared() == Some(filter);
        match &self.summary {
            Some(summary) => summary.shared.iter().find(|(first, _)| matches(first)).map_or(0, |(_, count)| *count),
            None => self.messages.iter().filter(matches).count(),
        }
    }
}

impl ChunkedQueue {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn push(&mut self, delivery: &Delivery) {
        if self.chunks.back().is_none_or(|last| last.messages.len() >= CHUNK_MESSAGES) {
            self.chunks.push_back(Chunk::default());
        }
        if let Some(last) = self.chunks.back_mut() {
            last.push(delivery);
            self.len += 1;
        }
    }

    pub(super) fn pop_front(&mut self) -> Option<Delivery> {
        let chunk = self.chunks.front_mut()?;
        let first = chunk.messages.pop_front()?;
        chunk.summary = None;
        self.chunks.pop_front_if(|chunk| chunk.messages.len() == 0);
        self.len -= 1;
        Some(first)
    }

    pub(super) fn pop_chunk(&mut self) -> Option<DenseQueue> {
        let chunk = self.chunks.pop_front()?;
        self.len -= chunk.messages.len();
        Some(chunk.messages)
    }

    /// Inserts messages whose numbers are below all others.
    pub(super) fn prepend(&mut self, deliveries: impl Iterator<Item = Delivery>) {
        let mut front = ChunkedQueue::default();
        deliveries.for_each(|delivery| front.push(&delivery));
        self.len += front.len;
        front.chunks.into_iter().rev().for_each(|chunk| self.chunks.push_front(chunk));
    }

    pub(super) fn iter_from(&self, number: u64) -> impl Iterator<Item = Delivery> {
        let chunks = self.chunks.range(self.chunks.partition_point(|chunk| chunk.last_number < number)..);
        chunks.flat_map(|chunk| chunk.messages.iter()).skip_while(move |one| one.number < number)
    }

    /// See [`super::queue::Queue::representatives`].
    pub(super) fn representatives(&self, sent: u64) -> impl Iterator<Item = Delivery> {
        self.chunks.iter().flat_map(move |chunk| chunk.representatives(sent))
    }

    pub(super) fn count_shared(&self, filter: &Arc<str>) -> usize {
        self.chunks.iter().map(|chunk| chunk.count_shared(filter)).sum()
    }

    /// See [`super::queue::Queue::extract`].
    pub(super) fn extract(
        &mut self,
        sent: u64,
        selects: impl Fn(&Delivery) -> bool,
        mut reserve: impl FnMut(&Delivery) -> bool,
    ) -> Vec<Delivery> {
        let mut taken = Vec::new();
        let mut has_capacity = true;
        self.chunks.retain_mut(|chunk| {
            if has_capacity && chunk.representatives(sent).any(|one| selects(&one)) {
                for one in std::mem::take(chunk).messages.iter() {
                    let is_selected = selects(&one);
                    has_capacity = has_capacity && (!is_selected || reserve(&one));
                    if is_selected && has_capacity { taken.push(one) } else { chunk.push(&one) }
                }
            }

            chunk.messages.len() > 0
        });

        self.len -= taken.len();
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::{delivery::Labels, queue::Queue};
    use proptest::prelude::*;
    use std::{cell::Cell, num::NonZeroU64};

    fn delivery(number: u64, expires_at: u64, shared: Option<&Arc<str>>) -> Delivery {
        let expires_at = NonZeroU64::new(expires_at);
        let labels = Labels::of(&[], shared);
        Delivery { number, bytes: 1, expires_at, labels, exactly_once: number % 3 == 1, ..Delivery::default() }
    }

    #[test]
    fn removing_a_few_messages_from_a_long_queue_examines_only_a_few() {
        let mut queue = Queue::default();
        let jobs = Arc::from("jobs");
        let examined = Cell::new(0);
        (0..100_000).for_each(|number| queue.push(delivery(number, number + 1, Some(&jobs))));

        let counting = |result| {
            examined.set(examined.get() + 1);
            result
        };
        assert_eq!(queue.extract(0, |one| counting(one.expires_at <= NonZeroU64::new(10)), |_| true).len(), 10);
        assert_eq!(queue.extract(0, |one| counting(one.shared().is_some()), |one| one.number < 20).len(), 10);
        assert!(examined.get() + queue.representatives(0).count() < 3 * CHUNK_MESSAGES, "{examined:?}");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn a_long_queue_behaves_like_a_list(
            steps in prop::collection::vec((0..1500_u64, 0..9_u64, 0..4_u8, 0..4000_u64), 1..10),
            sent in prop_oneof![Just(0), 0..2000_u64],
        ) {
            let mut queue = Queue::default();
            let mut list = Vec::new();
            let jobs = Arc::from("jobs");
            for (count, time, action, number) in steps {
                for offset in 0..count {
                    let new = delivery(queue.next(), time + offset % 2, (time % 3 == 1).then_some(&jobs));
                    list.push(new.clone());
                    queue.push(new);
                }

                let selects = |one: &Delivery| match action {
                    0 => one.shared().is_some(),
                    _ => one.expires_at.is_some_and(|at| at.get() <= time),
                };

                let is_free = |one: &Delivery| !one.is_pinned(sent);
                if action < 2 {
                    let expected: Vec<_> =
                        list.extract_if(.., |one| is_free(one) && selects(one) && one.number < number).collect();
                    prop_assert_eq!(queue.extract(sent, selects, |one| one.number < number), expected);
                } else if action == 2 {
                    prop_assert_eq!(queue.remove_oldest(sent), list.iter().position(is_free).map(|at| list.remove(at)));
                }

                prop_assert_eq!([queue.len(), queue.bytes()], [list.len() as u64; 2]);
                prop_assert!(queue.iter_from(number).eq(list.iter().filter(|one| one.number >= number).cloned()));
                prop_assert_eq!(queue.count_shared(&jobs), list.iter().filter(|one| one.shared().is_some()).count());

                let summary = |all: Vec<Delivery>| {
                    (all.iter().filter_map(|one| one.expires_at).min(), all.iter().any(|one| one.shared().is_some()))
                };
                let free = list.iter().filter(|one| is_free(one)).cloned().collect();
                prop_assert_eq!(summary(queue.representatives(sent).collect()), summary(free));
            }
        }
    }
}
