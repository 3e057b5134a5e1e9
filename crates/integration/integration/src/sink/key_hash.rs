//! Identifies a key by a hash that includes the topic. Keys that collide only wait for each other.

use rollcall_resources::integration::SinkRecord;
use std::{
    collections::HashMap,
    hash::{BuildHasher, Hasher},
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Stands for the key of records that cannot be rendered.
pub(super) const NO_KEY: u64 = 0;

/// Checkpoints store the result since format 8, so it must not change.
fn hash(topic: &str, key: &str) -> u64 {
    xxh3_64_with_seed(key.as_bytes(), xxh3_64(topic.as_bytes()))
}

pub(super) fn key_of(record: &SinkRecord) -> u64 {
    hash(&record.topic, &record.key)
}

pub(super) type KeyMap<V> = HashMap<u64, V, KeyHasher>;

/// Each record needs several lookups, for which SipHash is too slow. The seed is random, because clients choose keys.
pub(super) struct KeyHasher(u64);

impl Default for KeyHasher {
    fn default() -> Self {
        KeyHasher(rand::random())
    }
}

impl BuildHasher for KeyHasher {
    type Hasher = Self;

    fn build_hasher(&self) -> Self {
        KeyHasher(self.0)
    }
}

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_hash_of_a_key_is_stable() {
        assert_eq!(hash("topic", "key"), 3_890_486_602_159_940_573);
    }
}
