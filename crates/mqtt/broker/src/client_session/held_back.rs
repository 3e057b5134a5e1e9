//! Delays a session's live messages until a new subscription has received its retained messages, so that the last
//! message a client sees on a topic is the newest. The delay has a time limit. A retained message that arrives later is
//! skipped if a newer message on its topic was already queued.
//!
//! A *hold* is one operation's request for that delay. A session numbers its SUBSCRIBE packets, and each tracked
//! message records the latest number, which shows whether the message came before or after a given SUBSCRIBE.

use rollcall_session::{Delivery, OfferResult, Queue, QueueLimits, QueueUsage};
use rollcall_types::{Message, QoS};
use std::{
    collections::{HashMap, HashSet},
    hash::BuildHasher as _,
    time::Duration,
};
use tokio::time::Instant;

/// Maximum number of topics tracked as having a newer live message. If there are more, the current page is read again.
const TRACKED_TOPICS_MAX: usize = 4096;
/// Maximum number of a client's own retained messages that are tracked. Further ones count as stored before its SUBSCRIBE.
const OWN_MESSAGES_MAX: usize = 100_000;

/// Live messages that are delayed until retained messages are queued, and the number of operations that are delaying
/// them.
#[derive(Debug)]
pub(crate) struct HeldBackQueue {
    since: Instant,
    holds: usize,
    pub(super) has_timeout: bool,
    queue: Queue,
    /// The topics of the messages with the retain flag, including evicted ones. It spares most searches of a long queue.
    retained_topics: HashSet<String>,
}

impl Default for HeldBackQueue {
    fn default() -> Self {
        HeldBackQueue {
            since: Instant::now(),
            holds: 0,
            has_timeout: false,
            queue: Queue::default(),
            retained_topics: HashSet::new(),
        }
    }
}

impl HeldBackQueue {
    pub(crate) fn add_hold(&mut self) {
        self.holds += 1;
    }

    /// Adds a live message to those that wait for retained messages, subject to the queue limits.
    pub(crate) fn offer(&mut self, delivery: Delivery, limits: QueueLimits) -> OfferResult {
        let message_with_retain_flag = delivery.message.retain.then(|| delivery.message.clone());
        let result = self.queue.offer(delivery, limits);

        // Record the topic for `has_retained`, unless the queue has rejected the message.
        if let Some(message) = message_with_retain_flag
            && result != OfferResult::Full
        {
            self.retained_topics.insert(message.topic.clone());
        }
        result
    }

    /// Returns true if a delayed live message on this topic has the retain flag. The topic's stored retained message is
    /// then that message or an older one.
    pub(crate) fn has_retained(&self, topic: &str) -> bool {
        self.retained_topics.contains(topic)
            && self.queue.iter().any(|delivery| delivery.message.retain && delivery.message.topic == topic)
    }

    /// Returns true if a delayed live message has one of these topics.
    pub(crate) fn has_any_topic<'a>(&self, topics: impl Iterator<Item = &'a str>) -> bool {
        let topics: HashSet<&str> = topics.collect();
        self.queue.iter().any(|delivery| topics.contains(delivery.message.topic.as_str()))
    }

    /// Returns the size of the held-back messages, measured like the session's queue.
    pub(crate) fn usage(&self, includes_qos_0: bool) -> QueueUsage {
        self.queue.usage(includes_qos_0)
    }

    pub(crate) fn since(&self) -> Instant {
        self.since
    }

    /// Returns how long live messages have been delayed.
    pub(crate) fn elapsed(&self) -> Duration {
        self.since.elapsed()
    }

    /// Returns all delayed live messages, even if they should still wait for retained messages.
    pub(crate) fn into_deliveries(mut self) -> Vec<Delivery> {
        std::iter::from_fn(|| self.queue.pop()).collect()
    }

    /// Records that one operation no longer delays live messages. Returns true if it was the last.
    pub(crate) fn release_hold(&mut self) -> bool {
        self.holds = self.holds.saturating_sub(1);
        self.holds == 0
    }
}

/// Topics on which a live message with the retain flag was queued while a subscription waits for retained messages.
#[derive(Debug, Default)]
pub(crate) struct SupersededTopics {
    /// The number of holds that are not released yet. It includes those whose [`HeldBackQueue`] has timed out.
    pub(super) holds: usize,
    /// The number of the latest SUBSCRIBE.
    pub(super) latest_subscribe: u64,
    /// For each topic: the QoS of its latest message, and the value of `latest_subscribe` when that was queued.
    topics: HashMap<String, (QoS, u64)>,
    /// Maps the hash of each retained message that the client itself has published to `latest_subscribe` at that time.
    own_messages: HashMap<u64, u64>,
    /// True while a subscription's retained messages are being read from the store.
    is_reading: bool,
    /// True if a topic was not recorded because `topics` was full.
    overflowed: bool,
}

impl SupersededTopics {
    /// Records that a live message with the retain flag was queued, so that an older retained message on its topic is
    /// not sent after it.
    pub(crate) fn insert(&mut self, message: &Message) {
        // A QoS 1 or 2 message is stored before it is routed, so only a read that is already in progress can return an
        // older value. A QoS 0 message may be routed first, so a later read can return an older value too.
        let is_already_stored = message.qos > QoS::AtMostOnce;
        if is_already_stored && !self.is_reading {
            return;
        }

        if self.topics.len() < TRACKED_TOPICS_MAX {
            self.topics.insert(message.topic.clone(), (message.qos, self.latest_subscribe));
        } else {
            self.overflowed = true;
        }
    }

    /// Records a retained message that the client itself publishes. A No Local subscription must not receive it.
    pub(super) fn insert_own(&mut self, message: &Message) {
        if self.own_messages.len() < OWN_MESSAGES_MAX {
            self.own_messages.insert(self.hash(message), self.latest_subscribe);
        }
    }

    /// Returns true if the client itself published this message after the SUBSCRIBE with the given number.
    pub(super) fn is_own_since(&self, subscribe_number: u64, message: &Message) -> bool {
        !self.own_messages.is_empty()
            && self.own_messages.get(&self.hash(message)).is_some_and(|recorded_at| *recorded_at >= subscribe_number)
    }

    /// Hashes the topic and the payload. If the client's own message is stored late or rejected, the topic's previous
    /// retained message then has another hash, and is still sent.
    fn hash(&self, message: &Message) -> u64 {
        self.own_messages.hasher().hash_one((&message.topic, &message.payload[..]))
    }

    /// Called before retained messages are read from the store for the SUBSCRIBE with the given number.
    pub(crate) fn begin_read(&mut self, subscribe_number: u64) {
        // Forget the messages from before this SUBSCRIBE, because it must receive the retained messages again
        // (MQTT-3.8.4-4). SUBSCRIBEs are served in order, so no earlier one needs them. After an overflow, forget all.
        let has_overflowed = std::mem::take(&mut self.overflowed);
        self.topics.retain(|_, (_, recorded_at)| !has_overflowed && *recorded_at >= subscribe_number);
        self.is_reading = true;
    }

    /// Called after a subscription's last read. Keeps only the QoS 0 messages, which may not be stored yet.
    pub(crate) fn end_read(&mut self) {
        self.is_reading = false;
        self.topics.retain(|_, (qos, _)| *qos == QoS::AtMostOnce);
    }

    /// Returns whether a newer message on the topic was queued, or `None` if there were too many topics to track.
    pub(crate) fn contains(&self, topic: &str) -> Option<bool> {
        let is_tracked = self.topics.contains_key(topic);
        if is_tracked || !self.overflowed { Some(is_tracked) } else { None }
    }
}
