//! Stores a partition's client records, with constant-time lookup by id and iteration in id order.
//!
//! A sorted map alone would support both, but with millions of records each lookup causes about a dozen sequential
//! cache misses, which dominate the cost of a query for a thousand ids. The additional hash index needs two cache
//! misses per lookup, and the misses of a batch overlap.
//!
//! Clones share the index and the chunks of records. A change copies what it touches if that is still shared.

use crate::Record;
use hashbrown::HashTable;
use rollcall_search::{Position, SortedList};
use rollcall_types::ClientId;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
    ser::SerializeMap as _,
};
use std::{cmp::Ordering, fmt, hash::BuildHasher as _, ops::Bound, sync::Arc};

/// The number of client records per allocated chunk. All chunks have the same capacity, so a full chunk is never
/// reallocated and only the last chunk is partly allocated. It is small, because a claim during a snapshot copies a chunk.
const CHUNK_SIZE: usize = 64;

/// The golden-ratio multiplier that expands a stored 32-bit hash to the 64 bits that the index needs (Knuth, TAOCP 3,
/// 6.4).
const HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The records by client id. Equality compares only the contents. Serialized as a map in id order.
#[derive(Clone, Default)]
pub(crate) struct Records {
    /// Sorted by the client ids in the slots, so that no id is stored twice.
    order: SortedList<SlotIndex>,
    index: Arc<HashTable<IndexEntry>>,
    /// Hashes client ids for the hash index. Each process has a random seed, so clients cannot choose ids that collide.
    /// Nothing outside this file depends on the hash values.
    #[expect(clippy::disallowed_types, reason = "the hash order is never observable")]
    hasher: std::hash::RandomState,
    slots: Arc<Slots>,
}

/// The position of a client record in the slab that stores all records. 32 bits are enough: 2^32 records would need 400
/// GB.
type SlotIndex = u32;

/// An entry of the hash index. It includes the hash, so that resizing the index does not read the records.
#[derive(Clone, Copy)]
struct IndexEntry {
    hash: u32,
    slot: SlotIndex,
}

fn expand_hash(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(HASH_MULTIPLIER)
}

impl Records {
    pub(crate) fn get(&self, client_id: &str) -> Option<&Record> {
        Some(&self.slots.get(self.find_slot(client_id)?)?.record)
    }

    /// Returns the record of each client, in the order of `client_ids`. Looks up all ids in the hash index before it
    /// reads any record, so that the cache misses overlap.
    pub(crate) fn get_all(&self, client_ids: &[ClientId]) -> Vec<Option<&Record>> {
        let hashes: Vec<u32> = client_ids.iter().map(|client_id| self.hash(client_id.as_str())).collect();
        let indexed = hashes.into_iter().map(|hash| self.index.find(expand_hash(hash), |indexed| indexed.hash == hash));
        let places: Vec<Option<SlotIndex>> = indexed.map(|indexed| indexed.map(|indexed| indexed.slot)).collect();
        let found = client_ids.iter().zip(places).map(|(client_id, place)| {
            let slot = self.slots.get(place?)?;
            // After a hash collision, the record found may belong to another client.
            if slot.client_id == *client_id { Some(&slot.record) } else { self.get(client_id.as_str()) }
        });

        found.collect()
    }

    pub(crate) fn get_mut(&mut self, client_id: &str) -> Option<&mut Record> {
        let place = self.find_slot(client_id)?;
        Some(&mut Arc::make_mut(&mut self.slots).get_mut(place)?.record)
    }

    /// Inserts or replaces the client's record.
    pub(crate) fn insert(&mut self, client_id: ClientId, record: Record) {
        if let Some(known) = self.get_mut(client_id.as_str()) {
            *known = record;
            return;
        }

        let hash = self.hash(client_id.as_str());
        let at = self.search_order(client_id.as_str()).unwrap_or_else(|at| at);
        let slot = Arc::make_mut(&mut self.slots).put(Slot { client_id, record });
        let index = Arc::make_mut(&mut self.index);
        index.insert_unique(expand_hash(hash), IndexEntry { hash, slot }, |indexed| expand_hash(indexed.hash));
        self.order.insert_at(at, slot);
    }

