//! A table of non-shared routes that stores most of them as fingerprints.
//!
//! A fleet has a filter for each device, and every node needs all of them. These filters have few shapes, where a shape
//! is the number of levels and the positions of the wildcards. So the table keeps, for each shape, only a hash of each
//! filter's literal levels. To match a topic, it hashes the topic's levels at the same positions, once per shape.

use crate::SubscriptionTable;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// The first routes stay in a trie, which matches faster while it is small. They tend to include the filters of
/// backends, whose many shapes would use up [`SHAPES_MAX`].
const TRIE_ROUTES_MIN: usize = 1024;
/// Each shape costs a hash per message. Filters of further shapes stay in the trie.
const SHAPES_MAX: usize = 8;

/// The first 128 bits of a SHA-256 hash, so that no client can find a filter that collides with another one.
type Fingerprint = [u64; 2];

/// `K` is the node or inbox group that has the route; its default must be its lowest value.
#[derive(Clone, Debug)]
pub(crate) struct RouteTable<K, V> {
    trie: SubscriptionTable<K, V>,
    shapes: BTreeMap<Shape, BTreeMap<(Fingerprint, K), V>>,
    /// The number of fingerprints of each key.
    counts: BTreeMap<K, usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Shape {
    /// The number of levels before a final `#`.
    levels: u32,
    /// Bit `n` is set if level `n` is `+`.
    wildcards: u64,
    ends_with_hash: bool,
}

impl<K: Ord + Clone, V> Default for RouteTable<K, V> {
    fn default() -> Self {
        RouteTable { trie: SubscriptionTable::new(), shapes: BTreeMap::new(), counts: BTreeMap::new() }
    }
}

impl<K: Ord + Copy + Default, V: Copy> RouteTable<K, V> {
    /// Sets the route of `key` for `filter`, or removes it if `value` is `None`. Returns the route's previous value.
    pub(crate) fn set(&mut self, key: K, filter: &str, value: Option<V>) -> Option<V> {
        let value_in_trie = self.trie.options_of(&key, filter).copied();

        // A route that is in the trie stays there. Any other route is stored as a fingerprint if its shape allows it.
        let usable_shape = Shape::of(filter).filter(|shape| value_in_trie.is_none() && self.uses_shape(*shape));
        let fingerprint = usable_shape.and_then(|shape| shape.fingerprint(filter));
        let (Some(shape), Some(fingerprint)) = (usable_shape, fingerprint) else {
            // The route has no fingerprint, so it belongs in the trie.
            match value {
                Some(value) => drop(self.trie.add(key, filter, value)),
                None => drop(self.trie.remove(&key, filter)),
            }
            return value_in_trie;
        };

        let routes = self.shapes.entry(shape).or_default();
        let previous_value = match value {
            Some(value) => routes.insert((fingerprint, key), value),
            None => routes.remove(&(fingerprint, key)),
        };

        if routes.is_empty() {
            self.shapes.remove(&shape);
        }

        // The key's count rises by one for a new route, and falls by one for a removed route.
        let count = self.counts.entry(key).or_default();
        *count = *count + usize::from(value.is_some()) - usize::from(previous_value.is_some());
        previous_value
    }

    /// Returns true if new routes of this shape are stored as fingerprints.
    fn uses_shape(&self, shape: Shape) -> bool {
        self.shapes.contains_key(&shape) || (self.trie.len() >= TRIE_ROUTES_MIN && self.shapes.len() < SHAPES_MAX)
    }

    /// Removes all routes of a key. This scans all fingerprints, if the key has any.
    pub(crate) fn remove_all(&mut self, key: K) {
        self.trie.remove_all(&key);

        let has_fingerprints = self.counts.remove(&key).is_some_and(|count| count > 0);
        if has_fingerprints {
            self.shapes.retain(|_, routes| {
                routes.retain(|(_, route_key), _| *route_key != key);
                !routes.is_empty()
            });
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.trie.is_empty() && self.shapes.is_empty()
    }

    /// Visits each route that matches a valid topic name.
    pub(crate) fn for_each_match(&self, topic: &str, mut visit: impl FnMut(K, V)) {
        self.trie.for_each_match(topic, |key, value| visit(*key, *value));
        for (shape, routes) in self.shapes.iter().filter(|(shape, _)| shape.may_match(topic)) {
            let Some(fingerprint) = shape.fingerprint(topic) else { continue };

            // Visit all routes with this fingerprint. They are adjacent, and the default key sorts before all others.
            let candidates = routes.range((fingerprint, K::default())..);
            for ((_, key), value) in candidates.take_while(|((found, _), _)| *found == fingerprint) {
                visit(*key, *value);
            }
        }
    }
}

impl Shape {
    /// Returns the filter's shape, or `None` if the filter has more levels than `wildcards` has bits.
    fn of(filter: &str) -> Option<Shape> {
        let mut shape = Shape { levels: 0, wildcards: 0, ends_with_hash: false };
        for level in filter.split('/') {
            if level == "#" {
                return Some(Shape { ends_with_hash: true, ..shape });
            }

            let is_wildcard = level == "+";
            shape.wildcards |= u64::from(is_wildcard).checked_shl(shape.levels)?;
            shape.levels += 1;
        }

        Some(shape)
    }

