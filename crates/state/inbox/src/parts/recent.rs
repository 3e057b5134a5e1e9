//! A map that retains entries for at least a minute. It groups entries into generations by time and evicts a whole
//! generation at once, so keys need no timestamps.

use std::collections::BTreeMap;

use rollcall_types::ClusterTime;
use serde::{Deserialize, Serialize};

const GENERATION_MS: u64 = 60_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RecentMap<K: Ord, V> {
    young: BTreeMap<K, V>,
    old: BTreeMap<K, V>,
    young_since: ClusterTime,
}

impl<K: Ord, V> Default for RecentMap<K, V> {
    fn default() -> Self {
        RecentMap { young: BTreeMap::new(), old: BTreeMap::new(), young_since: ClusterTime(0) }
    }
}

impl<K: Ord + Clone, V: Ord + Copy> RecentMap<K, V> {
    /// Evicts the oldest generation of entries if it is due. Only one is evicted, however long the group was stalled,
    /// because delayed batches arrive right after a stall and still need the entries.
    pub(crate) fn rotate_if_due(&mut self, now: ClusterTime) {
        if now.since(self.young_since) >= GENERATION_MS {
            self.old = std::mem::take(&mut self.young);
            self.young_since = now;
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }

    pub(crate) fn get(&self, key: &K) -> Option<V> {
        self.young.get(key).or_else(|| self.old.get(key)).copied()
    }

    /// Stores and returns the maximum of `value` and the existing value.
    pub(crate) fn insert_max(&mut self, key: &K, value: V) -> V {
        if let Some(known) = self.young.get_mut(key) {
            *known = value.max(*known);
            return *known;
        }
        let value = self.old.remove(key).map_or(value, |known| known.max(value));
        self.young.insert(key.clone(), value);
        value
    }
}
