//! The replicated state of retained messages. [`RetainedState::apply`] applies commands to it.
//!
//! A snapshot is the serialized struct, without the fields that can be derived from the others.

use crate::{
    RetainedBatch, RetainedCommand, RetainedLimits, RetainedOperation, RetainedOutcome, RetainedRefusal,
    origin::{RetainedOrigin, without_origin},
    recent::StoredAt,
    topic_key::{key_of, topic_of},
    versions::TopicVersions,
};
use rollcall_types::{ClusterTime, Incarnation, Message, MessageProperties, NodeId, Owner, QoS};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of expired messages that one log entry removes. Expired messages are hidden immediately, so this
/// only limits how fast their memory is freed.
pub const EXPIRED_PER_ENTRY_MAX: usize = 256;

/// The bytes counted for each message in addition to its strings and payload.
const FIXED_BYTES: usize = 64;

const MS_PER_S: u64 = 1000;

/// The retained messages of one partition.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "StoredState")]
pub struct RetainedState {
    pub(crate) topics: BTreeMap<Box<str>, Box<StoredMessage>>,
    /// The last batch from each node, so that a retry gets the same outcomes and is not applied again.
    last_batches: BTreeMap<NodeId, LastBatch>,
    /// The total message size that counts towards the byte limit.
    #[serde(skip)]
    bytes: u64,
    /// The keys of the messages that have an expiry, sorted by expiry time.
    #[serde(skip)]
    expiring: BTreeSet<(ClusterTime, Box<str>)>,
    /// A snapshot stores them in a section of their own.
    #[serde(skip)]
    pub versions: TopicVersions,
}

/// The serialized fields of [`RetainedState`].
#[derive(Deserialize)]
struct StoredState {
    topics: BTreeMap<Box<str>, Box<StoredMessage>>,
    last_batches: BTreeMap<NodeId, LastBatch>,
}

/// A retained message without its topic, which is the map key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct StoredMessage {
    payload: Box<[u8]>,
    qos: QoS,
    pub(crate) properties: MessageProperties,
    pub(crate) expires_at: Option<ClusterTime>,
    #[serde(skip)]
    pub(crate) stored_at: StoredAt,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct LastBatch {
    incarnation: Incarnation,
    number: u64,
    outcomes: Vec<RetainedOutcome>,
}

impl RetainedState {
    /// Applies one log entry's command: removes a limited number of messages that have expired by `at`, then applies
    /// the batches in order. Skips a batch if `is_over` returns true for the incarnation that sent it.
    pub fn apply(
        &mut self,
        at: ClusterTime,
        command: RetainedCommand,
        is_over: impl Fn(Owner) -> bool,
    ) -> Vec<Vec<RetainedOutcome>> {
        self.expire(at);
        let RetainedCommand { limits, batches } = command;
        let apply = |batch: RetainedBatch| match is_over(batch.source) {
            true => vec![RetainedOutcome::Superseded; batch.operations.len()],
            false => self.apply_batch(at, limits, batch),
        };
        batches.into_iter().map(apply).collect()
    }

    /// Removes up to [`EXPIRED_PER_ENTRY_MAX`] messages that have expired by `at`.
    pub fn expire(&mut self, at: ClusterTime) {
        for _ in 0..EXPIRED_PER_ENTRY_MAX {
            match self.expiring.first() {
                Some((due, _)) if *due <= at => {}
                _ => return,
            }
            if let Some((_, key)) = self.expiring.pop_first()
                && let Some(kept) = self.topics.remove(&key)
            {
                self.bytes = self.bytes.saturating_sub(kept.counted_bytes(&key) as u64);
            }
        }
    }

    fn apply_batch(&mut self, at: ClusterTime, limits: RetainedLimits, batch: RetainedBatch) -> Vec<RetainedOutcome> {
        let RetainedBatch { source, number, operations } = batch;
        if let Some(last) = self.last_batches.get(&source.node) {
            let (this, present) = ((source.incarnation, number), (last.incarnation, last.number));
            if this == present {
                return last.outcomes.clone();
            }
            if this < present {
                return vec![RetainedOutcome::Superseded; operations.len()];
            }
        }
        let outcomes: Vec<_> = operations.into_iter().map(|operation| self.apply_one(at, limits, operation)).collect();
        let last = LastBatch { incarnation: source.incarnation, number, outcomes: outcomes.clone() };
        self.last_batches.insert(source.node, last);
        outcomes
    }

    fn apply_one(&mut self, at: ClusterTime, limits: RetainedLimits, operation: RetainedOperation) -> RetainedOutcome {
        match operation {
            RetainedOperation::Clear { topic } => {
                self.versions.record_change(&topic);
                self.clear(&topic)
            }
            RetainedOperation::Store(message) => {
                self.versions.record_change(&message.topic);
                self.store(at, limits, *message)
            }
            RetainedOperation::StoreDelayed(message, version) => {
                if !self.versions.admit(&message.topic, version) {
                    RetainedOutcome::Outdated
                } else if message.payload.is_empty() {
                    self.clear(&message.topic)
                } else {
                    self.store(at, limits, *message)
                }
            }
            RetainedOperation::NextGeneration => {
                let next = self.versions.generation().saturating_add(1);
                RetainedOutcome::Generation(self.versions.advance_to(next))
            }
            RetainedOperation::AdvanceGeneration(to) => RetainedOutcome::Generation(self.versions.advance_to(to)),
        }
    }

