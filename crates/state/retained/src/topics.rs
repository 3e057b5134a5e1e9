//! The retained messages of a partition, sorted by key. They are serialized as a map from keys to messages.

use crate::{
    packed::{PackedMessage, StoredMessage},
    recent::StoredAt,
};
use rollcall_search::{Position, SortedList};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
    ser::SerializeMap as _,
};
use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Topics(SortedList<PackedMessage>);

impl Topics {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, key: &str) -> Option<&PackedMessage> {
        self.search(key).ok().map(|at| &self.0[at])
    }

    /// Iterates over the messages with this key or a greater one.
    pub(crate) fn iter_from<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a PackedMessage> + use<'a> {
        self.0.iter_from(self.search(key).unwrap_or_else(|at| at))
    }

    pub(crate) fn into_messages(self) -> impl Iterator<Item = PackedMessage> {
        self.0.into_items()
    }

    /// Returns the message that was replaced, if any.
    pub(crate) fn insert(&mut self, message: PackedMessage) -> Option<PackedMessage> {
        match self.search(message.key()) {
            Ok(at) => Some(std::mem::replace(&mut self.0[at], message)),
            Err(at) => {
                self.0.insert_at(at, message);
                None
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<PackedMessage> {
        let at = self.search(key).ok()?;
        Some(self.0.remove_at(at))
    }

    fn search(&self, key: &str) -> Result<Position, Position> {
        self.0.search_by(|message| message.key_bytes().cmp(key.as_bytes()))
    }
}

impl Serialize for Topics {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        self.0.iter().try_for_each(|message| map.serialize_entry(message.key(), &message.unpack()))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Topics {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Topics, D::Error> {
        /// Packs messages as they are decoded, to avoid holding all of them in memory twice.
        struct Map;

        impl<'de> Visitor<'de> for Map {
            type Value = Topics;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("retained messages by key")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Topics, A::Error> {
                let mut topics = Topics::default();
                while let Some((key, message)) = map.next_entry::<String, StoredMessage>()? {
                    topics.insert(PackedMessage::new(&key, message, StoredAt::default()));
                }
                Ok(topics)
            }
        }

        deserializer.deserialize_map(Map)
    }
}
