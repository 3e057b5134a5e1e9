//! A map that remembers for a minute at least. It forgets a whole generation at once, so that no key needs a time.

use std::collections::BTreeMap;

use rollcall_types::ClusterTime;
use serde::{Deserialize, Serialize};

const GENERATION_MS: u64 = 60_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Recent<K: Ord, V> {
    young: BTreeMap<K, V>,
    old: BTreeMap<K, V>,
    young_since: ClusterTime,
}

impl<K: Ord, V> Default for Recent<K, V> {
    fn default() -> Self {
        Recent { young: BTreeMap::new(), old: BTreeMap::new(), young_since: ClusterTime(0) }
    }
}

impl<K: Ord + Clone, V: Ord + Copy> Recent<K, V> {
    /// One generation at most, however long the group stood still: late batches come right after such a pause.
    pub(crate) fn age(&mut self, now: ClusterTime) {
        if now.since(self.young_since) >= GENERATION_MS {
            self.old = std::mem::take(&mut self.young);
            self.young_since = now;
        }
    }

    pub(crate) fn get(&self, key: &K) -> Option<V> {
        self.young.get(key).or_else(|| self.old.get(key)).copied()
    }

    /// Remembers the greater of this value and the known one, and returns it.
    pub(crate) fn raise(&mut self, key: &K, value: V) -> V {
        if let Some(known) = self.young.get_mut(key) {
            *known = value.max(*known);
            return *known;
        }
        let value = self.old.remove(key).map_or(value, |known| known.max(value));
        self.young.insert(key.clone(), value);
        value
    }
}