    fn clear(&mut self, topic: &str) -> RetainedOutcome {
        self.remove(&key_of(topic));
        RetainedOutcome::Cleared
    }

    fn store(&mut self, at: ClusterTime, limits: RetainedLimits, message: Message) -> RetainedOutcome {
        let key = key_of(&message.topic);
        let kept = StoredMessage::from_message(message, at);
        let (freed, is_new) = self.topics.get(&key).map_or((0, true), |old| (old.counted_bytes(&key) as u64, false));
        let bytes = self.bytes.saturating_sub(freed).saturating_add(kept.counted_bytes(&key) as u64);
        if is_new && limits.messages > 0 && self.topics.len() as u64 >= limits.messages {
            return RetainedOutcome::Refused(RetainedRefusal::Messages);
        }
        if limits.bytes > 0 && bytes > limits.bytes && bytes > self.bytes {
            return RetainedOutcome::Refused(RetainedRefusal::Bytes);
        }
        self.put(key, Box::new(kept));
        RetainedOutcome::Stored
    }

    /// Stores a message, replacing any existing message under this key.
    pub(crate) fn put(&mut self, key: Box<str>, kept: Box<StoredMessage>) {
        self.remove(&key);
        self.track_message(&key, &kept);
        self.topics.insert(key, kept);
    }

    fn remove(&mut self, key: &str) {
        if let Some(old) = self.topics.remove(key) {
            self.bytes = self.bytes.saturating_sub(old.counted_bytes(key) as u64);
            if let Some(due) = old.expires_at {
                self.expiring.remove(&(due, key.into()));
            }
        }
    }

    /// Adds a message that is about to be stored to the byte total and the expiry index.
    fn track_message(&mut self, key: &str, kept: &StoredMessage) {
        self.bytes = self.bytes.saturating_add(kept.counted_bytes(key) as u64);
        if let Some(due) = kept.expires_at {
            self.expiring.insert((due, key.into()));
        }
    }

    /// Returns true if the state has no messages and has never applied a batch. Such a state need not be stored.
    #[must_use]
    pub fn is_untouched(&self) -> bool {
        self.topics.is_empty() && self.last_batches.is_empty()
    }

    /// Returns the earliest expiry time of any retained message. Applying any log entry after that time removes expired
    /// messages and frees their memory.
    #[must_use]
    pub fn next_expiry(&self) -> Option<ClusterTime> {
        self.expiring.first().map(|(due, _)| *due)
    }

    /// Returns the number of topics with a retained message, including expired messages that are not removed yet.
    #[must_use]
    pub fn len(&self) -> usize {
        self.topics.len()
    }

    /// Returns true if no topic has a retained message.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// Returns the total message size that counts towards the byte limit.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl From<StoredState> for RetainedState {
    fn from(stored: StoredState) -> Self {
        let mut state = RetainedState { last_batches: stored.last_batches, ..RetainedState::default() };
        for (key, kept) in &stored.topics {
            state.track_message(key, kept);
        }
        state.topics = stored.topics;
        state
    }
}

impl StoredMessage {
    fn from_message(message: Message, at: ClusterTime) -> StoredMessage {
        let expires_at = message.properties.expiry_s.map(|s| ClusterTime(at.0.saturating_add(u64::from(s) * MS_PER_S)));
        StoredMessage {
            payload: message.payload.into_boxed_slice(),
            qos: message.qos,
            properties: message.properties,
            expires_at,
            stored_at: StoredAt(at),
        }
    }

    pub(crate) fn is_expired(&self, now: ClusterTime) -> bool {
        self.expires_at.is_some_and(|due| due <= now)
    }

    /// Returns the message with its remaining expiry interval at `now`, rounded up, or `None` if it has expired.
    pub(crate) fn to_message(&self, key: &str, now: ClusterTime) -> Option<Message> {
        let mut properties = self.properties.clone();
        RetainedOrigin::remove(&mut properties);
        if let Some(due) = self.expires_at {
            let left_ms = due.0.checked_sub(now.0).filter(|left| *left > 0)?;
            properties.expiry_s = Some(u32::try_from(left_ms.div_ceil(MS_PER_S)).unwrap_or(u32::MAX));
        }
        let payload = self.payload.to_vec();
        Some(Message { topic: topic_of(key), payload, qos: self.qos, retain: true, properties })
    }

    /// Returns the size that this message counts towards the byte limit.
    pub(crate) fn counted_bytes(&self, key: &str) -> usize {
        let MessageProperties { content_type, response_topic, correlation_data, user, .. } = &self.properties;
        let texts: usize = [content_type, response_topic].into_iter().flatten().map(String::len).sum();
        let data = correlation_data.as_ref().map_or(0, Vec::len);
        let user: usize = without_origin(user).iter().map(|(name, value)| name.len() + value.len()).sum();
        FIXED_BYTES + key.len() + self.payload.len() + texts + data + user
    }
}