    pub(crate) fn remove(&mut self, client_id: &str) -> Option<Record> {
        let at = self.search_order(client_id).ok()?;
        let place = self.order.remove_at(at);
        let hash = expand_hash(self.hash(client_id));
        if let Ok(indexed) = Arc::make_mut(&mut self.index).find_entry(hash, |indexed| indexed.slot == place) {
            indexed.remove();
        }
        Some(Arc::make_mut(&mut self.slots).take(place)?.record)
    }

    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Iterates over all records in id order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ClientId, &Record)> {
        self.range(Bound::Unbounded)
    }

    /// Iterates over the records in id order, beginning at `start`.
    pub(crate) fn range(&self, start: Bound<&str>) -> impl Iterator<Item = (&ClientId, &Record)> {
        let at = self.order.seek(start, |place, client_id| self.slots.compare(*place, client_id));
        self.order.iter_from(at).filter_map(|place| self.slots.get(*place)).map(|slot| (&slot.client_id, &slot.record))
    }

    /// Iterates over all records in id order, without the ids.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Record> {
        self.iter().map(|(_, record)| record)
    }

    /// Calls `change` on each record in id order.
    pub(crate) fn for_each_mut(&mut self, mut change: impl FnMut(&ClientId, &mut Record)) {
        for place in self.order.iter() {
            if let Some(slot) = Arc::make_mut(&mut self.slots).get_mut(*place) {
                change(&slot.client_id, &mut slot.record);
            }
        }
    }

    /// Like [`Self::for_each_mut`], but only for the records that `select` accepts. The others stay shared with clones.
    pub(crate) fn for_each_selected_mut(
        &mut self,
        select: impl Fn(&Record) -> bool,
        mut change: impl FnMut(&ClientId, &mut Record),
    ) {
        let selected: Vec<bool> = self.slots.by_position().map(|record| record.is_some_and(&select)).collect();
        for place in self.order.iter() {
            if selected.get(*place as usize) == Some(&true)
                && let Some(slot) = Arc::make_mut(&mut self.slots).get_mut(*place)
            {
                change(&slot.client_id, &mut slot.record);
            }
        }
    }

    pub(crate) fn count(&self, select: impl Fn(&Record) -> bool) -> usize {
        self.slots.by_position().flatten().filter(|record| select(record)).count()
    }

    /// Consumes the collection and yields the records in id order.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = (ClientId, Record)> {
        let Records { order, slots, .. } = self;
        let mut slots = Arc::unwrap_or_clone(slots);
        order.into_items().filter_map(move |place| slots.take(place)).map(|slot| (slot.client_id, slot.record))
    }

    fn search_order(&self, client_id: &str) -> Result<Position, Position> {
        self.order.search_by(|place| self.slots.compare(*place, client_id))
    }

    fn hash(&self, client_id: &str) -> u32 {
        // Any 32 bits of the hash would do; this takes the upper half.
        u32::try_from(self.hasher.hash_one(client_id) >> 32).unwrap_or_default()
    }

    fn find_slot(&self, client_id: &str) -> Option<SlotIndex> {
        let hash = self.hash(client_id);
        let stands_at = |place| self.slots.get(place).is_some_and(|slot| slot.client_id.as_str() == client_id);
        let is_it = |indexed: &IndexEntry| indexed.hash == hash && stands_at(indexed.slot);
        self.index.find(expand_hash(hash), is_it).map(|indexed| indexed.slot)
    }
}

#[derive(Clone)]
struct Slot {
    client_id: ClientId,
    record: Record,
}

/// Slab storage for the client records. A record keeps its position until it is removed, and the position is then
/// reused.
#[derive(Clone, Default)]
struct Slots {
    chunks: Vec<Arc<Vec<Option<Slot>>>>,
    free: Vec<SlotIndex>,
}

impl Slots {
    fn get(&self, place: SlotIndex) -> Option<&Slot> {
        let place = usize::try_from(place).ok()?;
        self.chunks.get(place / CHUNK_SIZE)?.get(place % CHUNK_SIZE)?.as_ref()
    }

    /// Yields the record at each position. This reads memory sequentially, whereas a scan in id order causes a cache
    /// miss per record.
    fn by_position(&self) -> impl Iterator<Item = Option<&Record>> {
        self.chunks.iter().flat_map(|chunk| chunk.iter()).map(|slot| slot.as_ref().map(|slot| &slot.record))
    }

