//! Drops even the first record of blocked keys from memory, so that any number of keys can fail.
//!
//! An evicted key keeps its place among the retries. Its record is loaded again when its turn comes.

use super::{DEFERRED_BYTES_MAX, Window};
use std::mem;

const EVICTION_START_BYTES: usize = DEFERRED_BYTES_MAX / 4 * 3;
const EVICTION_END_BYTES: usize = DEFERRED_BYTES_MAX / 2;
const RELOADING_KEYS_MAX: usize = 64;

impl Window {
    /// Evicts the keys whose retries are due last, if memory is short.
    pub(super) fn evict(&mut self) {
        if self.deferred_bytes < EVICTION_START_BYTES {
            return;
        }
        self.unload();
        let mut keys: Vec<u64> = self.retries.iter().skip(1).chain(self.paused.values()).copied().collect();
        while self.deferred_bytes > EVICTION_END_BYTES
            && let Some(key) = keys.pop()
        {
            let Some(blocked) = self.blocked.get_mut(&key) else { continue };
            let Some(first) = blocked.waiting.first().copied().filter(|at| *at < self.head.sequence) else { continue };
            self.deferred.unload(key, first).waiting.extend(mem::take(&mut blocked.waiting).into_iter().skip(1));
            self.remove(first);
        }
    }

    /// Returns the first record of the next key to retry, unless that key is evicted.
    pub(super) fn peek_retry(&self) -> Option<u64> {
        self.blocked.get(self.retries.front()?)?.waiting.first().copied()
    }

    /// Requests the records of the evicted keys that are retried next.
    pub(in crate::sink) fn reload_evicted(&mut self) {
        if !self.reloading.is_empty() {
            return;
        }
        while self.reloading.len() < RELOADING_KEYS_MAX
            && self.peek_retry().is_none()
            && let Some(key) = self.retries.pop_front()
        {
            self.reloading.extend(self.blocked.remove_entry(&key));
            self.may_load = true;
        }
    }
}
