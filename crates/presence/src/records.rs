//! The records of a partition's clients: found by id in the same few steps however many they are, and gone through in
//! the order of ids.
//!
//! A sorted map does both. But where millions are on record, a search in it waits for memory a dozen times, one after
//! the other: a thousand ids of one question took longer there than with everything else that answers it. The index
//! beside the order waits twice, and for many ids at once.
//!
//! What does not belong here: what a record says (`record.rs`).

use crate::Record;
use hashbrown::HashTable;
use rollcall_types::ClientId;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
    ser::SerializeMap as _,
};
use std::{collections::BTreeMap, fmt, hash::BuildHasher as _, ops::Bound};

/// Records in one piece of memory. All have one size, so what is full never moves, and no piece is half empty but the
/// last.
const PIECE: usize = 256;

/// Spreads the hashes that are kept over the 64 bits that the index takes: the golden ratio's (Knuth, TAOCP 3, 6.4).
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

/// The records by client. Two are equal when they hold the same; stored and sent as a map in the order of ids.
#[derive(Clone, Default)]
pub(crate) struct Records {
    order: BTreeMap<ClientId, Place>,
    index: HashTable<Indexed>,
    /// Of the index alone. Nobody can choose ids that all come to stand in one place of it, since it is another one in
    /// each process; and nothing that leaves this file depends on it.
    #[expect(clippy::disallowed_types, reason = "no order that depends on it is ever seen")]
    hasher: std::hash::RandomState,
    slots: Slots,
}

/// Where a record lies. There are fewer than 2^32: so many would take 400 GB.
type Place = u32;

/// With its hash, so that an index that grows does not read the records for it.
#[derive(Clone, Copy)]
struct Indexed {
    hash: u32,
    place: Place,
}

fn spread(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(SPREAD)
}

impl Records {
    /// The client's record.
    pub(crate) fn get(&self, client_id: &str) -> Option<&Record> {
        Some(&self.slots.get(self.place_of(client_id)?)?.record)
    }

    /// The same of many, in the order asked. All are found before the first is read: memory that no cache holds is
    /// waited for side by side then, not one after the other.
    pub(crate) fn get_all(&self, client_ids: &[ClientId]) -> Vec<Option<&Record>> {
        let hashes: Vec<u32> = client_ids.iter().map(|client_id| self.hash(client_id.as_str())).collect();
        let indexed = hashes.into_iter().map(|hash| self.index.find(spread(hash), |indexed| indexed.hash == hash));
        let places: Vec<Option<Place>> = indexed.map(|indexed| indexed.map(|indexed| indexed.place)).collect();
        let found = client_ids.iter().zip(places).map(|(client_id, place)| {
            let slot = self.slots.get(place?)?;
            // Of two with the same hash it may be the other one.
            if slot.client_id == *client_id { Some(&slot.record) } else { self.get(client_id.as_str()) }
        });
        found.collect()
    }

    /// The client's record, to be changed.
    pub(crate) fn get_mut(&mut self, client_id: &str) -> Option<&mut Record> {
        let place = self.place_of(client_id)?;
        Some(&mut self.slots.get_mut(place)?.record)
    }

    /// Puts the client on record, in place of what was known of him.
    pub(crate) fn insert(&mut self, client_id: ClientId, record: Record) {
        if let Some(known) = self.get_mut(client_id.as_str()) {
            *known = record;
            return;
        }
        let hash = self.hash(client_id.as_str());
        let place = self.slots.put(Slot { client_id: client_id.clone(), record });
        self.index.insert_unique(spread(hash), Indexed { hash, place }, |indexed| spread(indexed.hash));
        self.order.insert(client_id, place);
    }

    /// Takes the client off the record.
    pub(crate) fn remove(&mut self, client_id: &str) -> Option<Record> {
        let place = self.order.remove(client_id)?;
        if let Ok(indexed) = self.index.find_entry(spread(self.hash(client_id)), |indexed| indexed.place == place) {
            indexed.remove();
        }
        Some(self.slots.take(place)?.record)
    }