    fn compare(&self, place: SlotIndex, client_id: &str) -> Ordering {
        self.get(place).map(|slot| slot.client_id.as_str()).cmp(&Some(client_id))
    }

    fn get_mut(&mut self, place: SlotIndex) -> Option<&mut Slot> {
        self.slot_mut(place)?.as_mut()
    }

    fn take(&mut self, place: SlotIndex) -> Option<Slot> {
        let slot = self.slot_mut(place)?.take()?;
        self.free.push(place);
        Some(slot)
    }

    fn put(&mut self, slot: Slot) -> SlotIndex {
        if let Some(place) = self.free.pop()
            && let Some(free) = self.slot_mut(place)
        {
            *free = Some(slot);
            return place;
        }

        let last = match self.chunks.last_mut() {
            Some(last) if last.len() < CHUNK_SIZE => last,
            _ => self.chunks.push_mut(Arc::default()),
        };
        let last = Arc::make_mut(last);
        last.push(Some(slot));

        let places = last.len() + (self.chunks.len() - 1) * CHUNK_SIZE;
        SlotIndex::try_from(places - 1).unwrap_or(SlotIndex::MAX)
    }

    fn slot_mut(&mut self, place: SlotIndex) -> Option<&mut Option<Slot>> {
        let place = usize::try_from(place).ok()?;
        Arc::make_mut(self.chunks.get_mut(place / CHUNK_SIZE)?).get_mut(place % CHUNK_SIZE)
    }
}

impl FromIterator<(ClientId, Record)> for Records {
    fn from_iter<I: IntoIterator<Item = (ClientId, Record)>>(all: I) -> Records {
        let mut records = Records::default();
        all.into_iter().for_each(|(client_id, record)| records.insert(client_id, record));
        records
    }
}

