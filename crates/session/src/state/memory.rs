//! The memory of a node that is taken up by messages for clients that are away or slow.
//!
//! A message that waits for many clients is there once, and each of its deliveries takes a little more. All of it is given
//! back wherever the last of them is dropped, so that no way out of a queue can be forgotten. What does not belong here: how
//! much there may be, and which messages are counted.

use crate::state::delivery::bytes_of;
use rollcall_types::Message;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// Bytes of one delivery beside its message.
const DELIVERY_BYTES: usize = 128;

/// Counts the bytes.
#[derive(Debug, Default)]
pub struct QueueMemory(AtomicUsize);

/// A message that is counted, once for all who get it.
#[derive(Clone, Debug)]
pub struct Weighed(Arc<Weight>);

#[derive(Debug)]
struct Weight {
    memory: Arc<QueueMemory>,
    bytes: usize,
}

/// One delivery of a message that is counted.
#[derive(Debug)]
pub struct Kept(Weighed);

impl QueueMemory {
    /// Bytes in use.
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Counts a message.
    #[must_use]
    pub fn weigh(self: &Arc<Self>, message: &Message) -> Weighed {
        let bytes = bytes_of(message);
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Weighed(Arc::new(Weight { memory: self.clone(), bytes }))
    }
}

impl Weighed {
    /// Counts one delivery of it.
    #[must_use]
    pub fn keep(&self) -> Kept {
        self.0.memory.0.fetch_add(DELIVERY_BYTES, Ordering::Relaxed);
        Kept(self.clone())
    }
}

impl Drop for Weight {
    fn drop(&mut self) {
        self.memory.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Clone for Kept {
    fn clone(&self) -> Self {
        self.0.keep()
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.0.0.memory.0.fetch_sub(DELIVERY_BYTES, Ordering::Relaxed);
    }
}

/// What is counted makes no difference to a delivery.
impl PartialEq for Kept {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Kept {}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{MessageProperties, QoS};

    #[test]
    fn a_message_counts_once_and_each_delivery_a_little_until_the_last_is_gone() {
        let memory = Arc::new(QueueMemory::default());
        let properties = MessageProperties::default();
        let message =
            Message { topic: "t".into(), payload: vec![0; 1000], qos: QoS::AtLeastOnce, retain: false, properties };
        let weighed = memory.weigh(&message);
        let alone = memory.used();
        assert!((1000..1200).contains(&alone), "{alone}");
        let first = weighed.keep();
        let both = [first.clone(), first];
        drop(weighed);
        assert_eq!(memory.used(), alone + 2 * DELIVERY_BYTES);
        drop(both);
        assert_eq!(memory.used(), 0);
    }
}
