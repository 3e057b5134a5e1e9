//! A compressed in-memory encoding of an offline client's queue, which takes two to four bytes per message. It is never
//! stored.
//!
//! Each message starts with its index within its log entry, plus 1. A 0 in that position means that new flags come
//! first; they apply until the next such 0. The message's other fields follow, most of them as the difference from a
//! value predicted from the earlier messages.

use std::num::NonZeroU64;
use std::sync::Arc;

use rollcall_types::LogIndex;

use super::bits::{Bits, Reader, Width};
use super::delivery::{Delivery, LabelList, Labels};

const EXACTLY_ONCE: u8 = 1;
const RETAIN: u8 = 1 << 1;
/// Set if the delivery's number does not directly follow the previous number.
const SKIPS: u8 = 1 << 2;
const EXPIRES: u8 = 1 << 3;
const LABELLED: u8 = 1 << 4;
const FLAG_BITS: u32 = 5;
/// Written in place of a message's index within its log entry, to indicate that new flags follow.
const FLAGS_FOLLOW: u64 = 0;

#[derive(Clone, Debug, Default)]
pub(crate) struct DenseQueue {
    bits: Bits,
    predictor: Predictor,
    /// Rarely needed state. It is allocated once a message has an expiry, subscription ids or a shared filter, or is
    /// removed.
    extras: Option<Box<Extras>>,
}

/// Predicts the fields of the next queued message from the earlier ones. The encoder and the decoder update it
/// identically.
#[derive(Clone, Debug, Default)]
struct Predictor {
    count: u32,
    flags: u8,
    next_number: u64,
    index: u64,
    /// The difference between the last two log indexes. It predicts the next index, because many publishers send at a
    /// steady rate.
    index_step: u32,
    bytes: u32,
    index_width: Width,
    ordinal_width: Width,
    bytes_width: Width,
}

#[derive(Clone, Debug, Default)]
struct Extras {
    labels: LabelList,
    label_numbers: DeltaSeries,
    expiries: DeltaSeries,
    head: Option<Box<Head>>,
}

/// The decoder state at the first remaining message, after earlier messages were removed from the front of the queue.
#[derive(Clone, Debug, Default)]
struct Head {
    position: usize,
    predictor: Predictor,
    label_numbers: DeltaSeries,
    expiries: DeltaSeries,
}

/// A series of numbers, each encoded as the difference from the previous one.
#[derive(Clone, Debug, Default)]
struct DeltaSeries {
    last: u64,
    width: Width,
}

impl DenseQueue {
    pub(crate) fn len(&self) -> usize {
        (self.predictor.count - self.head().map_or(0, |head| head.predictor.count)) as usize
    }

    fn head(&self) -> Option<&Head> {
        self.extras.as_ref()?.head.as_deref()
    }

    /// Removes the first message in amortized constant time: the queue is re-encoded only after more than half of it
    /// has been removed.
    pub(crate) fn pop_front(&mut self) -> Option<Delivery> {
        let mut rest = self.iter();
        let first = rest.next()?;
        if rest.predictor.count > self.predictor.count / 2 {
            *self = rest.collect();
        } else {
            let Iter { bits, predictor, label_numbers, expiries, .. } = rest;
            let head = Head { position: bits.position(), predictor, label_numbers, expiries };
            **self.extras.get_or_insert_default().head.get_or_insert_default() = head;
        }

        Some(first)
    }

    /// Returns true only if no message has an expiry, subscription ids or a shared filter.
    pub(crate) fn is_plain(&self) -> bool {
        self.extras.is_none()
    }

    pub(crate) fn push(&mut self, delivery: &Delivery) {
        let DenseQueue { bits, predictor, extras } = self;
        let flags = predictor.flags_of(delivery);
        if flags != predictor.flags {
            bits.push_number(&mut predictor.ordinal_width, FLAGS_FOLLOW);
            bits.push(FLAG_BITS, flags.into());
        }

        bits.push_number(&mut predictor.ordinal_width, u64::from(delivery.ordinal) + 1);
        if flags & SKIPS != 0 {
            bits.push_number(&mut Width::default(), delivery.number.wrapping_sub(predictor.next_number));
        }

        let index = predictor.next_index();
        bits.push_delta(&mut predictor.index_width, index, delivery.index.0);
        bits.push_delta(&mut predictor.bytes_width, predictor.bytes.into(), delivery.bytes.into());

        if let Some(at) = delivery.expires_at {
            extras.get_or_insert_default().expiries.push(bits, at.get());
        }

        if let Some(labels) = &delivery.labels {
            let extras = extras.get_or_insert_default();
            extras.label_numbers.push(bits, extras.labels.number_of(labels));
        }

        predictor.update(delivery, flags);
    }