impl PartialEq for Records {
    fn eq(&self, other: &Records) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl Eq for Records {}

impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for Records {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        self.iter().try_for_each(|(client_id, record)| map.serialize_entry(client_id, record))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Records {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Records, D::Error> {
        /// Inserts records as they are decoded, to avoid holding all of them in memory twice.
        struct Map;

        impl<'de> Visitor<'de> for Map {
            type Value = Records;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("records by client id")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Records, A::Error> {
                let mut records = Records::default();
                while let Some((client_id, record)) = map.next_entry()? {
                    records.insert(client_id, record);
                }
                Ok(records)
            }
        }

        deserializer.deserialize_map(Map)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{ConnectionDetails, UnpackedConnectionDetails, record::Presence};
    use proptest::prelude::*;
    use rollcall_types::{ClusterTime, DisconnectReason, Epoch, Incarnation, NodeId, Owner, Protocol};
    use std::collections::BTreeMap;

    fn record(epoch: u64) -> Record {
        let facts = UnpackedConnectionDetails {
            connected_at: ClusterTime(1),
            prev_epoch: None,
            username: "".into(),
            peer: "".into(),
            session_expiry_s: 0,
            keep_alive_s: 0,
            protocol: Protocol::V5,
            clean_start: true,
        };

        let owner = Owner { node: NodeId(1), incarnation: Incarnation(1) };
        let presence = Presence::Offline { at: ClusterTime(2), reason: DisconnectReason::Normal, will_due: None };
        Record { epoch: Epoch(epoch), owner, facts: ConnectionDetails::from(facts), presence, session: Epoch(0) }
    }

    fn id(number: u32) -> ClientId {
        ClientId::new(&format!("c{number}")).unwrap()
    }

    #[derive(Clone, Debug)]
    enum Step {
        Insert(u32),
        Remove(u32),
        Change(u32),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let number = 0..600_u32;
        let step = prop_oneof![
            4 => number.clone().prop_map(Step::Insert),
            2 => number.clone().prop_map(Step::Remove),
            1 => number.prop_map(Step::Change),
        ];
        proptest::collection::vec(step, 0..1500)
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn records_are_a_sorted_map(steps in steps()) {
            let mut map = BTreeMap::new();
            let mut records = Records::default();
            for (epoch, step) in (1..).zip(steps) {
                match step {
                    Step::Insert(number) => {
                        records.insert(id(number), record(epoch));
                        map.insert(id(number), record(epoch));
                    }
                    Step::Remove(number) => {
                        prop_assert_eq!(records.remove(id(number).as_str()), map.remove(&id(number)));
                    }
                    Step::Change(number) => {
                        let changed = records.get_mut(id(number).as_str()).map(|record| record.epoch = Epoch(epoch));
                        prop_assert_eq!(changed, map.get_mut(&id(number)).map(|record| record.epoch = Epoch(epoch)));
                    }
                }
            }

            prop_assert!(records.iter().eq(&map));
            prop_assert!(records.range(Bound::Excluded("c3")).eq(map.range::<str, _>((Bound::Excluded("c3"), Bound::Unbounded))));

            let asked: Vec<ClientId> = (0..600).rev().map(id).collect();
            let known: Vec<Option<&Record>> = asked.iter().map(|id| map.get(id)).collect();
            prop_assert_eq!(records.get_all(&asked), known.clone());

            let one_by_one: Vec<Option<&Record>> = asked.iter().map(|id| records.get(id.as_str())).collect();
            prop_assert_eq!(one_by_one, known);
            prop_assert_eq!((records.len(), records.is_empty()), (map.len(), map.is_empty()));

            // Places are used again.
            prop_assert!(records.slots.chunks.len() <= 600_usize.div_ceil(CHUNK_SIZE));

            let bytes = postcard::to_vec(&records).unwrap();
            prop_assert_eq!(&bytes, &postcard::to_vec(&map).unwrap());
            prop_assert_eq!(&postcard::from_bytes::<Records>(&bytes).unwrap(), &records);
            prop_assert!(records.into_entries().eq(map));
        }
    }

    #[test]
    fn a_clone_keeps_its_records_and_shares_the_unchanged_chunks() {
        let original = || (0..1000).map(|number| (id(number), record(1))).collect::<Records>();
        let mut records = original();
        let clone = records.clone();

        records.insert(id(0), record(2));
        records.insert(id(1000), record(2));
        records.remove("c500");

        assert_eq!(clone, original());
        assert_eq!((clone.get("c500"), clone.get("c1000")), (Some(&record(1)), None));
        assert_eq!(copied_chunks(&clone), 3);
    }

    #[test]
    fn selected_records_are_changed_in_id_order_and_the_others_stay_shared() {
        let mut records: Records = (0..1000).map(|number| (id(number), record(u64::from(number)))).collect();
        records.remove("c3");
        let clone = records.clone();

        let select = |record: &Record| [3, 9, 10, 500].contains(&record.epoch.0);
        let mut changed = Vec::new();
        records.for_each_selected_mut(select, |client_id, _| changed.push(client_id.clone()));

        assert_eq!(changed, [id(10), id(500), id(9)]);
        assert_eq!(records.count(select), 3);
        assert_eq!(copied_chunks(&clone), 2);
    }

    fn copied_chunks(clone: &Records) -> usize {
        clone.slots.chunks.iter().filter(|chunk| Arc::strong_count(chunk) == 1).count()
    }

    #[test]
    fn clients_with_colliding_hashes_stay_distinct() {
        let mut records = Records::default();
        let mut seen = BTreeMap::new();

        // Of hashes of 32 bits, two are the same after some 80 000.
        let twins = (0..).find_map(|number| {
            seen.insert(records.hash(id(number).as_str()), number).map(|before| [id(before), id(number)])
        });
        let [first, second] = twins.unwrap();
        records.insert(first.clone(), record(1));
        assert_eq!(records.get(second.as_str()), None);
        assert_eq!(records.get_all(std::slice::from_ref(&second)), [None]);

        records.insert(second.clone(), record(2));

        let asked = [second.clone(), first.clone()];
        let epochs: Vec<u64> = records.get_all(&asked).into_iter().map(|found| found.unwrap().epoch.0).collect();
        assert_eq!(epochs, [2, 1]);
        assert_eq!(records.remove(first.as_str()).unwrap().epoch, Epoch(1));
        assert_eq!(records.get(second.as_str()).unwrap().epoch, Epoch(2));
    }
}
