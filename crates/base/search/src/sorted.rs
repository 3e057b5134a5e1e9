//! A sorted list stored in chunks. When filled in order it wastes no space, whereas a B-tree leaves each node half
//! empty. The caller supplies the comparison, so an item need not contain its key.
//!
//! Cloning takes constant time, because clones share their chunks. The first change after it copies the pointers to the
//! chunks, and each change copies the chunk that it touches if that is still shared.

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{SeqAccess, Visitor},
    ser::SerializeSeq as _,
};
use std::{
    borrow::Borrow,
    cmp::Ordering,
    collections::{VecDeque, vec_deque},
    fmt,
    iter::FlatMap,
    marker::PhantomData,
    ops::{Bound, Index, IndexMut},
    sync::Arc,
};

/// A chunk is split at this length, because each insert or removal shifts the items after it.
const CHUNK_MAX: usize = 64;
/// A chunk grows by this many items, because doubling would leave a quarter of it unused.
const CHUNK_STEP: usize = 8;

type Chunk<T> = Arc<Vec<T>>;
type UnshareChunk<T> = fn(Chunk<T>) -> Vec<T>;
pub(crate) type IntoItems<T> = FlatMap<vec_deque::IntoIter<Chunk<T>>, Vec<T>, UnshareChunk<T>>;

#[derive(Clone)]
pub struct SortedList<T> {
    /// The items in sorted order, split into non-empty chunks.
    chunks: Arc<VecDeque<Chunk<T>>>,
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
        SortedList { chunks: Arc::default(), len: 0 }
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
        let is_before = |chunk: &Chunk<T>| chunk.last().is_some_and(|item| compare(item).is_lt());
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

    pub fn first(&self) -> Option<&T> {
        self.chunks.front()?.first()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }

    pub fn iter_from(&self, at: Position) -> impl Iterator<Item = &T> {
        self.chunks.range(at.chunk..).flat_map(|chunk| chunk.iter()).skip(at.item)
    }

    /// Iterates backwards over the items before the position.
    pub fn iter_before(&self, at: Position) -> impl Iterator<Item = &T> {
        let whole = self.chunks.range(..at.chunk).flat_map(|chunk| chunk.iter());
        let partial = self.chunks.get(at.chunk).into_iter().flat_map(move |chunk| chunk.iter().take(at.item));
        whole.chain(partial).rev()
    }
}

impl<T: Clone> SortedList<T> {
    /// The items must already be in order.
    pub fn from_sorted(items: impl IntoIterator<Item = T>) -> Self {
        let mut list = Self::default();
        for item in items {
            list.push(item);
        }

        list
    }

    pub fn into_items(self) -> IntoItems<T> {
        let unshare: UnshareChunk<T> = Arc::unwrap_or_clone;
        Arc::unwrap_or_clone(self.chunks).into_iter().flat_map(unshare)
    }

    /// The caller must not change the order of the items.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.iter_mut_from(Position::default())
    }

    /// Copies a shared chunk only when the iterator reaches it.
    pub(crate) fn iter_mut_from(&mut self, at: Position) -> impl Iterator<Item = &mut T> {
        let chunks = Arc::make_mut(&mut self.chunks);
        chunks.range_mut(at.chunk..).flat_map(|chunk| Arc::make_mut(chunk).iter_mut()).skip(at.item)
    }

    /// Appends an item, which must sort after all others.
    pub fn push(&mut self, item: T) {
        self.len += 1;

        let chunks = Arc::make_mut(&mut self.chunks);
        match chunks.back_mut() {
            Some(last) if last.len() < CHUNK_MAX => Arc::make_mut(last).push(item),
            _ => chunks.push_back(Arc::new(vec![item])),
        }
    }

    pub fn pop_first(&mut self) -> Option<T> {
        if self.is_empty() { None } else { Some(self.remove_at(Position::default())) }
    }

    /// Returns the item's position, which differs from `at` if its chunk was split.
    pub fn insert_at(&mut self, at: Position, item: T) -> Position {
        self.len += 1;

        let chunks = Arc::make_mut(&mut self.chunks);
        if chunks.is_empty() {
            chunks.push_back(Arc::default());
        }

        let chunk = Arc::make_mut(&mut chunks[at.chunk]);
        chunk.reserve_exact(CHUNK_STEP - chunk.len() % CHUNK_STEP);
        chunk.insert(at.item, item);

        if chunk.len() < CHUNK_MAX {
            return at;
        }

        // The lower half is copied, because an allocator may keep a block that shrinks by only a half.
        let lower: Vec<T> = chunk.drain(..CHUNK_MAX / 2).collect();
        chunks.insert(at.chunk, Arc::new(lower));
        at.item.checked_sub(CHUNK_MAX / 2).map_or(at, |item| Position { chunk: at.chunk + 1, item })
    }

    pub fn remove_at(&mut self, at: Position) -> T {
        self.len -= 1;

        let chunks = Arc::make_mut(&mut self.chunks);
        let chunk = Arc::make_mut(&mut chunks[at.chunk]);
        let item = chunk.remove(at.item);
        if chunk.is_empty() {
            chunks.remove(at.chunk);
        } else if chunk.len() * 4 < chunk.capacity() {
            chunk.shrink_to(CHUNK_STEP);
        }

        item
    }
}

