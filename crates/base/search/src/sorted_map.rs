//! A map on top of [`SortedList`], for state that grows with the devices: cloning it takes constant time. It is
//! serialized like a `BTreeMap`.

use crate::sorted::{IntoItems, Position, SortedList};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
    ser::SerializeMap as _,
};
use std::{borrow::Borrow, fmt, marker::PhantomData, ops::Bound};

#[derive(Clone, PartialEq, Eq)]
pub struct SortedMap<K, V>(SortedList<(K, V)>);

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        SortedMap(SortedList::default())
    }
}

impl<K, V> SortedMap<K, V> {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn clear(&mut self) {
        self.0 = SortedList::default();
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.0.first().map(|(key, value)| (key, value))
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let at = self.search(key).ok()?;
        let (key, value) = &self.0[at];
        Some((key, value))
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter().map(|(key, value)| (key, value))
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    pub fn iter_from<Q: Ord + ?Sized>(&self, start: Bound<&Q>) -> impl Iterator<Item = (&K, &V)>
    where
        K: Borrow<Q>,
    {
        let at = self.0.seek(start, |(known, _), key| <Q as Ord>::cmp(known.borrow(), key));
        self.0.iter_from(at).map(|(key, value)| (key, value))
    }

    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        self.0.search_by(|(known, _)| <Q as Ord>::cmp(known.borrow(), key))
    }
}

impl<K: Ord + Clone, V: Clone> SortedMap<K, V> {
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let at = self.search::<K>(key).ok()?;
        Some(&mut self.0[at].1)
    }

    pub fn get_or_insert_with(&mut self, key: K, create: impl FnOnce() -> V) -> &mut V {
        let at = match self.search::<K>(&key) {
            Ok(at) => at,
            Err(at) => self.0.insert_at(at, (key, create())),
        };

        &mut self.0[at].1
    }

    /// Iterates over the entries with this key or a greater one.
    pub fn iter_mut_from(&mut self, first: &K) -> impl Iterator<Item = (&K, &mut V)> {
        let at = self.search::<K>(first).unwrap_or_else(|at| at);
        self.0.iter_mut_from(at).map(|(key, value)| (&*key, value))
    }

    /// Returns the value that was replaced, if any.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search::<K>(&key) {
            Ok(at) => Some(std::mem::replace(&mut self.0[at].1, value)),
            Err(at) => {
                self.0.insert_at(at, (key, value));
                None
            }
        }
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let at = self.search::<K>(key).ok()?;
        Some(self.0.remove_at(at).1)
    }

    /// Removes the first entry if `accept` returns true for its key.
    pub fn pop_first_if(&mut self, accept: impl FnOnce(&K) -> bool) -> Option<(K, V)> {
        let (key, _) = self.0.first()?;
        if accept(key) { self.0.pop_first() } else { None }
    }
}

impl<K: Clone, V: Clone> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoItems<(K, V)>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_items()
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (key, value) in entries {
            map.insert(key, value);
        }

        map
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Serialize, V: Serialize> Serialize for SortedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        for (key, value) in self.iter() {
            map.serialize_entry(key, value)?;
        }

        map.end()
    }
}

impl<'de, K: Deserialize<'de> + Ord + Clone, V: Deserialize<'de> + Clone> Deserialize<'de> for SortedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(MapVisitor::<K, V>(PhantomData))
    }
}

struct MapVisitor<K, V>(PhantomData<(K, V)>);

impl<'de, K: Deserialize<'de> + Ord + Clone, V: Deserialize<'de> + Clone> Visitor<'de> for MapVisitor<K, V> {
    type Value = SortedMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut map = SortedMap::<K, V>::default();
        while let Some((key, value)) = entries.next_entry::<K, V>()? {
            map.insert(key, value);
        }

        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn the_map_and_its_clones_behave_like_b_trees(steps in prop::collection::vec((0..9_u32, 0..400_u32), 0..1000)) {
            let mut map = SortedMap::<u32, u32>::default();
            let mut tree = BTreeMap::<u32, u32>::new();
            let mut clones = Vec::new();
            for (value, (step, key)) in (0_u32..).zip(steps) {
                match step {
                    0 => clones.push((map.clone(), tree.clone())),
                    1 => assert_eq!(map.remove(&key), tree.remove(&key)),
                    2 => {
                        let first = tree.first_entry().filter(|first| *first.key() < key);
                        assert_eq!(map.pop_first_if(|first| *first < key), first.map(|first| first.remove_entry()));
                    }
                    3 => {
                        map.iter_mut_from(&key).take(70).for_each(|(_, known)| *known += 1);
                        tree.range_mut(key..).take(70).for_each(|(_, known)| *known += 1);
                    }
                    4 => assert_eq!(map.get_or_insert_with(key, || value), tree.entry(key).or_insert(value)),
                    5 => assert!(map.iter_from(Bound::Excluded(&key)).eq(tree.range(key + 1..))),
                    _ => assert_eq!(map.insert(key, value), tree.insert(key, value)),
                }
            }

            let bytes = postcard::to_vec(&map).unwrap();
            assert_eq!(bytes, postcard::to_vec(&tree).unwrap());
            assert_eq!(postcard::from_bytes::<SortedMap<u32, u32>>(&bytes).unwrap(), map);

            for (map, tree) in clones {
                assert!(map.into_iter().eq(tree));
            }
        }
    }
}
