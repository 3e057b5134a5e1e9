//! Collects one sorted page from items that arrive in any order, and merges the pages of partitions.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

pub const PAGE_ITEMS_MAX: usize = 1000;
/// The maximum size of the client ids in a page.
const PAGE_BYTES_MAX: usize = 512 << 10;

/// The sort key of an item. Its text may contain a client id.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Cursor {
    rank: u128,
    client_id: String,
    traversal: u64,
}

impl Cursor {
    fn new(rank: u128, client_id: &str) -> Cursor {
        Cursor { rank, client_id: client_id.to_owned(), traversal: 0 }
    }

    /// Returns the position after a client in a list that is sorted by client id.
    #[must_use]
    pub fn after_client(client_id: String, traversal: u64) -> Cursor {
        Cursor { rank: 0, client_id, traversal }
    }

    /// Returns the id that all cursors share that follow from one first page.
    #[must_use]
    pub fn traversal(&self) -> u64 {
        self.traversal
    }

    /// Parses what [`fmt::Display`] writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Cursor> {
        let (traversal, rest) = text.split_once('.')?;
        let (rank, client_id) = rest.split_once('.')?;
        let traversal = u64::from_str_radix(traversal, 16).ok()?;
        let rank = u128::from_str_radix(rank, 16).ok()?;
        Some(Cursor { rank, client_id: client_id.to_owned(), traversal })
    }

    pub(crate) fn key(&self) -> (u128, &str) {
        (self.rank, &self.client_id)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{:x}.{}", self.traversal, self.rank, self.client_id)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Page<T> {
    pub(crate) after: Option<Cursor>,
    pub(crate) limit: usize,
    items: BTreeMap<Cursor, T>,
    bytes: usize,
    /// The first item that did not fit. No later one may be added, or the next page would skip this one.
    overflow: Option<Cursor>,
    pub(crate) total: u64,
    traversal: u64,
}

impl<T> Page<T> {
    /// Creates an empty page. The limit is clamped to `1..=PAGE_ITEMS_MAX`.
    #[must_use]
    pub fn new(after: Option<Cursor>, limit: usize) -> Self {
        let limit = limit.clamp(1, PAGE_ITEMS_MAX);
        Page { after, limit, items: BTreeMap::new(), bytes: 0, overflow: None, total: 0, traversal: 0 }
    }

    /// Creates the page into which those of the partitions are merged. A first page starts the traversal `new_id`.
    #[must_use]
    pub fn for_merging(after: Option<&Cursor>, limit: usize, new_id: u64) -> Self {
        Page { traversal: after.map_or(new_id, Cursor::traversal), ..Self::new(None, limit) }
    }

    /// Counts a matching item, and builds it if it belongs on this page.
    pub fn offer(&mut self, rank: u128, client_id: &str, item: impl FnOnce() -> T) {
        self.total += 1;
        if self.after.as_ref().is_none_or(|after| after.key() < (rank, client_id))
            && self.overflow.as_ref().is_none_or(|overflow| (rank, client_id) < overflow.key())
        {
            self.insert(rank, client_id, item());
        }
    }

    pub(crate) fn insert(&mut self, rank: u128, client_id: &str, item: T) {
        self.bytes += client_id.len();
        self.items.insert(Cursor::new(rank, client_id), item);
        self.trim();
    }

    pub(crate) fn has_overflowed(&self) -> bool {
        self.overflow.is_some()
    }

    /// Adds another partition's page for the same query.
    pub fn merge(&mut self, mut other: Page<T>) {
        self.total += other.total;
        self.bytes += other.bytes;
        self.items.append(&mut other.items);
        self.overflow = self.overflow.take().into_iter().chain(other.overflow).min();
        self.trim();
    }

    fn trim(&mut self) {
        while self.has_excess()
            && let Some((last, _)) = self.items.pop_last()
        {
            self.bytes = self.bytes.saturating_sub(last.client_id.len());
            self.overflow = self.overflow.take().into_iter().chain([last]).min();
        }
    }

    fn has_excess(&self) -> bool {
        self.items.len() > self.limit
            || self.bytes > PAGE_BYTES_MAX
            || (self.overflow.is_some() && self.items.keys().next_back() > self.overflow.as_ref())
    }

    /// Returns the number of matching items on all pages.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns `None` on the last page.
    #[must_use]
    pub fn next_cursor(&self) -> Option<Cursor> {
        self.overflow
            .as_ref()
            .and(self.items.keys().next_back())
            .map(|last| Cursor { traversal: self.traversal, ..last.clone() })
    }

    #[must_use]
    pub fn into_items(self) -> Vec<T> {
        self.items.into_values().collect()
    }
}
