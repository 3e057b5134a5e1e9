//! Which messages of the log some inbox still needs. One with a single delivery takes a bit; only the others are counted.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use rollcall_types::LogIndex;

use super::delivery::Delivery;
use crate::query::Place;

#[derive(Clone, Debug, Default)]
pub(crate) struct Needed {
    /// By the first place of each.
    blocks: BTreeMap<Place, Block>,
    /// Deliveries beyond the first.
    further: BTreeMap<Place, u32>,
    deliveries: u64,
    bytes: u64,
}

/// 64 neighbours in one entry.
#[derive(Clone, Debug, Default)]
struct Block {
    bits: u64,
    bytes: u64,
}

fn block_and_bit(place: Place) -> (Place, u64) {
    let offset = place.ordinal % u64::BITS;
    (Place { ordinal: place.ordinal - offset, ..place }, 1 << offset)
}

impl Needed {
    pub(crate) fn deliveries(&self) -> u64 {
        self.deliveries
    }

    /// Each message counts once.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn hold(&mut self, delivery: &Delivery) {
        self.deliveries += 1;
        let Some(place) = delivery.place() else { return };
        // The newest message on its way to many inboxes needs no search.
        if let Some(mut last) = self.further.last_entry().filter(|last| *last.key() == place) {
            *last.get_mut() += 1;
            return;
        }
        let (first, bit) = block_and_bit(place);
        let block = self.blocks.entry(first).or_default();
        if block.bits & bit == 0 {
            block.bits |= bit;
            block.bytes += u64::from(delivery.bytes);
            self.bytes += u64::from(delivery.bytes);
        } else {
            *self.further.entry(place).or_default() += 1;
        }
    }

    pub(crate) fn release(&mut self, delivery: &Delivery) {
        self.deliveries -= 1;
        let Some(place) = delivery.place() else { return };
        let (first, bit) = block_and_bit(place);
        if let Entry::Occupied(mut further) = self.further.entry(place) {
            *further.get_mut() -= 1;
            if *further.get() == 0 {
                further.remove();
            }
        } else if let Entry::Occupied(mut block) = self.blocks.entry(first) {
            block.get_mut().bits &= !bit;
            block.get_mut().bytes -= u64::from(delivery.bytes);
            self.bytes -= u64::from(delivery.bytes);
            if block.get().bits == 0 {
                block.remove();
            }
        }
    }

    pub(crate) fn entries(&self, from: LogIndex, most: usize) -> Vec<(LogIndex, u64)> {
        let mut entries: Vec<(LogIndex, u64)> = Vec::new();
        for (first, block) in self.blocks.range(Place { index: from, ordinal: 0 }..) {
            if let Some((_, bytes)) = entries.last_mut().filter(|(index, _)| *index == first.index) {
                *bytes += block.bytes;
            } else if entries.len() < most {
                entries.push((first.index, block.bytes));
            } else {
                break;
            }
        }
        entries
    }

    pub(crate) fn ordinals(&self, index: LogIndex) -> Vec<u32> {
        let mut ordinals = Vec::new();
        for (first, block) in self.blocks.range(Place { index, ordinal: 0 }..=Place { index, ordinal: u32::MAX }) {
            ordinals.extend((0..u64::BITS).filter(|bit| block.bits & (1 << bit) != 0).map(|bit| first.ordinal + bit));
        }
        ordinals
    }
}
