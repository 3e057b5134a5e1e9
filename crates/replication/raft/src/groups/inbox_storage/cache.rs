//! A FIFO cache of the decoded messages of one inbox group, keyed by log index.

use crate::groups::inbox_storage::excerpt::Excerpt;
use rollcall_types::LogIndex;
use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    sync::Arc,
};

/// Caches excerpts up to a size limit. The newest excerpt is kept even if it exceeds the limit.
#[derive(Default)]
pub(super) struct Cache {
    excerpts: BTreeMap<LogIndex, Arc<Excerpt>>,
    /// The index and size of each cached excerpt, in insertion order.
    insertion_order: VecDeque<(LogIndex, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl Cache {
    pub(super) fn new(bytes_max: usize) -> Cache {
        Cache { bytes_max, ..Cache::default() }
    }

    pub(super) fn get(&self, index: LogIndex) -> Option<Arc<Excerpt>> {
        self.excerpts.get(&index).cloned()
    }

    pub(super) fn insert(&mut self, index: LogIndex, excerpt: Arc<Excerpt>) {
        let Entry::Vacant(slot) = self.excerpts.entry(index) else { return };
        let bytes = slot.insert(excerpt).memory_bytes();
        self.insertion_order.push_back((index, bytes));
        self.bytes += bytes;
        while self.bytes > self.bytes_max && self.insertion_order.len() > 1 {
            self.remove_oldest();
        }
    }

    /// Evicts excerpts, oldest first, and stops at the first one that is still needed. This keeps the cache almost
    /// empty while readers keep up.
    pub(super) fn trim(&mut self, is_needed: impl Fn(LogIndex) -> bool) {
        while self.insertion_order.front().is_some_and(|(index, _)| !is_needed(*index)) {
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        if let Some((index, bytes)) = self.insertion_order.pop_front() {
            self.excerpts.remove(&index);
            self.bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_evicts_oldest_entries_when_full_or_unneeded() {
        let held = |cache: &Cache| cache.excerpts.keys().map(|index| index.0).collect::<Vec<_>>();
        let mut cache = Cache::new(3 * Excerpt::default().memory_bytes());
        for index in [7, 8, 9, 9, 2] {
            cache.insert(LogIndex(index), Arc::default());
        }
        assert_eq!(held(&cache), [2, 8, 9]);

        cache.trim(|index| index.0 != 8);
        assert_eq!(held(&cache), [2, 9]);
    }
}
