//! The bounded set behind every duplicate filter in memory.

use std::{
    collections::HashSet,
    hash::{BuildHasher as _, Hash, RandomState},
};

/// Remembers a key for at least `N` later ones, and holds at most twice as many. It stores 64-bit hashes with a
/// random seed, so a client cannot cause a collision.
#[derive(Default)]
pub(crate) struct RecentSet<const N: usize> {
    young: HashSet<u64>,
    old: HashSet<u64>,
    hasher: RandomState,
}

impl<const N: usize> RecentSet<N> {
    pub(crate) fn contains(&self, key: impl Hash) -> bool {
        let hash = self.hasher.hash_one(key);
        self.young.contains(&hash) || self.old.contains(&hash)
    }

    pub(crate) fn insert(&mut self, key: impl Hash) {
        if self.young.len() >= N {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(self.hasher.hash_one(key));
    }

    pub(crate) fn remove(&mut self, key: impl Hash) -> bool {
        let hash = self.hasher.hash_one(key);
        self.young.remove(&hash) | self.old.remove(&hash)
    }

    /// Calls `enqueue` unless it has already succeeded for the key. Returns true if it has succeeded by now.
    pub(crate) fn deliver_once(&mut self, key: impl Hash, enqueue: impl FnOnce() -> bool) -> bool {
        let is_queued = self.contains(&key) || enqueue();
        if is_queued {
            self.insert(key);
        }
        is_queued
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_or_removed_delivery_is_repeated() {
        let mut recent = RecentSet::<1>::default();
        assert_eq!([false, true, false].map(|fits| recent.deliver_once(7, || fits)), [false, true, true]);
        assert_eq!((recent.remove(7), recent.contains(7)), (true, false));
    }
}
