//! The unfinished messages of one session, ordered by number. They are compressed while the client is offline, because
//! they are rarely read then.

use std::collections::VecDeque;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::delivery::Delivery;
use super::dense::DenseQueue;
use super::packed::PackedDeliveries;

/// The capacity that an empty queue retains. It is small, so that an idle session holds little memory after a burst.
const IDLE_CAPACITY: usize = 4;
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
    Unpacked(VecDeque<Delivery>),
    Dense(DenseQueue),
}

impl Queue {
    pub(crate) fn len(&self) -> u64 {
        match &self.storage {
            Storage::Unpacked(open) => open.len() as u64,
            Storage::Dense(dense) => dense.len() as u64,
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
            Storage::Unpacked(open) => {
                Either::Unpacked(open.range(open.partition_point(|one| one.number < number)..).cloned())
            }
            Storage::Dense(dense) => Either::Dense(dense.iter().skip_while(move |one| one.number < number)),
        }
    }

    /// Iterates over the messages that have an expiry, subscription ids or a shared filter. Most compressed queues have
    /// no such message and are not decoded.
    pub(crate) fn iter_expiring_or_labelled(&self) -> impl Iterator<Item = Delivery> {
        let is_plain = matches!(&self.storage, Storage::Dense(dense) if dense.is_plain());
        let all = (!is_plain).then(|| self.iter_from(0)).into_iter().flatten();
        all.filter(|one| one.expires_at.is_some() || one.labels.is_some())
    }

    /// Returns the number of the message at this position, or [`Self::next`] past the end.
    pub(crate) fn number_at(&self, position: usize) -> u64 {
        let number = match &self.storage {
            Storage::Unpacked(open) => open.get(position).map(|one| one.number),
            Storage::Dense(dense) => dense.iter().nth(position).map(|one| one.number),
        };
        number.unwrap_or(self.next)
    }

    /// Advances the next message number past any number whose packet id is still used by an old unacknowledged message.
    /// A very long queue skips nothing: it repeats packet ids anyway, and the connection waits until an id is free.
    pub(crate) fn skip_held_packet_ids(&mut self) {
        while self.next >= PACKET_IDS && self.len() < PACKET_IDS / 2 && self.next - self.number_at(0) >= PACKET_IDS {
            let mut distances =
                self.iter_from(0).map(|one| self.next - one.number).take_while(|far| *far >= PACKET_IDS);
            if !distances.any(|distance| distance % PACKET_IDS == 0) {
                return;
            }
            drop(distances);
            self.next += 1;
        }
    }

    /// Removes the oldest message with this number or a higher one. The queue must not be compressed.
    pub(crate) fn remove_first_from(&mut self, number: u64) -> Option<Delivery> {
        self.remove_with(|open| open.remove(open.partition_point(|one| one.number < number)))
    }

    /// Removes the oldest message, skipping QoS 2 messages with a number below `sent`, which may have been sent.
    pub(crate) fn remove_oldest(&mut self, sent: u64) -> Option<Delivery> {
        if let Storage::Dense(dense) = &mut self.storage
            && !dense.iter().next()?.is_pinned(sent)
        {
            return dense.pop_front().inspect(|oldest| self.bytes -= u64::from(oldest.bytes));
        }
        self.unpack();
        self.remove_with(|open| open.remove(open.iter().position(|one| !one.is_pinned(sent))?))
    }

    /// Appends the delivery with the next number.
    pub(crate) fn push(&mut self, mut delivery: Delivery) {
        delivery.number = self.next;
        self.next = self.next.saturating_add(1);
        self.bytes += u64::from(delivery.bytes);
        match &mut self.storage {
            Storage::Unpacked(open) => open.push_back(delivery),
            Storage::Dense(dense) => dense.push(&delivery),
        }
    }

    pub(crate) fn unpack(&mut self) {
        if let Storage::Dense(dense) = &self.storage {
            let mut open = VecDeque::with_capacity(dense.len());
            open.extend(dense.iter());
            self.storage = Storage::Unpacked(open);
        }
    }

    pub(crate) fn pack(&mut self) {
        if let Storage::Unpacked(open) = &mut self.storage {
            self.storage = Storage::Dense(open.drain(..).collect());
        }
    }

    /// Removes the first message if its number is below `number`. The queue must not be compressed.
    pub(crate) fn pop_below(&mut self, number: u64) -> Option<Delivery> {
        self.remove_with(|open| open.pop_front_if(|first| first.number < number))
    }

    /// Removes the message with this number. The queue must not be compressed.
    pub(crate) fn remove(&mut self, number: u64) -> Option<Delivery> {
        self.remove_with(|open| open.remove(open.binary_search_by_key(&number, |one| one.number).ok()?))
    }

    /// Replaces a QoS 2 message with a placeholder for its pending PUBREL, and returns the message. The queue must not
    /// be compressed.
    pub(crate) fn mark_received(&mut self, number: u64) -> Option<Delivery> {
        self.remove_with(|open| {
            let at = open.binary_search_by_key(&number, |one| one.number).ok()?;
            let delivery = open.get_mut(at).filter(|one| one.exactly_once && one.log_position().is_some())?;
            Some(std::mem::replace(delivery, Delivery::pubrel_pending(number)))
        })
    }

    fn remove_with(&mut self, pick: impl FnOnce(&mut VecDeque<Delivery>) -> Option<Delivery>) -> Option<Delivery> {
        let Storage::Unpacked(open) = &mut self.storage else { return None };
        let taken = pick(open)?;
        self.bytes -= u64::from(taken.bytes);
        if open.capacity() > IDLE_CAPACITY.max(open.len() * 16) {
            open.shrink_to(IDLE_CAPACITY.max(open.len() * 2));
        }
        Some(taken)
    }

    /// Removes and returns the messages that match the predicate, and compresses the remaining queue.
    pub(crate) fn extract(&mut self, goes: impl FnMut(&Delivery) -> bool) -> Vec<Delivery> {
        let (taken, kept): (Vec<_>, Vec<_>) = self.iter_from(0).partition(goes);
        self.bytes = kept.iter().map(|one| u64::from(one.bytes)).sum();
        self.storage = Storage::Dense(kept.into_iter().collect());
        taken
    }
}

/// An iterator over a compressed or an uncompressed queue. Unlike a chained iterator, it gives the size hint that
/// callers use to preallocate a page of messages.
enum Either<O, D> {
    Unpacked(O),
    Dense(D),
}

impl<O: Iterator<Item = Delivery>, D: Iterator<Item = Delivery>> Iterator for Either<O, D> {
    type Item = Delivery;

    fn next(&mut self) -> Option<Delivery> {
        match self {
            Either::Unpacked(open) => open.next(),
            Either::Dense(dense) => dense.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Either::Unpacked(open) => open.size_hint(),
            Either::Dense(dense) => dense.size_hint(),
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
            Storage::Unpacked(open) => open.iter().cloned().collect::<PackedDeliveries>().serialize(serializer),
            Storage::Dense(dense) => dense.iter().collect::<PackedDeliveries>().serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Storage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Storage, D::Error> {
        PackedDeliveries::deserialize(deserializer).map(|packed| Storage::Dense(packed.iter().collect()))
    }
}
