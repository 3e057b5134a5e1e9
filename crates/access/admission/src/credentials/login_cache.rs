//! A bounded cache for the results of password checks, so that most logins need no password hash.
//!
//! The cache key is a 128-bit SipHash-2-4 of the credentials under a random key. Neither leaves the process, so
//! attackers cannot construct collisions, and no password is stored.

use parking_lot::RwLock;
use rand::Rng;
use siphasher::sip128::{Hasher128 as _, SipHasher24};
use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasherDefault, Hash, Hasher},
    sync::atomic::{AtomicBool, Ordering},
};

const ENTRIES_MAX: usize = 65_536;
const SHARDS: usize = 16;
const SHARD_MAX: usize = ENTRIES_MAX / SHARDS;
/// The maximum number of recently used entries that an insertion skips before it evicts one anyway.
const SECOND_CHANCES_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct CacheKey([u8; 16]);

impl Hash for CacheKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(&self.0);
    }
}

struct Entry<V> {
    value: V,
    used: AtomicBool,
}

struct Shard<V> {
    entries: HashMap<CacheKey, Entry<V>, BuildHasherDefault<KeyHasher>>,
    /// The keys in eviction order. May contain keys that were already removed.
    order: VecDeque<CacheKey>,
}

pub(crate) struct LoginCache<V> {
    keyed_hasher: SipHasher24,
    shards: Vec<RwLock<Shard<V>>>,
}

impl<V> Default for LoginCache<V> {
    fn default() -> Self {
        let mut key = [0_u8; 16];
        rand::rng().fill_bytes(&mut key);
        let keyed_hasher = SipHasher24::new_with_key(&key);
        let shard = |_| RwLock::new(Shard { entries: HashMap::default(), order: VecDeque::new() });
        LoginCache { keyed_hasher, shards: (0..SHARDS).map(shard).collect() }
    }
}

impl<V> LoginCache<V> {
    /// Returns the cache key for an `Authorization` header value.
    pub(crate) fn header_key(&self, header: &[u8]) -> CacheKey {
        let mut hash = self.keyed_hasher;
        // No user name has this length.
        hash.write_u64(u64::MAX);
        hash.write(header);
        CacheKey(hash.finish128().as_bytes())
    }

    /// Returns the cache key for a user name and password.
    pub(crate) fn credentials_key(&self, username: &str, password: &[u8]) -> CacheKey {
        let mut hash = self.keyed_hasher;
        hash.write_u64(username.len() as u64);
        hash.write(username.as_bytes());
        hash.write(password);
        CacheKey(hash.finish128().as_bytes())
    }

    /// Returns the cache key for any combination of values.
    pub(crate) fn key_of(&self, values: impl Hash) -> CacheKey {
        let mut hash = self.keyed_hasher;
        values.hash(&mut hash);
        CacheKey(hash.finish128().as_bytes())
    }

    /// Reads an entry under a read lock, and marks it as recently used.
    pub(crate) fn get<R>(&self, key: &CacheKey, read: impl FnOnce(&V) -> R) -> Option<R> {
        let shard = self.shard(key).read();
        let entry = shard.entries.get(key)?;
        if !entry.used.load(Ordering::Relaxed) {
            entry.used.store(true, Ordering::Relaxed);
        }
        Some(read(&entry.value))
    }

    pub(crate) fn contains(&self, key: &CacheKey) -> bool {
        self.get(key, |_| ()).is_some()
    }

    pub(crate) fn insert(&self, key: CacheKey, value: V) {
        let mut shard = self.shard(&key).write();
        let shard = &mut *shard;
        let before = shard.entries.insert(key, Entry { value, used: AtomicBool::new(false) });
        if before.is_some() {
            return;
        }

        shard.order.push_back(key);
        let mut chances = SECOND_CHANCES_MAX;
        while shard.order.len() > SHARD_MAX {
            let Some(oldest) = shard.order.pop_front() else { break };
            let spared = chances > 0
                && shard.entries.get(&oldest).is_some_and(|entry| entry.used.swap(false, Ordering::Relaxed));
            if spared {
                chances -= 1;
                shard.order.push_back(oldest);
            } else {
                shard.entries.remove(&oldest);
            }
        }
    }

    /// Returns true if there was an entry.
    pub(crate) fn remove(&self, key: &CacheKey) -> bool {
        let mut shard = self.shard(key).write();
        let was_present = shard.entries.remove(key).is_some();
        if was_present {
            shard.order.retain(|other| other != key);
        }
        was_present
    }

    pub(crate) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().entries.len()).sum()
    }

    fn shard(&self, key: &CacheKey) -> &RwLock<Shard<V>> {
        &self.shards[usize::from(key.0[15]) % SHARDS]
    }
}

/// Uses the first eight bytes of a cache key as its hash, because the key is already a keyed hash.
#[derive(Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        if let Some(first) = bytes.first_chunk::<8>() {
            self.0 = u64::from_ne_bytes(*first);
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_depends_on_the_cache_and_on_each_field() {
        let cache = LoginCache::<()>::default();
        let other = LoginCache::<()>::default();
        let key = cache.credentials_key("ab", b"c");
        assert!(key == cache.credentials_key("ab", b"c"));
        assert!(key != other.credentials_key("ab", b"c"));
        assert!(key != cache.credentials_key("a", b"bc") && key != cache.credentials_key("ab", b"c\0"));
        assert!(cache.header_key(b"abc") != cache.credentials_key("", b"abc"));
    }

    #[test]
    fn a_full_shard_evicts_its_oldest_unused_entry() {
        let key = |number: usize| {
            let mut bytes = [0; 16];
            bytes[..size_of::<usize>()].copy_from_slice(&number.to_ne_bytes());
            CacheKey(bytes)
        };

        let cache = LoginCache::default();
        (0..SHARD_MAX).for_each(|number| cache.insert(key(number), ()));
        assert!(cache.contains(&key(0)));

        cache.insert(key(SHARD_MAX), ());
        assert_eq!([0, 1, 2, SHARD_MAX].map(|number| cache.contains(&key(number))), [true, false, true, true]);
        assert_eq!(cache.len(), SHARD_MAX);
    }
}
