//! A direct-mapped cache: each key has one slot. A key replaces another one only if it misses twice in a row there, so
//! a fleet with far more topics than slots pays for neither comparisons nor replacements.

use std::cell::RefCell;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SLOTS: usize = 4096;
/// Longer topics are not cached. The keys of one cache thus take at most 1 MiB.
const TOPIC_BYTES_MAX: usize = 256;

/// Maps topics to values of type `V`, each valid for one generation `G`. The caller bounds the size of a value.
pub struct TopicCache<G, V>(RefCell<Vec<Slot<G, V>>>);

struct Slot<G, V> {
    entry: Option<Box<Entry<G, V>>>,
    /// The tag of the entry's key.
    stored: u32,
    /// The tag of the last key that was not stored.
    missed: u32,
}

struct Entry<G, V> {
    topic: String,
    scope: u64,
    generation: G,
    value: V,
}

pub struct Key<'a, G> {
    topic: &'a str,
    scope: u64,
    generation: G,
    slot: usize,
    /// Further bits of the hash.
    tag: u32,
}

impl<'a, G> Key<'a, G> {
    /// `scope` separates decisions about the same topic, such as those of different connections. Read `generation`
    /// before the state from which the value is computed, or under the same lock.
    #[inline]
    pub fn new(topic: &'a str, scope: u64, generation: G) -> Self {
        let hash = xxh3_64_with_seed(topic.as_bytes(), scope);
        Key { topic, scope, generation, slot: hash as usize % SLOTS, tag: (hash >> 32) as u32 }
    }
}

impl<G: PartialEq, V: Clone> TopicCache<G, V> {
    /// Allocates nothing before the first insert.
    #[must_use]
    pub const fn empty() -> Self {
        TopicCache(RefCell::new(Vec::new()))
    }

    #[inline]
    pub fn get(&self, key: &Key<'_, G>) -> Option<V> {
        let slots = self.0.borrow();
        let entry = slots.get(key.slot).filter(|slot| slot.stored == key.tag)?.entry.as_deref()?;
        let is_same = entry.generation == key.generation && entry.scope == key.scope && entry.topic == key.topic;
        is_same.then(|| entry.value.clone())
    }

    /// Offers the value of a key that has missed.
    #[inline]
    pub fn insert(&self, key: Key<'_, G>, value: V) {
        let is_admitted = self.0.borrow_mut().get_mut(key.slot).is_none_or(|slot| {
            slot.entry.is_none() || slot.stored == key.tag || std::mem::replace(&mut slot.missed, key.tag) == key.tag
        });

        if is_admitted && key.topic.len() <= TOPIC_BYTES_MAX {
            self.store(key, value);
        }
    }

    #[inline(never)]
    fn store(&self, Key { topic, scope, generation, slot, tag }: Key<'_, G>, value: V) {
        let mut slots = self.0.borrow_mut();
        if slots.is_empty() {
            slots.resize_with(SLOTS, || Slot { entry: None, stored: 0, missed: 0 });
        }

        slots[slot].stored = tag;
        match &mut slots[slot].entry {
            Some(entry) => {
                entry.topic.clear();
                entry.topic.reserve_exact(topic.len());
                entry.topic.push_str(topic);
                entry.scope = scope;
                entry.generation = generation;
                entry.value = value;
            }
            vacant => *vacant = Some(Box::new(Entry { topic: topic.to_owned(), scope, generation, value })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_counts_only_for_its_topic_scope_and_generation_even_in_the_same_slot() {
        let cache = TopicCache::empty();
        let key = |topic, scope, generation| Key { topic, scope, generation, slot: 0, tag: 0 };
        assert_eq!(cache.get(&key("a", 1, 1)), None);

        cache.insert(key("a", 1, 1), 7);
        assert_eq!(cache.get(&key("a", 1, 1)), Some(7));
        assert_eq!([key("b", 1, 1), key("a", 2, 1), key("a", 1, 2)].map(|other| cache.get(&other)), [None; 3]);

        cache.insert(key("b", 2, 2), 8);
        assert_eq!([key("a", 1, 1), key("b", 2, 2)].map(|one| cache.get(&one)), [None, Some(8)]);
    }

    #[test]
    fn another_key_takes_a_slot_only_after_two_misses_in_a_row() {
        let cache = TopicCache::empty();
        let key = |topic, tag| Key { topic, scope: 0, generation: (), slot: 0, tag };
        cache.insert(key("a", 1), 7);

        for (topic, tag) in [("b", 2), ("c", 3), ("b", 2)] {
            cache.insert(key(topic, tag), 8);
            assert_eq!(cache.get(&key("a", 1)), Some(7));
        }

        cache.insert(key("b", 2), 8);
        assert_eq!([key("a", 1), key("b", 2)].map(|one| cache.get(&one)), [None, Some(8)]);
    }

    #[test]
    fn many_and_long_topics_do_not_exceed_the_bound() {
        let cache = TopicCache::empty();
        for number in 0..10 * SLOTS {
            cache.insert(Key::new(&format!("{number:0width$}", width = number % (2 * TOPIC_BYTES_MAX)), 0, ()), ());
        }
        let slots = cache.0.borrow();
        assert_eq!(slots.len(), SLOTS);
        assert_eq!(
            slots.iter().filter_map(|slot| slot.entry.as_ref()).map(|entry| entry.topic.capacity()).max(),
            Some(TOPIC_BYTES_MAX)
        );
    }
}
