//! Reads sorted pages without an index, which would cost memory on every replica and time in every connect.
//!
//! A scan of the members selects sort keys, and the items are then read by key. From the second page on, a scan selects
//! the keys of many pages, so a whole list takes a constant number of scans.

use crate::{
    directory::Directory,
    page::{Cursor, Page},
    state::FleetState,
};
use rollcall_types::ClientId;

/// Log entries wait while this many devices are scanned.
pub(crate) const DEVICES_PER_CHUNK: usize = 512;
/// A lookahead holds the keys of this fraction of the list.
const SCANS_PER_LIST: usize = 8;
/// A page needs another scan if the selected items vanish before they are read.
const ATTEMPTS_MAX: usize = 4;

/// A partition that may change between two reads.
pub trait ListSource {
    /// Returns `None` if the list is no longer available.
    fn read<T>(&self, read: impl FnOnce(&FleetState, &dyn Directory) -> T) -> Option<T>;
}

pub trait ListQuery {
    type Item;

    /// Returns the page with only the items that belong to no device.
    fn start(&self, state: &FleetState, directory: &dyn Directory) -> Page<Self::Item>;

    /// Adds the keys of the next chunk of members. Returns the position for the next call, or `None` at the end.
    fn scan(
        &self,
        state: &FleetState,
        directory: &dyn Directory,
        after: Option<&ClientId>,
        keys: &mut Vec<SortKey>,
    ) -> Option<ClientId>;

    /// Returns `None` if the item no longer matches.
    fn item(&self, state: &FleetState, directory: &dyn Directory, key: &SortKey) -> Option<Self::Item>;
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SortKey {
    pub(crate) rank: u128,
    pub(crate) client_id: ClientId,
}

impl SortKey {
    fn is_after(&self, cursor: Option<&Cursor>) -> bool {
        cursor.is_none_or(|cursor| cursor.key() < (self.rank, self.client_id.as_str()))
    }
}

/// The next sort keys of one caller's traversal of one list.
#[derive(Default)]
pub struct Lookahead {
    /// The cursor of the previous request.
    position: Option<Cursor>,
    /// Sorted.
    keys: Vec<SortKey>,
    reaches_end: bool,
    /// The length of the whole list at the last scan.
    total: usize,
}

impl Lookahead {
    /// Returns `None` if the caller should retry.
    pub fn read_page<Q: ListQuery>(&mut self, query: &Q, source: &impl ListSource) -> Option<Page<Q::Item>> {
        for attempt in 0..ATTEMPTS_MAX {
            let mut page = source.read(|state, directory| query.start(state, directory))?;

            // A caller that requests a page again expects to see what is new on it.
            if attempt > 0 || self.position.is_none() || page.after <= self.position {
                self.scan(query, source, page.after.as_ref(), page.limit, attempt > 0)?;
            }

            self.position.clone_from(&page.after);
            let first = self.keys.partition_point(|key| !key.is_after(page.after.as_ref()));
            for key in &self.keys[first..] {
                if page.has_overflowed() {
                    break;
                }
                if let Some(item) = source.read(|state, directory| query.item(state, directory, key))? {
                    page.insert(key.rank, key.client_id.as_str(), item);
                }
            }

            if self.reaches_end || page.has_overflowed() {
                page.total += self.total as u64;
                return Some(page);
            }
        }

        None
    }

    fn scan(
        &mut self,
        query: &impl ListQuery,
        source: &impl ListSource,
        after: Option<&Cursor>,
        limit: usize,
        is_retry: bool,
    ) -> Option<()> {
        let members = source.read(|state, _| state.members.devices.len())?;

        // Most callers read only the first page.
        let ahead = if after.is_some() || is_retry { members.max(self.total) / SCANS_PER_LIST } else { 0 };
        let capacity = limit + ahead.max(DEVICES_PER_CHUNK);
        let mut keys = Vec::<SortKey>::new();
        let mut chunk = Vec::<SortKey>::new();

        let mut position = None::<ClientId>;
        let mut first_dropped = None::<SortKey>;
        let mut total = 0;
        loop {
            position = source.read(|state, directory| query.scan(state, directory, position.as_ref(), &mut chunk))?;
            total += chunk.len();
            chunk.retain(|key| key.is_after(after) && first_dropped.as_ref().is_none_or(|dropped| key < dropped));
            keys.append(&mut chunk);

            if keys.len() >= 2 * capacity {
                first_dropped = Some(keys.select_nth_unstable(capacity).1.clone());
                keys.truncate(capacity);
            }

            if position.is_none() {
                break;
            }
        }

        keys.sort_unstable();
        keys.shrink_to_fit();
        self.keys = keys;
        self.reaches_end = first_dropped.is_none();
        self.total = total;
        Some(())
    }
}
