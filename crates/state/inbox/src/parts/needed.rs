//! Tracks which messages in the log are still needed by an inbox. A message that is queued once takes one bit; only
//! messages that are queued several times have a reference count.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use rollcall_search::{Position, SortedList};
use rollcall_types::LogIndex;

use super::delivery::Delivery;
use crate::query::LogPosition;

/// A message for at least this many inboxes of one group is a broadcast.
pub(crate) const BROADCAST_INBOXES_MIN: u32 = 8;

#[derive(Clone, Debug, Default)]
pub(crate) struct NeededMessages {
    blocks: SortedList<Block>,
    /// For each message that is queued more than once, the number of additional references.
    extra_references: BTreeMap<LogPosition, u32>,
    deliveries: u64,
    bytes: u64,
    /// The part of `bytes` and of `deliveries` that belongs to broadcasts.
    broadcasts: (u64, u64),
}

/// Updates the totals of broadcasts when a message's additional reference number `extra` is added or removed.
fn count_broadcast(totals: &mut (u64, u64), delivery: &Delivery, extra: u32, change: impl Fn(u64, u64) -> u64) {
    let (bytes, deliveries) = match (extra + 1).cmp(&BROADCAST_INBOXES_MIN) {
        Ordering::Less => return,
        Ordering::Equal => (delivery.bytes, BROADCAST_INBOXES_MIN),
        Ordering::Greater => (0, 1),
    };
    *totals = (change(totals.0, bytes.into()), change(totals.1, deliveries.into()));
}

/// A bitmap of the still needed messages among 128 consecutive messages of one log entry. It is packed because aligning
/// the `u128` would add 8 bytes of padding.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(8))]
struct Block {
    first: LogPosition,
    bits: u128,
    bytes: u64,
}

fn block_and_bit(place: LogPosition) -> (LogPosition, u128) {
    let offset = place.ordinal % u128::BITS;
    (LogPosition { ordinal: place.ordinal - offset, ..place }, 1 << offset)
}

impl NeededMessages {
    pub(crate) fn deliveries(&self) -> u64 {
        self.deliveries
    }

    pub(crate) fn blocks(&self) -> u64 {
        self.blocks.len() as u64
    }

    /// Returns the total size of the needed messages, counting each message once.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the total size of the broadcasts, counting each once, and the number of their deliveries.
    pub(crate) fn broadcasts(&self) -> (u64, u64) {
        self.broadcasts
    }

    pub(crate) fn add_reference(&mut self, delivery: &Delivery) {
        self.deliveries += 1;
        let Some(place) = delivery.log_position() else { return };

        // Fast path without a search: the newest message is being fanned out to many inboxes.
        if let Some(mut last) = self.extra_references.last_entry().filter(|last| *last.key() == place) {
            *last.get_mut() += 1;
            count_broadcast(&mut self.broadcasts, delivery, *last.get(), u64::saturating_add);
            return;
        }

        let (first, bit) = block_and_bit(place);
        let bytes = u64::from(delivery.bytes);
        match self.search(first).map(|at| &mut self.blocks[at]) {
            Ok(block) if block.bits & bit != 0 => {
                let extra = self.extra_references.entry(place).or_default();
                *extra += 1;
                count_broadcast(&mut self.broadcasts, delivery, *extra, u64::saturating_add);
                return;
            }
            Ok(block) => {
                block.bits |= bit;
                block.bytes += bytes;
            }
            Err(at) => {
                self.blocks.insert_at(at, Block { first, bits: bit, bytes });
            }
        }

        self.bytes += bytes;
    }

    pub(crate) fn remove_reference(&mut self, delivery: &Delivery) {
        self.deliveries -= 1;
        let Some(place) = delivery.log_position() else { return };
        let (first, bit) = block_and_bit(place);
        if let Entry::Occupied(mut further) = self.extra_references.entry(place) {
            count_broadcast(&mut self.broadcasts, delivery, *further.get(), u64::saturating_sub);
            *further.get_mut() -= 1;
            if *further.get() == 0 {
                further.remove();
            }
        } else if let Ok(at) = self.search(first) {
            let block = &mut self.blocks[at];
            block.bits &= !bit;
            block.bytes -= u64::from(delivery.bytes);
            self.bytes -= u64::from(delivery.bytes);

            if block.bits == 0 {
                self.blocks.remove_at(at);
            }
        }
    }

    pub(crate) fn entries(&self, from: LogIndex, max: usize) -> Vec<(LogIndex, u64)> {
        let mut entries: Vec<(LogIndex, u64)> = Vec::new();
        for block in self.blocks_from(from) {
            if let Some((_, bytes)) = entries.last_mut().filter(|(index, _)| *index == block.first.index) {
                *bytes += block.bytes;
            } else if entries.len() < max {
                entries.push((block.first.index, block.bytes));
            } else {
                break;
            }
        }

        entries
    }

    pub(crate) fn ordinals(&self, index: LogIndex) -> Vec<u32> {
        let mut ordinals = Vec::new();
        for &Block { first, bits, .. } in self.blocks_from(index).take_while(|block| block.first.index == index) {
            ordinals.extend((0..u128::BITS).filter(|bit| bits & (1 << bit) != 0).map(|bit| first.ordinal + bit));
        }
        ordinals
    }

    fn blocks_from(&self, index: LogIndex) -> impl Iterator<Item = &Block> {
        self.blocks.iter_from(self.search(LogPosition { index, ordinal: 0 }).unwrap_or_else(|at| at))
    }

    fn search(&self, first: LogPosition) -> Result<Position, Position> {
        self.blocks.search_by(|block| block.first.cmp(&first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn a_message_is_needed_until_its_last_delivery_goes(
            places in prop::collection::vec((0..40_u64, prop_oneof![126..130_u32, 0..400_u32]), 0..300),
            released in 0..300_usize,
        ) {
            let delivery = |&(index, ordinal): &(u64, u32)| {
                Delivery { index: LogIndex(index), ordinal, bytes: ordinal + 1, ..Delivery::default() }
            };
            let mut needed = NeededMessages::default();
            places.iter().for_each(|place| needed.add_reference(&delivery(place)));
            places.iter().take(released).for_each(|place| needed.remove_reference(&delivery(place)));

            let mut left = BTreeMap::<LogIndex, BTreeSet<u32>>::new();
            for (index, ordinal) in places.into_iter().skip(released) {
                left.entry(LogIndex(index)).or_default().insert(ordinal);
            }
            for (index, ordinals) in &left {
                let bytes = ordinals.iter().map(|ordinal| u64::from(ordinal + 1)).sum();
                prop_assert_eq!(needed.entries(*index, 1), [(*index, bytes)]);
                prop_assert!(needed.ordinals(*index).iter().eq(ordinals));
            }
            prop_assert_eq!(needed.entries(LogIndex(0), usize::MAX).len(), left.len());
        }
    }
}
