//! Caches verified credentials, so that most requests need no password hash.
//!
//! The cache key is a SHA-256 hash of a random per-process key and the credentials. Attackers therefore cannot
//! construct collisions, and no password is stored. An entry is valid only for the version of the user data that it was
//! verified against. For an older entry, the caller checks that the user still has the same password hash.

use parking_lot::RwLock;
use rand::RngCore;
use rollcall_contracts::Account;
use sha2::{Digest, Sha256};
use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasherDefault, Hash, Hasher},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// The maximum number of cached credentials.
pub(crate) const VERIFIED_MAX: usize = 65_536;
const SHARDS: usize = 16;
const SHARD_MAX: usize = VERIFIED_MAX / SHARDS;
/// The maximum number of recently used entries that an insertion skips before it evicts one anyway.
const SECOND_CHANCES_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct CacheKey([u8; 32]);

impl Hash for CacheKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(&self.0);
    }
}

#[derive(Clone)]
pub(crate) struct VerifiedCredential {
    pub(crate) account: Arc<Account>,
    /// The version of the user data for which this entry is valid.
    pub(crate) version: u64,
    /// The stored hash that the password was verified against.
    pub(crate) password_hash: Arc<str>,
}

/// The result of a cache lookup.
pub(crate) enum CacheLookup {
    Miss,
    /// Users and policies have not changed since the credential was verified.
    Current(Arc<Account>),
    /// The credential was verified against a different version of the user data.
    Stale(VerifiedCredential),
}

struct Entry {
    verified: VerifiedCredential,
    used: AtomicBool,
}

#[derive(Default)]
struct Shard {
    entries: HashMap<CacheKey, Entry, BuildHasherDefault<KeyHasher>>,
    /// The keys in eviction order. May contain keys that were already removed.
    order: VecDeque<CacheKey>,
}

pub(crate) struct LoginCache {
    keyed_hasher: Sha256,
    shards: Vec<RwLock<Shard>>,
}

impl LoginCache {
    pub(crate) fn new() -> Self {
        // The key fills exactly one SHA-256 block, so it is compressed only once.
        let mut key = [0_u8; 64];
        rand::rng().fill_bytes(&mut key);
        let mut keyed_hasher = Sha256::new();
        keyed_hasher.update(key);
        LoginCache { keyed_hasher, shards: (0..SHARDS).map(|_| RwLock::default()).collect() }
    }

    /// Returns the cache key for an `Authorization` header value.
    pub(crate) fn header_key(&self, header: &[u8]) -> CacheKey {
        let mut hash = self.keyed_hasher.clone();
        hash.update(b"H");
        hash.update(header);
        CacheKey(hash.finalize().into())
    }

    /// Returns the cache key for a user name and password.
    pub(crate) fn credentials_key(&self, username: &str, password: &[u8]) -> CacheKey {
        let mut hash = self.keyed_hasher.clone();
        hash.update(b"C");
        hash.update((username.len() as u64).to_be_bytes());
        hash.update(username);
        hash.update(password);
        CacheKey(hash.finalize().into())
    }

    /// Looks up a credential. Finding an up-to-date entry costs only a read lock and one reference count increment.
    pub(crate) fn get(&self, key: &CacheKey, version: u64) -> CacheLookup {
        let shard = self.shard(key).read();
        let Some(entry) = shard.entries.get(key) else { return CacheLookup::Miss };
        if !entry.used.load(Ordering::Relaxed) {
            entry.used.store(true, Ordering::Relaxed);
        }
        if entry.verified.version == version {
            return CacheLookup::Current(Arc::clone(&entry.verified.account));
        }
        CacheLookup::Stale(entry.verified.clone())
    }

    /// Returns the hash that a cached credential was verified against.
    pub(crate) fn password_hash(&self, key: &CacheKey) -> Option<Arc<str>> {
        self.shard(key).read().entries.get(key).map(|entry| Arc::clone(&entry.verified.password_hash))
    }

    pub(crate) fn insert(&self, key: CacheKey, verified: VerifiedCredential) {
        let mut shard = self.shard(&key).write();
        let shard = &mut *shard;
        let before = shard.entries.insert(key, Entry { verified, used: AtomicBool::new(false) });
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

    pub(crate) fn remove(&self, key: &CacheKey) {
        let mut shard = self.shard(key).write();
        if shard.entries.remove(key).is_some() {
            shard.order.retain(|other| other != key);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().entries.len()).sum()
    }

    fn shard(&self, key: &CacheKey) -> &RwLock<Shard> {
        &self.shards[usize::from(key.0[31]) % SHARDS]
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
