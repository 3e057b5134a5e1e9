//! Tracks the node's memory use for messages queued for offline or slow clients.
//!
//! A message queued for many clients is counted once, plus a small amount per delivery. Guards subtract the bytes when
//! they are dropped, so the count stays correct however a message leaves a queue. The broker sets the limit and decides
//! which messages to track.

use rollcall_types::Message;
use std::sync::{
    Arc, Weak,
    atomic::{AtomicUsize, Ordering},
};

/// Bytes counted per delivery in addition to the message. A queue's buffer doubles when it grows, so half of it may be
/// unused.
pub(crate) const DELIVERY_BYTES: usize = 176;

/// Counts the bytes of queued messages on this node.
#[derive(Debug, Default)]
pub struct QueueMemory(AtomicUsize);

/// Counts a message against the queue memory, once for all recipients, until the last clone is dropped.
#[derive(Clone, Debug)]
pub struct MessageCharge(Arc<ChargedBytes>);

/// Refers to a [`MessageCharge`] without keeping it.
#[derive(Debug)]
pub struct WeakMessageCharge(Weak<ChargedBytes>);

/// Counts bytes against the queue memory until it is dropped.
#[derive(Debug)]
pub struct ChargedBytes {
    memory: Arc<QueueMemory>,
    bytes: usize,
}

/// Counts one delivery of a message against the queue memory until it is dropped.
#[derive(Debug)]
pub struct DeliveryCharge(MessageCharge);

impl QueueMemory {
    /// Returns the number of bytes in use.
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Adds a message's size to the counter.
    #[must_use]
    pub fn charge_message(self: &Arc<Self>, message: &Message) -> MessageCharge {
        MessageCharge(Arc::new(self.charge_bytes(message_bytes(message))))
    }

    /// Adds the size of a buffer to the counter.
    #[must_use]
    pub fn charge_bytes(self: &Arc<Self>, bytes: usize) -> ChargedBytes {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        ChargedBytes { memory: self.clone(), bytes }
    }
}

impl MessageCharge {
    /// Adds the overhead of one delivery of this message to the counter.
    #[must_use]
    pub fn charge_delivery(&self) -> DeliveryCharge {
        self.0.memory.0.fetch_add(DELIVERY_BYTES, Ordering::Relaxed);
        DeliveryCharge(self.clone())
    }

    #[must_use]
    pub fn downgrade(&self) -> WeakMessageCharge {
        WeakMessageCharge(Arc::downgrade(&self.0))
    }
}

impl DeliveryCharge {
    /// Adds the overhead of `count` other deliveries to the counter, without their messages.
    #[must_use]
    pub fn charge_others(&self, count: usize) -> ChargedBytes {
        self.0.0.memory.charge_bytes(count * DELIVERY_BYTES)
    }
}

impl WeakMessageCharge {
    /// Returns `None` if the message is no longer counted.
    #[must_use]
    pub fn upgrade(&self) -> Option<MessageCharge> {
        self.0.upgrade().map(MessageCharge)
    }
}

impl Drop for ChargedBytes {
    fn drop(&mut self) {
        self.memory.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Clone for DeliveryCharge {
    fn clone(&self) -> Self {
        self.0.charge_delivery()
    }
}

impl Drop for DeliveryCharge {
    fn drop(&mut self) {
        self.0.0.memory.0.fetch_sub(DELIVERY_BYTES, Ordering::Relaxed);
    }
}

/// Any two values compare as equal, so that memory accounting does not affect comparisons of deliveries.
impl PartialEq for DeliveryCharge {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for DeliveryCharge {}

/// Bytes counted per message in addition to its topic, payload and properties.
const OVERHEAD_BYTES: usize = 64;

/// Returns the size of the topic, payload and properties, plus a fixed overhead.
#[inline]
pub(crate) fn message_bytes(message: &Message) -> usize {
    let properties = &message.properties;
    let texts = [&properties.content_type, &properties.response_topic];
    let texts: usize = texts.iter().map(|text| text.as_ref().map_or(0, String::len)).sum();
    let user: usize = properties.user.iter().map(|(key, value)| key.len() + value.len()).sum();
    let correlation = properties.correlation_data.as_ref().map_or(0, Vec::len);
    message.topic.len() + message.payload.len() + texts + user + correlation + OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{MessageProperties, QoS};

    #[test]
    fn memory_is_charged_once_per_message_plus_overhead_per_delivery() {
        let memory = Arc::new(QueueMemory::default());
        let properties = MessageProperties::default();
        let message =
            Message { topic: "t".into(), payload: vec![0; 1000], qos: QoS::AtLeastOnce, retain: false, properties };
        let weighed = memory.charge_message(&message);
        let alone = memory.used();
        assert!((1000..1200).contains(&alone), "{alone}");

        let first = weighed.charge_delivery();
        let both = [first.clone(), first];
        drop(weighed);
        assert_eq!(memory.used(), alone + 2 * DELIVERY_BYTES);

        drop(both);
        assert_eq!(memory.used(), 0);
    }
}