    /// How many are on record.
    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    /// Whether none is.
    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// All, in the order of ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ClientId, &Record)> {
        self.range(Bound::Unbounded)
    }

    /// Those from this place on, in the order of ids.
    pub(crate) fn range(&self, start: Bound<&str>) -> impl Iterator<Item = (&ClientId, &Record)> {
        let places = self.order.range::<str, _>((start, Bound::Unbounded));
        places.filter_map(|(client_id, place)| Some((client_id, &self.slots.get(*place)?.record)))
    }

    /// All records, in the order of their clients' ids.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Record> {
        self.iter().map(|(_, record)| record)
    }

    /// Does this with each, in the order of ids.
    pub(crate) fn for_each_mut(&mut self, mut change: impl FnMut(&ClientId, &mut Record)) {
        for (client_id, place) in &self.order {
            if let Some(slot) = self.slots.get_mut(*place) {
                change(client_id, &mut slot.record);
            }
        }
    }

    /// All, in the order of ids, with nothing left here.
    pub(crate) fn into_all(self) -> impl Iterator<Item = (ClientId, Record)> {
        let Records { order, mut slots, .. } = self;
        order.into_iter().filter_map(move |(client_id, place)| Some((client_id, slots.take(place)?.record)))
    }

    fn hash(&self, client_id: &str) -> u32 {
        // The upper half is as good as any.
        u32::try_from(self.hasher.hash_one(client_id) >> 32).unwrap_or_default()
    }

    fn place_of(&self, client_id: &str) -> Option<Place> {
        let hash = self.hash(client_id);
        let stands_at = |place| self.slots.get(place).is_some_and(|slot| slot.client_id.as_str() == client_id);
        let is_it = |indexed: &Indexed| indexed.hash == hash && stands_at(indexed.place);
        self.index.find(spread(hash), is_it).map(|indexed| indexed.place)
    }
}

#[derive(Clone)]
struct Slot {
    client_id: ClientId,
    record: Record,
}

/// The memory of the records. A place keeps its record until that is taken out, and is given to another one then.
#[derive(Clone, Default)]
struct Slots {
    pieces: Vec<Vec<Option<Slot>>>,
    free: Vec<Place>,
}

impl Slots {
    fn get(&self, place: Place) -> Option<&Slot> {
        let place = usize::try_from(place).ok()?;
        self.pieces.get(place / PIECE)?.get(place % PIECE)?.as_ref()
    }

    fn get_mut(&mut self, place: Place) -> Option<&mut Slot> {
        self.at(place)?.as_mut()
    }

    fn take(&mut self, place: Place) -> Option<Slot> {
        let slot = self.at(place)?.take()?;
        self.free.push(place);
        Some(slot)
    }

    fn put(&mut self, slot: Slot) -> Place {
        if let Some(place) = self.free.pop()
            && let Some(free) = self.at(place)
        {
            *free = Some(slot);
            return place;
        }
        let last = match self.pieces.last_mut() {
            Some(last) if last.len() < PIECE => last,
            _ => self.pieces.push_mut(Vec::new()),
        };
        last.push(Some(slot));
        let places = last.len() + (self.pieces.len() - 1) * PIECE;
        Place::try_from(places - 1).unwrap_or(Place::MAX)
    }

    fn at(&mut self, place: Place) -> Option<&mut Option<Slot>> {
        let place = usize::try_from(place).ok()?;
        self.pieces.get_mut(place / PIECE)?.get_mut(place % PIECE)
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
        /// One record after the other: all of them twice in memory would be much.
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
    use crate::{ConnectionFacts, UnpackedFacts, record::Presence};
    use proptest::prelude::*;
    use rollcall_types::{ClusterTime, DisconnectReason, Epoch, Incarnation, NodeId, Owner, Protocol};

    fn record(epoch: u64) -> Record {
        let facts = UnpackedFacts {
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
        Record { epoch: Epoch(epoch), owner, facts: ConnectionFacts::from(facts), presence, session: Epoch(0) }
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
            prop_assert!(records.slots.pieces.len() <= 600_usize.div_ceil(PIECE));
            let bytes = postcard::to_stdvec(&records).unwrap();
            prop_assert_eq!(&bytes, &postcard::to_stdvec(&map).unwrap());
            prop_assert_eq!(&postcard::from_bytes::<Records>(&bytes).unwrap(), &records);
            prop_assert!(records.into_all().eq(map));
        }
    }

    #[test]
    fn two_clients_with_one_hash_are_two() {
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
