//! The table of the keys that have pending records, with the queue and the cache limit.
//!
//! A key changes only in [`Keys::update`], which derives its place in the queue from its state.

use super::{
    key::{Class, Key, Usage},
    key_hash::KeyMap,
};
use std::collections::{BTreeMap, BTreeSet, hash_map::Entry};
use tokio::time::Instant;

/// Limits the cached records of the keys that are not current. Those of current keys are limited by not reading more.
const EVICTION_BYTES: usize = 16 << 20;

/// Orders the keys of a class like the spool, so that one read serves the keys that are next.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    round: u64,
    sequence: u64,
    id: u64,
}

/// What one key contributes to the indexes.
#[derive(Default)]
struct Indexed {
    queued: Option<(Class, Rank)>,
    failed: Option<(u64, u64)>,
    cached: Usage,
    current: Usage,
}

impl Indexed {
    #[inline(always)]
    fn of(id: u64, key: &Key) -> Self {
        let Some(first) = key.first() else { return Indexed::default() };

        let class = key.class();
        let failure = key.failure();
        let rank = Rank { round: failure.map_or(0, |failure| failure.round), sequence: first.sequence, id };
        Indexed {
            current: if matches!(class, Some(Class::Current)) { key.usage } else { Usage::default() },
            queued: class.map(|class| (class, rank)),
            failed: failure.map(|_| (first.sequence, id)),
            cached: key.usage,
        }
    }
}

#[derive(Default)]
pub(super) struct Keys {
    table: KeyMap<Key>,
    /// Has no empty class.
    queue: BTreeMap<Class, BTreeSet<Rank>>,
    /// The first sequence number and the id of each failed key.
    failed: BTreeSet<(u64, u64)>,
    /// The cached records of all keys, and those of [`Class::Current`].
    pub(super) cached: Usage,
    pub(super) current: Usage,
}

impl Keys {
    pub(super) fn get(&self, id: u64) -> Option<&Key> {
        self.table.get(&id)
    }

    /// Returns the key if this record of it is pending.
    pub(super) fn owner(&self, id: u64, sequence: u64) -> Option<&Key> {
        self.get(id).filter(|key| key.contains(sequence))
    }

    /// An unknown key starts as ready, and a key without records is forgotten.
    pub(super) fn update<T>(&mut self, id: u64, change: impl FnOnce(&mut Key) -> T) -> T {
        let mut entry = match self.table.entry(id) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => entry.insert_entry(Key::default()),
        };

        let key = entry.get_mut();
        let old = Indexed::of(id, key);
        let result = change(key);
        let new = Indexed::of(id, key);

        if key.first().is_none() && !key.awaits_scan() {
            entry.remove();
        }

        self.reindex(old, new);
        result
    }

    #[inline(always)]
    fn reindex(&mut self, old: Indexed, new: Indexed) {
        self.cached.replace(old.cached, new.cached);
        self.current.replace(old.current, new.current);

        if old.failed != new.failed {
            if let Some(failed) = old.failed {
                self.failed.remove(&failed);
            }
            self.failed.extend(new.failed);
        }

        if old.queued == new.queued {
            return;
        }

        if let Some((class, rank)) = old.queued
            && let Some(ranks) = self.queue.get_mut(&class)
        {
            ranks.remove(&rank);
            if ranks.is_empty() {
                self.queue.remove(&class);
            }
        }

        if let Some((class, rank)) = new.queued {
            self.queue.entry(class).or_default().insert(rank);
        }
    }

    /// Visits the whole table, in no particular order.
    pub(super) fn update_where(&mut self, selects: impl Fn(&Key) -> bool, change: impl Fn(u64, &mut Key)) {
        let ids: Vec<u64> = self.table.iter().filter(|(_, key)| selects(key)).map(|(id, _)| *id).collect();
        for id in ids {
            self.update(id, |key| change(id, key));
        }
    }

    pub(super) fn has(&self, class: &Class) -> bool {
        self.queue.contains_key(class)
    }

    pub(super) fn receivers(&self) -> impl Iterator<Item = &Class> {
        self.queue.keys().rev().take_while(|class| matches!(class, Class::Receiver(_)))
    }

    pub(super) fn queued(&self, class: &Class) -> impl Iterator<Item = (u64, &Key)> {
        self.queue.get(class).into_iter().flatten().map(|rank| (rank.id, &self.table[&rank.id]))
    }

    pub(super) fn front(&self, class: &Class) -> Option<&Key> {
        self.get(self.queue.get(class)?.first()?.id)
    }

    pub(super) fn failed_count(&self) -> usize {
        self.failed.len()
    }

    /// Returns the sequence number of the oldest failed record, and why it has failed.
    pub(super) fn oldest_failure(&self) -> Option<(u64, &str)> {
        let (sequence, id) = self.failed.first()?;
        Some((*sequence, &self.get(*id)?.failure()?.reason))
    }

    pub(super) fn end_pauses(&mut self, now: Instant) {
        while let Some((Class::Paused(until), ranks)) = self.queue.first_key_value()
            && *until <= now
            && let Some(&Rank { id, .. }) = ranks.first()
        {
            self.update(id, |key| key.pause(None));
        }
    }

    /// If the cache is full, the keys that are not current keep equal shares of half of it.
    pub(super) fn evict(&mut self) {
        if self.cached.memory - self.current.memory > EVICTION_BYTES {
            let is_evictable = |key: &Key| !key.cached.is_empty() && key.class() != Some(Class::Current);
            let share = EVICTION_BYTES / 2 / self.table.values().filter(|key| is_evictable(key)).count();
            self.update_where(is_evictable, |_, key| key.evict(share));
        }
    }
}
