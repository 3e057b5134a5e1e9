//! The two forms of a retained message: as it is serialized, and as it is kept in memory. A fleet has a message per
//! device, so one without MQTT 5 properties takes a single allocation.

use crate::{
    origin::{RetainedOrigin, join_origin, split_origin, without_origin},
    recent::StoredAt,
    topic_key::topic_of,
};
use rollcall_types::{ClusterTime, Message, MessageProperties, QoS};
use serde::{Deserialize, Serialize};

/// The bytes counted for each message in addition to its strings and payload.
const FIXED_BYTES: usize = 64;

const MS_PER_S: u64 = 1000;

/// A retained message without its topic. The type is stored, so add no fields.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct StoredMessage {
    #[serde(with = "serde_bytes")]
    payload: Vec<u8>,
    qos: QoS,
    pub(crate) properties: MessageProperties,
    pub(crate) expires_at: Option<ClusterTime>,
}

/// A retained message with its key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PackedMessage {
    /// The key, the value of the origin's property, and the payload.
    bytes: Box<[u8]>,
    key_len: u32,
    origin_len: u16,
    qos: QoS,
    extras: Option<Box<Extras>>,
    pub(crate) stored_at: StoredAt,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Extras {
    properties: MessageProperties,
    expires_at: Option<ClusterTime>,
}

impl StoredMessage {
    pub(crate) fn from_message(message: Message, at: ClusterTime) -> StoredMessage {
        let expires_at = message.properties.expiry_s.map(|s| ClusterTime(at.0.saturating_add(u64::from(s) * MS_PER_S)));
        StoredMessage { payload: message.payload, qos: message.qos, properties: message.properties, expires_at }
    }
}

impl PackedMessage {
    pub(crate) fn new(key: &str, message: StoredMessage, stored_at: StoredAt) -> PackedMessage {
        let StoredMessage { payload, qos, mut properties, expires_at } = message;
        let origin = split_origin(&mut properties);
        let extras = Extras { properties, expires_at };
        PackedMessage {
            bytes: [key.as_bytes(), origin.as_bytes(), payload.as_slice()].concat().into_boxed_slice(),
            key_len: key.len() as u32,
            origin_len: origin.len() as u16,
            qos,
            extras: (extras != Extras::default()).then(|| Box::new(extras)),
            stored_at,
        }
    }

    pub(crate) fn unpack(&self) -> StoredMessage {
        let payload = self.payload().to_vec();
        let properties = self.properties_with_origin();
        StoredMessage { payload, qos: self.qos, properties, expires_at: self.expires_at() }
    }

    /// Sorts like [`Self::key`], without the cost of validating UTF-8.
    pub(crate) fn key_bytes(&self) -> &[u8] {
        &self.bytes[..self.key_len as usize]
    }

    pub(crate) fn key(&self) -> &str {
        str::from_utf8(self.key_bytes()).unwrap_or_default()
    }

    pub(crate) fn origin(&self) -> Option<RetainedOrigin> {
        RetainedOrigin::read(&self.properties_with_origin())
    }

    pub(crate) fn expires_at(&self) -> Option<ClusterTime> {
        self.extras.as_ref()?.expires_at
    }

    pub(crate) fn is_expired(&self, now: ClusterTime) -> bool {
        self.expires_at().is_some_and(|due| due <= now)
    }

    /// Returns the message with its remaining expiry interval at `now`, rounded up, or `None` if it has expired.
    pub(crate) fn to_message(&self, now: ClusterTime) -> Option<Message> {
        let mut properties = self.properties();
        RetainedOrigin::remove(&mut properties);

        if let Some(due) = self.expires_at() {
            let left_ms = due.0.checked_sub(now.0).filter(|left| *left > 0)?;
            properties.expiry_s = Some(u32::try_from(left_ms.div_ceil(MS_PER_S)).unwrap_or(u32::MAX));
        }

        let payload = self.payload().to_vec();
        Some(Message { topic: topic_of(self.key()), payload, qos: self.qos, retain: true, properties })
    }

    /// Returns the size that this message counts towards the byte limit. Replicas of all releases must agree on it.
    pub(crate) fn counted_bytes(&self) -> usize {
        let plain = FIXED_BYTES + self.key_bytes().len() + self.payload().len();
        let Some(extras) = &self.extras else { return plain };
        let MessageProperties { content_type, response_topic, correlation_data, user, .. } = &extras.properties;
        let texts: usize = [content_type, response_topic].into_iter().flatten().map(String::len).sum();
        let data = correlation_data.as_ref().map_or(0, Vec::len);
        let user: usize = without_origin(user).iter().map(|(name, value)| name.len() + value.len()).sum();
        plain + texts + data + user
    }

    fn payload_start(&self) -> usize {
        self.key_len as usize + usize::from(self.origin_len)
    }

    fn payload(&self) -> &[u8] {
        &self.bytes[self.payload_start()..]
    }

    fn properties(&self) -> MessageProperties {
        self.extras.as_ref().map(|extras| extras.properties.clone()).unwrap_or_default()
    }

    fn properties_with_origin(&self) -> MessageProperties {
        let mut properties = self.properties();
        let origin = &self.bytes[self.key_len as usize..self.payload_start()];
        join_origin(&mut properties, str::from_utf8(origin).unwrap_or_default());
        properties
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(user: &[(&str, &str)], expires_at: Option<ClusterTime>) -> StoredMessage {
        let user = user.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        let properties = MessageProperties { user, ..MessageProperties::default() };
        StoredMessage { payload: vec![0xff; 200], qos: QoS::AtLeastOnce, properties, expires_at }
    }

    #[test]
    fn a_status_with_an_origin_takes_one_allocation() {
        let packed = PackedMessage::new("key", stored(&[("\0by", "1 car")], None), StoredAt::default());
        assert!(packed.extras.is_none());
        assert!(size_of_val(&packed) + packed.bytes.len() <= 40 + 208);
    }

    #[test]
    fn packing_changes_neither_the_message_nor_its_counted_size() {
        let origin = ("\0by", "1 ü");
        let long = "x".repeat(70_000);
        for (user, user_bytes) in [
            (vec![], 0),
            (vec![origin], 0),
            (vec![("a", "b")], 2),
            (vec![("a", "b"), origin], 2),
            (vec![origin, origin], 7),
            (vec![("\0by", "")], 0),
            (vec![("\0by", long.as_str())], 0),
        ] {
            for expires_at in [None, Some(ClusterTime(5))] {
                let message = stored(&user, expires_at);
                let packed = PackedMessage::new("é", message.clone(), StoredAt::default());
                assert_eq!((packed.key(), packed.counted_bytes()), ("é", 266 + user_bytes));
                assert_eq!(packed.unpack(), message);
            }
        }
    }
}