    pub(crate) fn iter(&self) -> Iter<'_> {
        let Head { position, predictor, label_numbers, expiries } = self.head().cloned().unwrap_or_default();
        Iter { dense: self, bits: self.bits.reader(position), predictor, label_numbers, expiries }
    }

    fn labels(&self, number: u64) -> Option<Arc<Labels>> {
        self.extras.as_ref()?.labels.get(number)
    }
}

impl FromIterator<Delivery> for DenseQueue {
    fn from_iter<I: IntoIterator<Item = Delivery>>(deliveries: I) -> DenseQueue {
        let mut dense = DenseQueue::default();
        deliveries.into_iter().for_each(|delivery| dense.push(&delivery));
        dense
    }
}

pub(crate) struct Iter<'a> {
    dense: &'a DenseQueue,
    bits: Reader<'a>,
    predictor: Predictor,
    label_numbers: DeltaSeries,
    expiries: DeltaSeries,
}

impl Iterator for Iter<'_> {
    type Item = Delivery;

    fn next(&mut self) -> Option<Delivery> {
        let Iter { dense, bits, predictor, label_numbers, expiries } = self;
        if predictor.count == dense.predictor.count {
            return None;
        }

        let (flags, ordinal) = match bits.read_number(&mut predictor.ordinal_width) {
            FLAGS_FOLLOW => (bits.read_bits(FLAG_BITS) as u8, bits.read_number(&mut predictor.ordinal_width)),
            ordinal => (predictor.flags, ordinal),
        };

        let has = |flag| flags & flag != 0;
        let skipped = if has(SKIPS) { bits.read_number(&mut Width::default()) } else { 0 };
        let index = predictor.next_index();
        let delivery = Delivery {
            number: predictor.next_number.wrapping_add(skipped),
            index: LogIndex(bits.read_delta(&mut predictor.index_width, index)),
            ordinal: (ordinal - 1) as u32,
            bytes: bits.read_delta(&mut predictor.bytes_width, predictor.bytes.into()) as u32,
            expires_at: if has(EXPIRES) { NonZeroU64::new(expiries.read(bits)) } else { None },
            labels: if has(LABELLED) { dense.labels(label_numbers.read(bits)) } else { None },
            exactly_once: has(EXACTLY_ONCE),
            retain: has(RETAIN),
        };

        predictor.update(&delivery, flags);
        Some(delivery)
    }
}

impl Predictor {
    fn flags_of(&self, delivery: &Delivery) -> u8 {
        let flag = |flag, is_set| if is_set { flag } else { 0 };
        flag(EXACTLY_ONCE, delivery.exactly_once)
            | flag(RETAIN, delivery.retain)
            | flag(SKIPS, delivery.number != self.next_number)
            | flag(EXPIRES, delivery.expires_at.is_some())
            | flag(LABELLED, delivery.labels.is_some())
    }

    fn next_index(&self) -> u64 {
        self.index.wrapping_add(self.index_step.into())
    }

    fn update(&mut self, delivery: &Delivery, flags: u8) {
        if self.count > 0 {
            self.index_step = u32::try_from(delivery.index.0.wrapping_sub(self.index)).unwrap_or(0);
        }

        self.count = self.count.saturating_add(1);
        self.next_number = delivery.number.wrapping_add(1);
        self.flags = flags;
        self.index = delivery.index.0;
        self.bytes = delivery.bytes;
    }
}

impl DeltaSeries {
    fn push(&mut self, bits: &mut Bits, number: u64) {
        bits.push_delta(&mut self.width, self.last, number);
        self.last = number;
    }

    fn read(&mut self, bits: &mut Reader<'_>) -> u64 {
        self.last = bits.read_delta(&mut self.width, self.last);
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::packed::tests::delivery;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn removing_from_the_front_between_pushes_leaves_the_rest(
            steps in prop::collection::vec((delivery(), any::<bool>()), 0..60),
        ) {
            let mut dense = DenseQueue::default();
            let mut plain = std::collections::VecDeque::new();
            for (delivery, removes) in steps {
                dense.push(&delivery);
                plain.push_back(delivery);

                if removes {
                    prop_assert_eq!(dense.pop_front(), plain.pop_front());
                }

                prop_assert_eq!(dense.len(), plain.len());
                prop_assert!(dense.iter().eq(plain.iter().cloned()));
            }
        }

        #[test]
        fn dense_deliveries_round_trip(deliveries in prop::collection::vec(delivery(), 0..60)) {
            let dense: DenseQueue = deliveries.iter().cloned().collect();
            prop_assert_eq!(dense.len(), deliveries.len());
            prop_assert_eq!(dense.is_plain(), deliveries.iter().all(|one| one.expires_at.is_none() && one.labels.is_none()));
            prop_assert_eq!(dense.iter().collect::<Vec<_>>(), deliveries);
        }
    }
}