    /// Returns false if no filter of this shape can match the topic. It is a cheap check that avoids a hash.
    fn may_match(self, topic: &str) -> bool {
        let topic_levels = topic.bytes().filter(|byte| *byte == b'/').count() + 1;
        let may_have_right_length = self.ends_with_hash || topic_levels == self.levels as usize;

        // A leading `#` or `+` matches no topic that starts with `$` (MQTT 5.0, 4.7.2).
        let starts_with_wildcard = self.levels == 0 || self.wildcards & 1 == 1;
        let is_hidden_from_wildcard = starts_with_wildcard && topic.starts_with('$');

        may_have_right_length && !is_hidden_from_wildcard
    }

    /// Hashes the levels of a filter or topic that are literal in this shape. Returns `None` if it has too few levels.
    fn fingerprint(self, text: &str) -> Option<Fingerprint> {
        let mut hash = Sha256::new();
        let mut levels = text.split('/');
        for position in 0..self.levels {
            let level = levels.next()?;
            let is_literal = (self.wildcards >> position) & 1 == 0;
            if is_literal {
                hash.update(level);
                hash.update("/");
            }
        }

        // Keep the first 128 bits.
        let bits = u128::from_be_bytes(*hash.finalize().first_chunk()?);
        Some([(bits >> 64) as u64, bits as u64])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::filter_matches;
    use proptest::{collection::vec, option, prelude::*, sample::select};

    const FILLER: u8 = 0;

    fn full_trie() -> RouteTable<u8, bool> {
        let mut table = RouteTable::default();
        for number in 0..TRIE_ROUTES_MIN {
            table.set(FILLER, &format!("filler/{number}"), Some(true));
        }
        table
    }

    fn levels(
        choices: &'static [&'static str],
        count: std::ops::Range<usize>,
    ) -> impl Strategy<Value = Vec<&'static str>> {
        vec(select(choices), count)
    }

    fn filter() -> impl Strategy<Value = String> {
        (levels(&["a", "ab", "b", "", "$s", "+"], 0..4), select(&["a", "b", "+", "#"][..]))
            .prop_map(|(levels, last)| [&levels[..], &[last]].concat().join("/"))
    }

    proptest! {
        #[test]
        fn routes_match_as_their_filters_do(
            changes in vec((0..3_u8, option::weighted(0.95, filter()), option::weighted(0.7, any::<bool>())), 1..80),
            topics in vec(levels(&["a", "ab", "b", "", "$s"], 1..5), 30),
        ) {
            let mut table = full_trie();
            let mut model = BTreeMap::new();
            for (key, filter, value) in changes {
                let Some(filter) = filter else {
                    table.remove_all(key);
                    model.retain(|(holder, _), _| *holder != key);
                    continue;
                };

                let before = match value {
                    Some(value) => model.insert((key, filter.clone()), value),
                    None => model.remove(&(key, filter.clone())),
                };
                prop_assert_eq!(table.set(key, &filter, value), before);
            }

            for topic in topics.iter().map(|levels| levels.join("/")).filter(|topic| !topic.is_empty()) {
                let matching = model.iter().filter(|((_, filter), _)| filter_matches(filter, &topic));
                let mut expected: Vec<_> = matching.map(|((key, _), value)| (*key, *value)).collect();
                let mut found = Vec::new();
                table.for_each_match(&topic, |key, value| found.push((key, value)));
                expected.sort_unstable();
                found.sort_unstable();
                prop_assert_eq!(found, expected, "{}", topic);
            }
        }
    }

    #[test]
    fn the_filters_of_a_fleet_do_not_grow_the_trie() {
        let mut table = full_trie();
        let deep = "a/".repeat(70) + "+";
        for device in 0..5000 {
            table.set(1, &format!("cmd/{device}/#"), Some(true));
        }

        table.set(2, &deep, Some(true));
        assert_eq!((table.trie.len(), table.shapes.len()), (TRIE_ROUTES_MIN + 1, 1));

        table.remove_all(1);
        assert!(table.shapes.is_empty());
    }
}
