//! The unfinished messages of one session, ordered by number. They are compressed while the client is offline, because
//! they are rarely read then.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::chunked::{CHUNK_MESSAGES, ChunkedQueue};
use super::delivery::Delivery;
use super::dense::DenseQueue;
use super::packed::PackedDeliveries;
use super::unpacked::UnpackedQueue;

/// Message numbers that differ by a multiple of this value have the same packet id.
const PACKET_IDS: u64 = 65_535;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Queue {
    storage: Storage,
    bytes: u64,
    next: u64,
}

#[derive(Clone, Debug)]
enum Storage {
    Unpacked(UnpackedQueue),
    Dense(DenseQueue),
    Chunked(ChunkedQueue),
}

impl Queue {
    pub(crate) fn len(&self) -> u64 {
        match &self.storage {
            Storage::Unpacked(open) => open.len() as u64,
            Storage::Dense(dense) => dense.len() as u64,
            Storage::Chunked(chunks) => chunks.len() as u64,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the number of the first message whose delivery is not complete.
    pub(crate) fn first(&self) -> u64 {
        self.iter_from(0).next().map_or(self.next, |first| first.number)
    }

    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    pub(crate) fn skip_to(&mut self, number: u64) {
        self.next = self.next.max(number);
    }

    pub(crate) fn iter_from(&self, number: u64) -> impl Iterator<Item = Delivery> {
        match &self.storage {
            Storage::Unpacked(open) => Iter::Unpacked(open.iter_from(number)),
            Storage::Dense(dense) => Iter::Dense(dense.iter().skip_while(move |one| one.number < number)),
            Storage::Chunked(chunks) => Iter::Chunked(chunks.iter_from(number)),
        }
    }

    /// Iterates over a subset of the messages that are not pinned. It includes the one that expires first, and one of
    /// each shared subscription.
    pub(crate) fn representatives(&self, sent: u64) -> impl Iterator<Item = Delivery> {
        let some = match &self.storage {
            Storage::Unpacked(open) => Iter::Unpacked(open.representatives(sent)),
            Storage::Dense(dense) => Iter::Dense(dense.iter().take(if dense.is_plain() { 0 } else { usize::MAX })),
            Storage::Chunked(chunks) => Iter::Chunked(chunks.representatives(sent)),
        };
        some.filter(move |one| !one.is_pinned(sent))
    }

    /// Counts the messages of a shared subscription.
    pub(crate) fn count_shared(&self, filter: &Arc<str>) -> usize {
        match &self.storage {
            Storage::Unpacked(open) => open.count_shared(filter),
            Storage::Dense(dense) => dense.iter().filter(|one| one.shared() == Some(filter)).count(),
            Storage::Chunked(chunks) => chunks.count_shared(filter),
        }
    }

    /// Returns the number of the message at this position, or [`Self::next`] past the end.
    pub(crate) fn number_at(&self, position: usize) -> u64 {
        let number = match &self.storage {
            Storage::Unpacked(open) if open.tail.is_none() || position < open.head.len() => {
                open.head.get(position).map(|one| one.number)
            }
            _ => self.iter_from(0).nth(position).map(|one| one.number),
        };
        number.unwrap_or(self.next)
    }

    /// Advances the next message number past any number whose packet id is still used by an old unacknowledged message.
    /// A very long queue skips nothing: it repeats packet ids anyway, and the connection waits until an id is free.
    pub(crate) fn skip_held_packet_ids(&mut self) {
        while self.next >= PACKET_IDS && self.len() < PACKET_IDS / 2 && self.holds_next_packet_id() {
            self.next += 1;
        }
    }

    /// Looks up only the numbers that have the same packet id as the next number.
    fn holds_next_packet_id(&self) -> bool {
        let mut number = self.first();
        while self.next - number >= PACKET_IDS {
            let candidate = number + (self.next - number) % PACKET_IDS;
            number = self.iter_from(candidate).next().map_or(self.next, |one| one.number);
            if number == candidate {
                return true;
            }
        }

        false
    }

    /// Removes the oldest message with this number or a higher one. The queue must not be compressed.
    pub(crate) fn remove_first_from(&mut self, number: u64) -> Option<Delivery> {
        self.remove_with(
            |one| one.number >= number,
            |open| open.remove(open.partition_point(|one| one.number < number)),
        )
    }

    /// Removes the oldest message, skipping QoS 2 messages with a number below `sent`, which may have been sent.
    pub(crate) fn remove_oldest(&mut self, sent: u64) -> Option<Delivery> {
        let is_first_pinned = self.iter_from(0).next()?.is_pinned(sent);
        let first = match &mut self.storage {
            Storage::Dense(dense) if !is_first_pinned => dense.pop_front(),
            Storage::Chunked(chunks) if !is_first_pinned => chunks.pop_front(),
            _ => None,
        };

        if let Some(first) = first {
            self.bytes -= u64::from(first.bytes);
            return Some(first);
        }

        self.unpack();
        self.remove_with(
            |one| !one.is_pinned(sent),
            |open| open.remove(open.iter().position(|one| !one.is_pinned(sent))?),
        )
    }

    /// Appends the delivery with the next number.
    pub(crate) fn push(&mut self, mut delivery: Delivery) {
        delivery.number = self.next;
        self.next = self.next.saturating_add(1);
        self.bytes += u64::from(delivery.bytes);
        self.storage.push(delivery);
    }

    pub(crate) fn unpack(&mut self) {
        let open = match &mut self.storage {
            Storage::Unpacked(_) => return,
            Storage::Dense(dense) => {
                let mut head = VecDeque::with_capacity(dense.len());
                head.extend(dense.iter());
                UnpackedQueue { head, tail: None }
            }
            Storage::Chunked(chunks) => UnpackedQueue::from_chunks(std::mem::take(chunks)),
        };
        self.storage = Storage::Unpacked(open);
    }

    pub(crate) fn pack(&mut self) {
        let Storage::Unpacked(open) = &mut self.storage else { return };
        let head = std::mem::take(&mut open.head).into_iter();
        let tail = open.tail.take();
        self.storage = match tail {
            Some(mut chunks) => {
                chunks.prepend(head);
                Storage::Chunked(*chunks)
            }
            None => Storage::compressed(head),
        };
    }

    /// Removes the first message if its number is below `number`. The queue must not be compressed.
    pub(crate) fn pop_below(&mut self, number: u64) -> Option<Delivery> {
        self.remove_with(|_| true, |open| open.pop_front_if(|first| first.number < number))
    }

    /// Removes the message with this number. The queue must not be compressed.
    pub(crate) fn remove(&mut self, number: u64) -> Option<Delivery> {
        self.remove_with(
            |one| one.number >= number,
            |open| open.remove(open.binary_search_by_key(&number, |one| one.number).ok()?),
        )
    }

    /// Replaces a QoS 2 message with a placeholder for its pending PUBREL, and returns the message. The queue must not
    /// be compressed.
    pub(crate) fn mark_received(&mut self, number: u64) -> Option<Delivery> {
        self.remove_with(
            |one| one.number >= number,
            |open| {
                let at = open.binary_search_by_key(&number, |one| one.number).ok()?;
                let delivery = open.get_mut(at).filter(|one| one.exactly_once && one.log_position().is_some())?;
                Some(std::mem::replace(delivery, Delivery::pubrel_pending(number)))
            },
        )
    }

    fn remove_with(
        &mut self,
        is_wanted: impl Fn(&Delivery) -> bool,
        pick: impl FnOnce(&mut VecDeque<Delivery>) -> Option<Delivery>,
    ) -> Option<Delivery> {
        let Storage::Unpacked(open) = &mut self.storage else { return None };
        let taken = open.remove_with(is_wanted, pick)?;
        self.bytes -= u64::from(taken.bytes);
        Some(taken)
    }

    /// Removes and returns the selected messages that are not pinned, oldest first, until `reserve` returns false.
    /// Compresses the remaining queue. `selects` must test either for a shared subscription or for having expired,
    /// because it is tried on [`Self::representatives`] first.
    pub(crate) fn extract(
        &mut self,
        sent: u64,
        selects: impl Fn(&Delivery) -> bool,
        mut reserve: impl FnMut(&Delivery) -> bool,
    ) -> Vec<Delivery> {
        let selects = |one: &Delivery| !one.is_pinned(sent) && selects(one);
        let taken = if let Storage::Chunked(chunks) = &mut self.storage {
            chunks.extract(sent, selects, reserve)
        } else {
            let (taken, kept): (Vec<_>, Vec<_>) = self.iter_from(0).partition(|one| selects(one) && reserve(one));
            self.storage = Storage::compressed(kept.into_iter());
            taken
        };

        self.bytes -= taken.iter().map(|one| u64::from(one.bytes)).sum::<u64>();
        taken
    }
}

impl Storage {
    fn compressed(deliveries: impl Iterator<Item = Delivery>) -> Storage {
        let mut storage = Storage::default();
        deliveries.for_each(|delivery| storage.push(delivery));
        storage
    }

    fn push(&mut self, delivery: Delivery) {
        match self {
            Storage::Unpacked(open) => open.push(delivery),
            Storage::Dense(dense) if dense.len() < CHUNK_MESSAGES => dense.push(&delivery),
            Storage::Dense(dense) => {
                let mut chunks = ChunkedQueue::default();
                dense.iter().chain([delivery]).for_each(|one| chunks.push(&one));
                *self = Storage::Chunked(chunks);
            }
            Storage::Chunked(chunks) => chunks.push(&delivery),
        }
    }
}

/// An iterator over a compressed or an uncompressed queue. Unlike a chained iterator, it gives the size hint that
/// callers use to preallocate a page of messages.
enum Iter<O, D, C> {
    Unpacked(O),
    Dense(D),
    Chunked(C),
}

impl<O: Iterator<Item = Delivery>, D: Iterator<Item = Delivery>, C: Iterator<Item = Delivery>> Iterator
    for Iter<O, D, C>
{
    type Item = Delivery;

    fn next(&mut self) -> Option<Delivery> {
        match self {
            Iter::Unpacked(open) => open.next(),
            Iter::Dense(dense) => dense.next(),
            Iter::Chunked(chunks) => chunks.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Iter::Unpacked(open) => open.size_hint(),
            Iter::Dense(dense) => dense.size_hint(),
            Iter::Chunked(chunks) => chunks.size_hint(),
        }
    }
}

impl Default for Storage {
    fn default() -> Storage {
        Storage::Dense(DenseQueue::default())
    }
}

impl Serialize for Storage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Storage::Unpacked(open) => open.iter_from(0).collect::<PackedDeliveries>().serialize(serializer),
            Storage::Dense(dense) => dense.iter().collect::<PackedDeliveries>().serialize(serializer),
            Storage::Chunked(chunks) => chunks.iter_from(0).collect::<PackedDeliveries>().serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Storage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Storage, D::Error> {
        PackedDeliveries::deserialize(deserializer).map(|packed| Storage::compressed(packed.iter()))
    }
}
