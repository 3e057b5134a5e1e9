//! Lets the deliveries of equal large messages share one allocation and one memory charge.
//!
//! Each read from the retained store, or from an inbox on another node, returns a new copy of a message.

use parking_lot::Mutex;
use rollcall_session::{Delivery, MessageCharge, QueueMemory, WeakMessageCharge};
use rollcall_types::{Message, MessageProperties};
use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher as _},
    sync::{Arc, Weak},
};

/// A copy of a smaller payload takes less memory than its connection, and is not worth a lookup.
const PAYLOAD_BYTES_MIN: usize = 4096;
/// This many bytes at each end of a payload are hashed. A collision only prevents sharing.
const HASHED_BYTES: usize = 64;

/// An index of the large messages that wait for this node's clients. It keeps no payload alive.
pub struct LargeMessages {
    memory: Arc<QueueMemory>,
    by_hash: Mutex<HashMap<u64, Entry>>,
}

struct Entry {
    message: Weak<Message>,
    charge: WeakMessageCharge,
}

impl Entry {
    fn upgrade(&self) -> Option<(Arc<Message>, MessageCharge)> {
        self.message.upgrade().zip(self.charge.upgrade())
    }
}

impl LargeMessages {
    pub(super) fn new(memory: Arc<QueueMemory>) -> Self {
        LargeMessages { memory, by_hash: Mutex::default() }
    }

    /// Counts a large message toward the queue memory. If an equal one is counted already, the delivery uses that one.
    #[inline]
    pub fn share(&self, delivery: &mut Delivery) {
        if delivery.message.payload.len() >= PAYLOAD_BYTES_MIN && delivery.memory_charge.is_none() {
            let (message, charge) = self.find_or_insert(&delivery.message);
            delivery.message = message;
            delivery.memory_charge = Some(charge.charge_delivery());
        }
    }

    fn find_or_insert(&self, message: &Arc<Message>) -> (Arc<Message>, MessageCharge) {
        let hash = hash_of(message);
        let mut by_hash = self.by_hash.lock();
        if let Some((known, charge)) = by_hash.get(&hash).and_then(Entry::upgrade) {
            // The comparison may read megabytes.
            drop(by_hash);
            if Arc::ptr_eq(&known, message) || is_interchangeable(&known, message) {
                return (known, charge);
            }
            by_hash = self.by_hash.lock();
        }

        if by_hash.len() == by_hash.capacity() {
            by_hash.retain(|_, entry| entry.charge.upgrade().is_some());
            // At least as many inserts precede the next sweep as this one has left entries.
            let live = by_hash.len();
            by_hash.reserve(live);
        }

        let charge = self.memory.charge_message(message);
        by_hash.insert(hash, Entry { message: Arc::downgrade(message), charge: charge.downgrade() });
        (message.clone(), charge)
    }
}

fn is_interchangeable<'m>(one: &'m Message, other: &'m Message) -> bool {
    metadata(one) == metadata(other) && one.payload == other.payload
}

/// Leaves out the remaining expiry interval, which differs between reads. Each delivery has its own deadline.
fn metadata(message: &Message) -> impl Hash + Eq {
    let Message { topic, payload, qos, retain, properties } = message;
    let MessageProperties { utf8_payload, expiry_s, content_type, response_topic, correlation_data, user } = properties;
    let flags = (*qos as u8, *retain, *utf8_payload, expiry_s.is_some());
    (topic, payload.len(), flags, content_type, response_topic, correlation_data, user)
}

fn hash_of(message: &Message) -> u64 {
    let payload = &message.payload;
    let mut hasher = DefaultHasher::new();
    (metadata(message), payload.first_chunk::<HASHED_BYTES>(), payload.last_chunk::<HASHED_BYTES>()).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{BootTime, QoS};

    const BYTES: usize = 10_000;

    fn shared(index: &LargeMessages, change: impl FnOnce(&mut Message)) -> Delivery {
        let qos = QoS::AtLeastOnce;
        let properties = MessageProperties::default();
        let mut message = Message { topic: "t".into(), payload: vec![0; BYTES], qos, retain: true, properties };
        change(&mut message);
        let mut delivery = Delivery::new(Arc::new(message), qos, BootTime(0));
        index.share(&mut delivery);
        delivery
    }

    #[test]
    fn copies_are_held_and_counted_once_and_keep_their_deadlines() {
        let index = LargeMessages::new(Arc::default());
        let both = [9, 5].map(|seconds| shared(&index, |message| message.properties.expiry_s = Some(seconds)));
        assert!(Arc::ptr_eq(&both[0].message, &both[1].message));
        assert_eq!(both[1].expires_at, Some(BootTime(5000)));
        assert_eq!(index.memory.used() / BYTES, 1);
        drop(both);
        assert_eq!(index.memory.used(), 0);
    }

    #[test]
    fn payloads_with_the_same_hash_stay_distinct() {
        let index = LargeMessages::new(Arc::default());
        let both = [1, 2].map(|byte| shared(&index, |message| message.payload[BYTES / 2] = byte));
        assert_eq!(hash_of(&both[0].message), hash_of(&both[1].message));
        assert_eq!(both.map(|delivery| delivery.message.payload[BYTES / 2]), [1, 2]);
    }

    #[test]
    fn delivered_messages_leave_the_index() {
        let index = LargeMessages::new(Arc::default());
        for number in 0..1000 {
            shared(&index, |message| message.topic = number.to_string());
        }
        assert!(index.by_hash.lock().len() < 16);
    }
}
