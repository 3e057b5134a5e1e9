//! A sorted list stored in chunks. When filled in order it wastes no space, whereas a B-tree leaves each node half
//! empty. The caller supplies the comparison, so an item need not contain its key.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::{Bound, Index, IndexMut};

/// A chunk is split at this length, because each insert or removal shifts the items after it.
const CHUNK_MAX: usize = 64;
/// A chunk grows by this many items, because doubling would leave a quarter of it unused.
const CHUNK_STEP: usize = 8;

#[derive(Clone, Debug)]
pub struct SortedList<T> {
    /// The items in sorted order, split into non-empty chunks.
    chunks: VecDeque<Vec<T>>,
    len: usize,
}

/// The position of an item or an insertion point, valid until the list changes. The default is the start.
#[derive(Clone, Copy, Default)]
pub struct Position {
    chunk: usize,
    item: usize,
}

impl<T> Default for SortedList<T> {
    fn default() -> Self {
        SortedList { chunks: VecDeque::new(), len: 0 }
    }
}

impl<T> SortedList<T> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Works like [`slice::binary_search_by`].
    pub fn search_by(&self, compare: impl Fn(&T) -> Ordering) -> Result<Position, Position> {
        let Some(last) = self.chunks.len().checked_sub(1) else { return Err(Position::default()) };
        let is_before = |chunk: &Vec<T>| chunk.last().is_some_and(|item| compare(item).is_lt());
        // Most searches are for recent items, so check the last chunk first.
        let is_in_last = self.chunks[last].first().is_some_and(|item| compare(item).is_le());
        let chunk = if is_in_last { last } else { self.chunks.partition_point(is_before).min(last) };
        let position = |item| Position { chunk, item };
        self.chunks[chunk].binary_search_by(compare).map(position).map_err(position)
    }

    /// Returns the position from which [`Self::iter_from`] yields the items within the bound.
    pub fn seek<K: Copy>(&self, start: Bound<K>, compare: impl Fn(&T, K) -> Ordering) -> Position {
        let (key, if_equal) = match start {
            Bound::Included(key) => (key, Ordering::Equal),
            Bound::Excluded(key) => (key, Ordering::Less),
            Bound::Unbounded => return Position::default(),
        };
        self.search_by(|item| compare(item, key).then(if_equal)).unwrap_or_else(|at| at)
    }

    pub fn into_items(self) -> impl Iterator<Item = T> {
        self.chunks.into_iter().flatten()
    }

    /// The caller must not change the order of the items.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.chunks.iter_mut().flatten()
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.iter_from(Position::default())
    }

    pub fn iter_from(&self, at: Position) -> impl Iterator<Item = &T> {
        self.chunks.range(at.chunk..).flatten().skip(at.item)
    }

    /// Returns the item's position, which differs from `at` if its chunk was split.
    pub fn insert_at(&mut self, at: Position, item: T) -> Position {
        self.len += 1;
        if self.chunks.is_empty() {
            self.chunks.push_back(Vec::new());
        }

        let chunk = &mut self.chunks[at.chunk];
        chunk.reserve_exact(CHUNK_STEP - chunk.len() % CHUNK_STEP);
        chunk.insert(at.item, item);

        if chunk.len() < CHUNK_MAX {
            return at;
        }

        // The lower half is copied, because an allocator may keep a block that shrinks by only a half.
        let lower: Vec<T> = chunk.drain(..CHUNK_MAX / 2).collect();
        self.chunks.insert(at.chunk, lower);
        at.item.checked_sub(CHUNK_MAX / 2).map_or(at, |item| Position { chunk: at.chunk + 1, item })
    }

    pub fn remove_at(&mut self, at: Position) -> T {
        self.len -= 1;

        let chunk = &mut self.chunks[at.chunk];
        let item = chunk.remove(at.item);
        if chunk.is_empty() {
            self.chunks.remove(at.chunk);
        } else if chunk.len() * 4 < chunk.capacity() {
            chunk.shrink_to(CHUNK_STEP);
        }

        item
    }
}

/// Set operations for items that are their own keys.
impl<T: Ord> SortedList<T> {
    pub fn insert(&mut self, item: T) {
        if let Err(at) = self.search_by(|one| one.cmp(&item)) {
            self.insert_at(at, item);
        }
    }

    /// Returns true if the item was present.
    pub fn remove(&mut self, item: &T) -> bool {
        self.search_by(|one| one.cmp(item)).map(|at| self.remove_at(at)).is_ok()
    }
}

/// Compares the items, however they are split into chunks.
impl<T: PartialEq> PartialEq for SortedList<T> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T: Eq> Eq for SortedList<T> {}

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

    #[test]
    fn insertion_returns_the_position_and_leaves_little_unused_capacity() {
        for (stride, capacity_max) in [(1, 10_100), (7919, 16_000)] {
            let mut sorted = SortedList::<u32>::default();
            for number in (0..10_000_u32).map(|n| n * stride % 10_000) {
                let free = sorted.search_by(|one| one.cmp(&number)).unwrap_or_else(|at| at);
                let at = sorted.insert_at(free, number);
                assert_eq!(sorted[at], number);
            }
            assert!(sorted.chunks.iter().map(Vec::capacity).sum::<usize>() <= capacity_max);
            assert!(sorted.into_items().eq(0..10_000));
        }
    }

    proptest! {
        /// Runs of numbers come and go, so that chunks are halved and emptied.
        #[test]
        fn the_sorted_collection_behaves_like_a_set(runs in prop::collection::vec((any::<bool>(), 0..400_u32, 0..150_u32), 0..20)) {
            let mut sorted = SortedList::<u32>::default();
            let mut set = BTreeSet::<u32>::new();
            for (comes, first, count) in runs {
                let found = sorted.search_by(|one: &u32| one.cmp(&first));
                prop_assert_eq!(found.ok().map(|at| &sorted[at]), set.get(&first));
                prop_assert!(sorted.iter_from(found.unwrap_or_else(|at| at)).eq(set.range(first..)));

                for start in [Bound::Included(first), Bound::Excluded(first), Bound::Unbounded] {
                    let at = sorted.seek(start, |one: &u32, key| one.cmp(&key));
                    prop_assert!(sorted.iter_from(at).eq(set.range::<u32, _>((start, Bound::Unbounded))));
                }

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
