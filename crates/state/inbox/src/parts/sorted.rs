//! A sorted list stored in chunks. When filled in order it wastes no space, whereas a B-tree leaves each node half
//! empty. The caller supplies the comparison, so an item need not contain its key.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::{Index, IndexMut};

/// A chunk is split at this length, because each insert or removal shifts the items after it.
const CHUNK_MAX: usize = 64;

#[derive(Clone, Debug)]
pub(crate) struct SortedList<T> {
    /// The items in sorted order, split into non-empty chunks.
    chunks: VecDeque<Vec<T>>,
    len: usize,
}

/// The position of an item or an insertion point, valid until the list changes. The default is the start.
#[derive(Clone, Copy, Default)]
pub(crate) struct Position {
    chunk: usize,
    item: usize,
}

impl<T> Default for SortedList<T> {
    fn default() -> Self {
        SortedList { chunks: VecDeque::new(), len: 0 }
    }
}

impl<T> SortedList<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Works like [`slice::binary_search_by`].
    pub(crate) fn search_by(&self, compare: impl Fn(&T) -> Ordering) -> Result<Position, Position> {
        let Some(last) = self.chunks.len().checked_sub(1) else { return Err(Position::default()) };
        let is_before = |chunk: &Vec<T>| chunk.last().is_some_and(|item| compare(item).is_lt());
        // Most searches are for recent items, so check the last chunk first.
        let is_in_last = self.chunks[last].first().is_some_and(|item| compare(item).is_le());
        let chunk = if is_in_last { last } else { self.chunks.partition_point(is_before).min(last) };
        let position = |item| Position { chunk, item };
        self.chunks[chunk].binary_search_by(compare).map(position).map_err(position)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.iter_from(Position::default())
    }

    pub(crate) fn iter_from(&self, at: Position) -> impl Iterator<Item = &T> {
        self.chunks.range(at.chunk..).flatten().skip(at.item)
    }

    pub(crate) fn insert_at(&mut self, at: Position, item: T) {
        self.len += 1;
        let Some(chunk) = self.chunks.get_mut(at.chunk) else { return self.chunks.push_back(vec![item]) };
        chunk.insert(at.item, item);
        if chunk.len() == CHUNK_MAX {
            let upper = chunk.split_off(CHUNK_MAX / 2);
            chunk.shrink_to_fit();
            self.chunks.insert(at.chunk + 1, upper);
        }
    }

    pub(crate) fn remove_at(&mut self, at: Position) {
        self.len -= 1;
        let chunk = &mut self.chunks[at.chunk];
        chunk.remove(at.item);
        if chunk.is_empty() {
            self.chunks.remove(at.chunk);
        } else if chunk.len() * 4 < chunk.capacity() {
            chunk.shrink_to_fit();
        }
    }
}

/// Set operations for items that are their own keys.
impl<T: Ord> SortedList<T> {
    pub(crate) fn insert(&mut self, item: T) {
        if let Err(at) = self.search_by(|one| one.cmp(&item)) {
            self.insert_at(at, item);
        }
    }

    /// Returns true if the item was present.
    pub(crate) fn remove(&mut self, item: &T) -> bool {
        self.search_by(|one| one.cmp(item)).map(|at| self.remove_at(at)).is_ok()
    }
}

impl<T> Index<Position> for SortedList<T> {
    type Output = T;

    fn index(&self, at: Position) -> &T {
        &self.chunks[at.chunk][at.item]
    }
}

impl<T> IndexMut<Position> for SortedList<T> {
    fn index_mut(&mut self, at: Position) -> &mut T {
        &mut self.chunks[at.chunk][at.item]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        /// Runs of numbers come and go, so that chunks are halved and emptied.
        #[test]
        fn the_sorted_collection_behaves_like_a_set(runs in prop::collection::vec((any::<bool>(), 0..400_u32, 0..150_u32), 0..20)) {
            let (mut sorted, mut set) = (SortedList::default(), BTreeSet::new());
            for (comes, first, count) in runs {
                let found = sorted.search_by(|one: &u32| one.cmp(&first));
                prop_assert_eq!(found.ok().map(|at| &sorted[at]), set.get(&first));
                prop_assert!(sorted.iter_from(found.unwrap_or_else(|at| at)).eq(set.range(first..)));
                for number in first..first + count {
                    if comes {
                        sorted.insert(number);
                        set.insert(number);
                    } else {
                        prop_assert_eq!(sorted.remove(&number), set.remove(&number));
                    }
                }
                prop_assert_eq!(sorted.len(), set.len());
                prop_assert!(sorted.iter().eq(&set));
            }
        }
    }
}
