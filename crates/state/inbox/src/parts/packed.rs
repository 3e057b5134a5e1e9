//! The encoding of queued messages (without payloads) in snapshots, which takes a few bytes per message.
//!
//! A message consists of six numeric fields and two flags. Its first byte holds the flags and one bit for each field
//! that differs from the previous message. The differences follow as zigzag varints.

use std::num::NonZeroU64;

use rollcall_types::LogIndex;
use serde::{Deserialize, Serialize};

use super::bits::{unzigzag, zigzag};
use super::delivery::{Delivery, LabelList};

const EXACTLY_ONCE: u8 = 1 << 6;
const RETAIN: u8 = 1 << 7;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct PackedDeliveries {
    bytes: Vec<u8>,
    labels: LabelList,
    /// The six numeric fields of the last encoded message. The next message is encoded as differences from them.
    last: [u64; 6],
    len: usize,
}

impl PackedDeliveries {
    fn push(&mut self, delivery: &Delivery) {
        let numbers = [
            // Subtracting the count gives a constant for consecutive message numbers, so no difference has to be
            // stored.
            delivery.number.wrapping_sub(self.len as u64),
            delivery.index.0,
            delivery.ordinal.into(),
            delivery.bytes.into(),
            delivery.expires_at.map_or(0, NonZeroU64::get),
            delivery.labels.as_ref().map_or(0, |labels| self.labels.number_of(labels)),
        ];

        let first = self.bytes.len();
        self.bytes
            .push(if delivery.exactly_once { EXACTLY_ONCE } else { 0 } | if delivery.retain { RETAIN } else { 0 });

        for (bit, (number, last)) in numbers.into_iter().zip(self.last).enumerate() {
            let mut rest = zigzag(last, number);
            self.bytes[first] |= u8::from(rest != 0) << bit;
            while rest != 0 {
                self.bytes.push((rest & 0x7f) as u8 | u8::from(rest > 0x7f) << 7);
                rest >>= 7;
            }
        }

        self.last = numbers;
        self.len += 1;
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Delivery> {
        let mut rest = self.bytes.iter().copied();
        let mut numbers = [0_u64; 6];
        (0..self.len as u64).map_while(move |position| {
            let first = rest.next()?;
            for (bit, number) in numbers.iter_mut().enumerate() {
                if first & (1 << bit) != 0 {
                    *number = unzigzag(*number, varint(&mut rest)?);
                }
            }

            let [number, index, ordinal, bytes, expires_at, labels] = numbers;
            Some(Delivery {
                number: number.wrapping_add(position),
                index: LogIndex(index),
                ordinal: ordinal as u32,
                bytes: bytes as u32,
                expires_at: NonZeroU64::new(expires_at),
                exactly_once: first & EXACTLY_ONCE != 0,
                retain: first & RETAIN != 0,
                labels: self.labels.get(labels),
            })
        })
    }
}

impl FromIterator<Delivery> for PackedDeliveries {
    fn from_iter<I: IntoIterator<Item = Delivery>>(deliveries: I) -> PackedDeliveries {
        let mut packed = PackedDeliveries::default();
        deliveries.into_iter().for_each(|delivery| packed.push(&delivery));
        packed
    }
}

fn varint(bytes: &mut impl Iterator<Item = u8>) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = bytes.next()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte <= 0x7f {
            return Some(number);
        }
    }

    None
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::parts::delivery::Labels;
    use proptest::prelude::*;
    use std::num::NonZeroU32;

    pub(crate) fn delivery() -> impl Strategy<Value = Delivery> {
        let number = prop_oneof![0..3_u64, 0..300_u64, any::<u64>(), Just(u64::MAX), Just(1 << 63)];
        (prop::array::uniform5(number), any::<[bool; 2]>(), 0..40_u32).prop_map(|(numbers, flags, id)| Delivery {
            number: numbers[0],
            index: LogIndex(numbers[1]),
            ordinal: numbers[2] as u32,
            bytes: numbers[3] as u32,
            expires_at: NonZeroU64::new(numbers[4]),
            exactly_once: flags[0],
            retain: flags[1],
            labels: Labels::of(NonZeroU32::new(id).as_slice(), None),
        })
    }

    proptest! {
        #[test]
        fn packed_deliveries_round_trip(deliveries in prop::collection::vec(delivery(), 0..60)) {
            let packed: PackedDeliveries = deliveries.iter().cloned().collect();
            prop_assert_eq!(packed.iter().collect::<Vec<_>>(), deliveries);
        }
    }
}