/// Set operations for items that are their own keys.
impl<T: Ord + Clone> SortedList<T> {
    pub fn contains<Q: Ord + ?Sized>(&self, item: &Q) -> bool
    where
        T: Borrow<Q>,
    {
        self.search_by(|one| <Q as Ord>::cmp(one.borrow(), item)).is_ok()
    }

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

impl<T: Ord + Clone> Extend<T> for SortedList<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        for item in items {
            self.insert(item);
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for SortedList<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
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

impl<T: Clone> IndexMut<Position> for SortedList<T> {
    fn index_mut(&mut self, at: Position) -> &mut T {
        let chunks = Arc::make_mut(&mut self.chunks);
        &mut Arc::make_mut(&mut chunks[at.chunk])[at.item]
    }
}

/// Serialized like a `Vec` or a `BTreeSet`.
impl<T: Serialize> Serialize for SortedList<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut items = serializer.serialize_seq(Some(self.len))?;
        for item in self.iter() {
            items.serialize_element(item)?;
        }

        items.end()
    }
}

/// Keeps the stored order.
impl<'de, T: Deserialize<'de> + Clone> Deserialize<'de> for SortedList<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(ListVisitor::<T>(PhantomData))
    }
}

struct ListVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de> + Clone> Visitor<'de> for ListVisitor<T> {
    type Value = SortedList<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut list = SortedList::<T>::default();
        while let Some(item) = items.next_element::<T>()? {
            list.push(item);
        }

        Ok(list)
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
            assert!(sorted.chunks.iter().map(|chunk| chunk.capacity()).sum::<usize>() <= capacity_max);
            assert!(sorted.into_items().eq(0..10_000));
        }
    }

    #[test]
    fn a_change_copies_only_its_chunk_and_leaves_a_clone_as_it_was() {
        let mut list = SortedList::from_sorted((0..1000_u32).map(|number| number * 2));
        let clone = list.clone();
        assert!(Arc::ptr_eq(&list.chunks, &clone.chunks));

        list.insert(501);
        assert_eq!(list.pop_first(), Some(0));
        list.push(2000);

        let copied = clone.chunks.iter().filter(|chunk| Arc::strong_count(chunk) == 1);
        assert_eq!(copied.count(), 3);
        assert_eq!((list.first(), list.len(), list.contains(&501_u32)), (Some(&2), 1001, true));
        assert!(clone.into_items().eq((0..1000_u32).map(|number| number * 2)));
    }

    #[test]
    fn a_list_is_serialized_like_a_set() {
        let list = SortedList::from_sorted(0..200_u32);
        let set: BTreeSet<u32> = (0..200).collect();

        let bytes = postcard::to_vec(&list).unwrap();
        assert_eq!(bytes, postcard::to_vec(&set).unwrap());
        assert_eq!(postcard::from_bytes::<SortedList<u32>>(&bytes).unwrap(), list);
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
                prop_assert!(sorted.iter_before(found.unwrap_or_else(|at| at)).eq(set.range(..first).rev()));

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
