//! A hash table of `u32` ids whose keys are stored elsewhere, so that an entry costs only about 8 bytes.
//!
//! It uses open addressing without tombstones and is at most half full. The caller supplies the hash and the equality
//! check.

/// Marks an empty hash table bucket or a missing id.
pub(crate) const NONE: u32 = u32::MAX;

const INITIAL_SLOTS: usize = 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct IdTable {
    slots: Vec<u32>,
    len: usize,
}

impl IdTable {
    pub(crate) fn find(&self, hash: u64, is_it: impl Fn(u32) -> bool) -> Option<u32> {
        if self.slots.is_empty() {
            return None;
        }

        let mut at = self.ideal_slot(hash);
        loop {
            match self.slots[at] {
                NONE => return None,
                id if is_it(id) => return Some(id),
                _ => at = self.next(at),
            }
        }
    }

    /// Inserts an id that must not already be in the table.
    pub(crate) fn insert(&mut self, id: u32, hash_of: impl Fn(u32) -> u64) {
        if (self.len + 1) * 2 > self.slots.len() {
            let larger = (self.slots.len() * 2).max(INITIAL_SLOTS);
            let former = std::mem::replace(&mut self.slots, vec![NONE; larger]);
            for id in former.into_iter().filter(|id| *id != NONE) {
                self.insert_hashed(id, hash_of(id));
            }
        }

        self.insert_hashed(id, hash_of(id));
        self.len += 1;
    }

    /// Removes an id and shifts later entries back, so that no probe sequence is broken by an empty bucket.
    pub(crate) fn remove(&mut self, id: u32, hash_of: impl Fn(u32) -> u64) {
        if self.slots.is_empty() {
            return;
        }

        let mut at = self.ideal_slot(hash_of(id));
        while self.slots[at] != id {
            if self.slots[at] == NONE {
                return;
            }
            at = self.next(at);
        }

        self.len -= 1;
        let mut hole = at;
        loop {
            at = self.next(at);
            let candidate = self.slots[at];
            if candidate == NONE {
                break;
            }

            let home = self.ideal_slot(hash_of(candidate));
            // The entry can move into the emptied bucket, unless the bucket that it hashes to comes after the emptied
            // one.
            if self.distance(home, at) >= self.distance(hole, at) {
                self.slots[hole] = candidate;
                hole = at;
            }
        }

        self.slots[hole] = NONE;
    }

    fn insert_hashed(&mut self, id: u32, hash: u64) {
        let mut at = self.ideal_slot(hash);
        while self.slots[at] != NONE {
            at = self.next(at);
        }
        self.slots[at] = id;
    }

    #[allow(clippy::cast_possible_truncation)] // only the low bits are used
    fn ideal_slot(&self, hash: u64) -> usize {
        hash as usize & (self.slots.len() - 1)
    }

    fn next(&self, at: usize) -> usize {
        (at + 1) & (self.slots.len() - 1)
    }

    fn distance(&self, from: usize, to: usize) -> usize {
        to.wrapping_sub(from) & (self.slots.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn the_table_contains_inserted_ids_until_removal(steps in prop::collection::vec((any::<bool>(), 0_u32..40), 1..200)) {
            // A poor hash on purpose: long runs of places that belong together.
            let hash = |id: u32| u64::from(id % 5) * 7;
            let mut table = IdTable::default();
            let mut model = BTreeSet::new();
            for (put_in, id) in steps {
                if put_in && model.insert(id) {
                    table.insert(id, hash);
                } else if !put_in && model.remove(&id) {
                    table.remove(id, hash);
                }

                for id in 0..40 {
                    prop_assert_eq!(table.find(hash(id), |found| found == id).is_some(), model.contains(&id));
                }
            }
        }
    }
}
