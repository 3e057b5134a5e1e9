//! Caches the newest entries of a log: all entries that are not yet durable, and older ones up to a size limit.

use crate::raft_types::Entry;
use std::{collections::VecDeque, ops::Range};

/// Memory overhead per cached entry: its element in the `VecDeque` and one allocation. Most entries are small, so
/// without counting this the cache would use several times its size limit.
const ENTRY_OVERHEAD_BYTES: usize = size_of::<(Entry, usize)>() + 48;

/// An in-memory cache of the newest entries of a log. The entries are consecutive and end with the log's last entry.
#[derive(Default, Debug)]
pub(crate) struct EntryCache {
    /// The index of the first cached entry, or of the next entry if the cache is empty.
    first: u64,
    /// Each entry with its size on disk.
    entries: VecDeque<(Entry, usize)>,
    /// The memory used by all cached entries.
    bytes: usize,
    /// The index after the last durable entry. Only entries below it may be evicted.
    durable_end: u64,
    bytes_max: usize,
}

impl EntryCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        EntryCache { bytes_max, ..EntryCache::default() }
    }

    /// Returns the index of the first cached entry, or of the next entry if the cache is empty.
    pub(crate) fn first_index(&self) -> u64 {
        self.first
    }

    /// Appends the log's next entry. `bytes` is its size on disk.
    pub(crate) fn push(&mut self, index: u64, entry: Entry, bytes: usize) {
        if self.entries.is_empty() {
            self.first = index;
        }
        self.entries.push_back((entry, bytes));
        self.bytes += bytes + ENTRY_OVERHEAD_BYTES;
    }

    /// Removes the entries from index `end` onwards.
    pub(crate) fn truncate(&mut self, end: u64) {
        while self.first + self.entries.len() as u64 > end {
            match self.entries.pop_back() {
                Some((_, bytes)) => self.bytes -= bytes + ENTRY_OVERHEAD_BYTES,
                None => {
                    self.first = end;
                    break;
                }
            }
        }

        // New entries at the truncated indexes are not durable, even if the old ones were.
        self.durable_end = self.durable_end.min(end);
    }

    /// Removes the entries below index `start`.
    pub(crate) fn purge(&mut self, start: u64) {
        while self.first < start {
            match self.entries.pop_front() {
                Some((_, bytes)) => {
                    self.bytes -= bytes + ENTRY_OVERHEAD_BYTES;
                    self.first += 1;
                }
                None => self.first = start,
            }
        }
    }

    /// Marks the entries below `end` as durable and evicts durable entries until the cache is within its limit.
    pub(crate) fn mark_durable(&mut self, end: u64) {
        self.durable_end = self.durable_end.max(end);
        while self.bytes > self.bytes_max && self.first < self.durable_end {
            match self.entries.pop_front() {
                Some((_, bytes)) => {
                    self.bytes -= bytes + ENTRY_OVERHEAD_BYTES;
                    self.first += 1;
                }
                None => break,
            }
        }
    }

    /// Sets the end of the log after recovery has added the entries found on disk.
    pub(crate) fn finish_recovery(&mut self, end: u64) {
        if self.entries.is_empty() {
            self.first = end;
        }
        self.durable_end = end;
    }

    /// Returns the cached entries in `range`, up to `bytes_max` but at least one.
    pub(crate) fn read(&self, range: Range<u64>, bytes_max: Option<usize>) -> impl Iterator<Item = Entry> {
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let skip = size(range.start.saturating_sub(self.first));
        let count = size(range.end.saturating_sub(range.start.max(self.first)));
        let mut bytes = 0;
        let fits = move |(entry, size): &(Entry, usize)| {
            let is_first = bytes == 0;
            bytes += size;
            (is_first || bytes_max.is_none_or(|max| bytes <= max)).then(|| entry.clone())
        };

        self.entries.iter().skip(skip).take(count).map_while(fits)
    }

    #[cfg(test)]
    fn indexes(&self) -> Vec<u64> {
        self.entries.iter().map(|(entry, _)| entry.log_id.index).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft_types::{CommittedLeaderId, EntryPayload, LogId};
    use openraft::entry::RaftEntry as _;

    fn cache(indexes: std::ops::Range<u64>) -> EntryCache {
        let mut cache = EntryCache::new(3 * (10 + ENTRY_OVERHEAD_BYTES));
        for index in indexes {
            let entry = Entry::new(LogId::new(CommittedLeaderId::new(1), index), EntryPayload::Blank);
            cache.push(index, entry, 10);
        }
        cache
    }

    #[test]
    fn only_durable_entries_are_evicted_and_only_over_the_limit() {
        let mut cache = cache(1..9);
        assert_eq!(cache.indexes().len(), 8);
        cache.mark_durable(3);
        assert_eq!((cache.first_index(), cache.indexes().len()), (3, 6));
        cache.mark_durable(9);
        assert_eq!(cache.indexes(), [6, 7, 8]);
    }

    #[test]
    fn entries_that_replace_truncated_ones_are_not_yet_durable() {
        let mut cache = cache(1..5);
        cache.mark_durable(5);
        cache.truncate(3);

        for index in 3..9 {
            let entry = Entry::new(LogId::new(CommittedLeaderId::new(2), index), EntryPayload::Blank);
            cache.push(index, entry, 10);
        }

        cache.mark_durable(0);
        assert_eq!(cache.indexes(), [3, 4, 5, 6, 7, 8]);
    }

    #[test]
    fn purging_and_truncating_beyond_the_ends_leaves_an_empty_cache_in_the_right_place() {
        let mut purged = cache(1..5);
        purged.purge(20);
        assert_eq!((purged.first_index(), purged.indexes().len()), (20, 0));
        let mut truncated = cache(3..5);
        truncated.truncate(1);
        assert_eq!((truncated.first_index(), truncated.indexes().len()), (1, 0));
    }

    #[test]
    fn a_read_starts_at_the_requested_index() {
        let cache = cache(3..6);
        assert_eq!(cache.read(4..9, None).count(), 2);
        assert_eq!(cache.read(0..5, None).count(), 2);
        assert_eq!(cache.read(9..12, None).count(), 0);
        assert_eq!(cache.read(3..6, Some(20)).count(), 2);
        assert_eq!(cache.read(3..6, Some(1)).count(), 1);
    }
}
