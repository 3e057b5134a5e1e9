//! Caches the locations of the clients that this node watches.
//!
//! A location is stored only if its read started after the watch was committed, and no claim was reported during the
//! read. A claim that precedes the watch in the log is therefore part of the location, and any later claim is reported.

use parking_lot::RwLock;
use rollcall_presence::Location;
use rollcall_types::{ClientId, Incarnation};
use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

/// Holds one entry for each committed watch.
#[derive(Default)]
pub(crate) struct LocationCache {
    entries: RwLock<HashMap<ClientId, Entry>>,
    last_version: AtomicU64,
}

struct Entry {
    incarnation: Incarnation,
    version: Version,
    location: Option<Location>,
    is_used: AtomicBool,
}

/// Changes whenever the reads in flight may be outdated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Version(u64);

impl LocationCache {
    pub(super) fn get(&self, client_id: &ClientId, incarnation: Incarnation) -> Option<Location> {
        let entries = self.entries.read();
        let entry = entries.get(client_id).filter(|entry| entry.incarnation == incarnation)?;
        if !entry.is_used.load(Relaxed) {
            entry.is_used.store(true, Relaxed);
        }
        entry.location
    }

    /// Records that the incarnation's watch is committed.
    pub(super) fn insert(&self, client_id: ClientId, incarnation: Incarnation) {
        let entry = Entry { incarnation, version: self.next_version(), location: None, is_used: AtomicBool::new(true) };
        self.entries.write().insert(client_id, entry);
    }

    /// Returns `None` unless the incarnation watches the client. Call it before the read starts.
    pub(super) fn version(&self, client_id: &ClientId, incarnation: Incarnation) -> Option<Version> {
        self.entries.read().get(client_id).filter(|entry| entry.incarnation == incarnation).map(|entry| entry.version)
    }

    pub(super) fn store(&self, client_id: &ClientId, version: Version, location: Location) {
        if let Some(entry) = self.entries.write().get_mut(client_id).filter(|entry| entry.version == version) {
            entry.location = Some(location);
        }
    }

    /// Drops the client's location and the results of the reads in flight. The watch remains.
    pub(crate) fn invalidate(&self, client_id: &ClientId) {
        let is_watched = self.entries.read().contains_key(client_id);
        if is_watched && let Some(entry) = self.entries.write().get_mut(client_id) {
            entry.version = self.next_version();
            entry.location = None;
        }
    }

    /// Removes the entry unless a message has needed it since the previous call. Returns true if it remains.
    pub(super) fn retain_if_used(&self, client_id: &ClientId) -> bool {
        let is_used = self.entries.read().get(client_id).is_some_and(|entry| entry.is_used.swap(false, Relaxed));
        if !is_used {
            self.entries.write().remove(client_id);
        }
        is_used
    }

    fn next_version(&self) -> Version {
        Version(self.last_version.fetch_add(1, Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: Incarnation = Incarnation(1);
    const STORED: Location = Location { node: None, may_have_inbox: true };

    fn watched() -> (LocationCache, ClientId, Version) {
        let cache = LocationCache::default();
        let id = ClientId::new("d").unwrap();
        assert_eq!(cache.version(&id, TERM), None);
        cache.insert(id.clone(), TERM);
        let version = cache.version(&id, TERM).unwrap();
        cache.store(&id, version, STORED);
        (cache, id, version)
    }

    #[test]
    fn a_location_is_valid_only_for_the_incarnation_that_watches() {
        let (cache, id, _) = watched();
        assert_eq!([cache.get(&id, TERM), cache.get(&id, Incarnation(2))], [Some(STORED), None]);
    }

    #[test]
    fn a_read_that_overlaps_a_claim_is_not_cached() {
        let (cache, id, version) = watched();
        cache.invalidate(&id);
        cache.store(&id, version, STORED);
        assert_eq!(cache.get(&id, TERM), None);
    }

    #[test]
    fn a_read_from_an_earlier_watch_is_not_cached() {
        let (cache, id, version) = watched();
        assert_eq!([cache.retain_if_used(&id), cache.retain_if_used(&id)], [true, false]);
        cache.insert(id.clone(), TERM);
        cache.store(&id, version, STORED);
        assert_eq!(cache.get(&id, TERM), None);
    }
}
