//! An in-memory encoding of an offline client's deliveries that takes two to four bytes each. It is never stored.
//!
//! A delivery starts with its ordinal plus 1. A 0 before that introduces flags, which apply until the next such 0. The
//! other numbers follow, most of them as the difference from a value predicted from the earlier deliveries.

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
/// Written instead of an ordinal.
const FLAGS_FOLLOW: u64 = 0;

#[derive(Clone, Debug, Default)]
pub(crate) struct Dense {
    bits: Bits,
    trail: Trail,
    /// Allocated once a delivery has an expiry or labels, or is removed.
    rare: Option<Box<Rare>>,
}

/// Predicts the next delivery from the earlier ones. The writer and the reader update it identically.
#[derive(Clone, Debug, Default)]
struct Trail {
    count: u32,
    flags: u8,
    next_number: u64,
    index: u64,
    /// The distance between the last two log indexes. Many publishers send at a steady rate.
    index_step: u32,
    bytes: u32,
    index_width: Width,
    ordinal_width: Width,
    bytes_width: Width,
}

#[derive(Clone, Debug, Default)]
struct Rare {
    labels: LabelList,
    label_numbers: Series,
    expiries: Series,
    head: Option<Box<Head>>,
}

/// The state of a reader after the deliveries that were removed from the front.
#[derive(Clone, Debug, Default)]
struct Head {
    position: usize,
    trail: Trail,
    label_numbers: Series,
    expiries: Series,
}

/// A series of numbers, each encoded as the difference from the previous one.
#[derive(Clone, Debug, Default)]
struct Series {
    last: u64,
    width: Width,
}

impl Dense {
    pub(crate) fn len(&self) -> usize {
        (self.trail.count - self.head().map_or(0, |head| head.trail.count)) as usize
    }

    fn head(&self) -> Option<&Head> {
        self.rare.as_ref()?.head.as_deref()
    }

    /// Takes amortized constant time: the queue is re-encoded only after more than half of it has been removed.
    pub(crate) fn pop_front(&mut self) -> Option<Delivery> {
        let mut rest = self.iter();
        let first = rest.next()?;
        if rest.trail.count > self.trail.count / 2 {
            *self = rest.collect();
        } else {
            let Iter { bits, trail, label_numbers, expiries, .. } = rest;
            let head = Head { position: bits.position(), trail, label_numbers, expiries };
            **self.rare.get_or_insert_default().head.get_or_insert_default() = head;
        }
        Some(first)
    }

    /// Returns true only if no delivery has an expiry or labels.
    pub(crate) fn is_plain(&self) -> bool {
        self.rare.is_none()
    }

    pub(crate) fn push(&mut self, delivery: &Delivery) {
        let Dense { bits, trail, rare } = self;
        let flags = trail.flags_of(delivery);
        if flags != trail.flags {
            bits.push_number(&mut trail.ordinal_width, FLAGS_FOLLOW);
            bits.push(FLAG_BITS, flags.into());
        }
        bits.push_number(&mut trail.ordinal_width, u64::from(delivery.ordinal) + 1);
        if flags & SKIPS != 0 {
            bits.push_number(&mut Width::default(), delivery.number.wrapping_sub(trail.next_number));
        }
        let index = trail.next_index();
        bits.push_near(&mut trail.index_width, index, delivery.index.0);
        bits.push_near(&mut trail.bytes_width, trail.bytes.into(), delivery.bytes.into());
        if let Some(at) = delivery.expires_at {
            rare.get_or_insert_default().expiries.push(bits, at.get());
        }
        if let Some(labels) = &delivery.labels {
            let rare = rare.get_or_insert_default();
            rare.label_numbers.push(bits, rare.labels.number_of(labels));
        }
        trail.follow(delivery, flags);
    }

    pub(crate) fn iter(&self) -> Iter<'_> {
        let Head { position, trail, label_numbers, expiries } = self.head().cloned().unwrap_or_default();
        Iter { dense: self, bits: self.bits.reader(position), trail, label_numbers, expiries }
    }

    fn labels(&self, number: u64) -> Option<Arc<Labels>> {
        self.rare.as_ref()?.labels.get(number)
    }
}

impl FromIterator<Delivery> for Dense {
    fn from_iter<I: IntoIterator<Item = Delivery>>(deliveries: I) -> Dense {
        let mut dense = Dense::default();
        deliveries.into_iter().for_each(|delivery| dense.push(&delivery));
        dense
    }
}

pub(crate) struct Iter<'a> {
    dense: &'a Dense,
    bits: Reader<'a>,
    trail: Trail,
    label_numbers: Series,
    expiries: Series,
}

impl Iterator for Iter<'_> {
    type Item = Delivery;

    fn next(&mut self) -> Option<Delivery> {
        let Iter { dense, bits, trail, label_numbers, expiries } = self;
        if trail.count == dense.trail.count {
            return None;
        }
        let (flags, ordinal) = match bits.take_number(&mut trail.ordinal_width) {
            FLAGS_FOLLOW => (bits.take(FLAG_BITS) as u8, bits.take_number(&mut trail.ordinal_width)),
            ordinal => (trail.flags, ordinal),
        };
        let has = |flag| flags & flag != 0;
        let skipped = if has(SKIPS) { bits.take_number(&mut Width::default()) } else { 0 };
        let index = trail.next_index();
        let delivery = Delivery {
            number: trail.next_number.wrapping_add(skipped),
            index: LogIndex(bits.take_near(&mut trail.index_width, index)),
            ordinal: (ordinal - 1) as u32,
            bytes: bits.take_near(&mut trail.bytes_width, trail.bytes.into()) as u32,
            expires_at: if has(EXPIRES) { NonZeroU64::new(expiries.take(bits)) } else { None },
            labels: if has(LABELLED) { dense.labels(label_numbers.take(bits)) } else { None },
            exactly_once: has(EXACTLY_ONCE),
            retain: has(RETAIN),
        };
        trail.follow(&delivery, flags);
        Some(delivery)
    }
}

impl Trail {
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

    fn follow(&mut self, delivery: &Delivery, flags: u8) {
        if self.count > 0 {
            self.index_step = u32::try_from(delivery.index.0.wrapping_sub(self.index)).unwrap_or(0);
        }
        self.count = self.count.saturating_add(1);
        self.next_number = delivery.number.wrapping_add(1);
        (self.flags, self.index, self.bytes) = (flags, delivery.index.0, delivery.bytes);
    }
}

impl Series {
    fn push(&mut self, bits: &mut Bits, number: u64) {
        bits.push_near(&mut self.width, self.last, number);
        self.last = number;
    }

    fn take(&mut self, bits: &mut Reader<'_>) -> u64 {
        self.last = bits.take_near(&mut self.width, self.last);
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
            let (mut dense, mut plain) = (Dense::default(), std::collections::VecDeque::new());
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
        fn any_deliveries_come_out_as_they_went_in(deliveries in prop::collection::vec(delivery(), 0..60)) {
            let dense: Dense = deliveries.iter().cloned().collect();
            prop_assert_eq!(dense.len(), deliveries.len());
            prop_assert_eq!(dense.is_plain(), deliveries.iter().all(|one| one.expires_at.is_none() && one.labels.is_none()));
            prop_assert_eq!(dense.iter().collect::<Vec<_>>(), deliveries);
        }
    }
}
