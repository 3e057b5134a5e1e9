//! Decides which subscriptions of a node are folded, that is, announced through a pattern route instead of their own.

use rollcall_types::IdPattern;
use std::collections::{BTreeMap, btree_map::Entry};
use xxhash_rust::xxh3::xxh3_64;

/// A pattern makes publishers look up client ids, so this many subscriptions get their own routes first.
pub const FOLD_THRESHOLD: u32 = 16;
/// The maximum number of patterns that one node announces.
pub const PATTERNS_MAX: usize = 64;

/// Why a subscription has a route of its own, which every node stores.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum BroadcastReason {
    /// Pattern routes were not active when the client connected or subscribed.
    Disabled,
    /// No level of the filter is the end of the client id.
    NoClientId,
    Shared,
    /// The filter starts with `$`.
    SystemTopic,
    /// The subscription is in an inbox and has a condition, which the publisher's node evaluates.
    Condition,
    /// The session stays in a node's memory while it is offline, where a lookup does not find it.
    InMemorySession,
    /// The session's inbox also queues QoS 0 messages.
    QueueQos0,
    /// The node had fewer than [`FOLD_THRESHOLD`] subscriptions with this pattern.
    BelowThreshold,
    /// The node already announced [`PATTERNS_MAX`] other patterns.
    PatternLimit,
}

impl BroadcastReason {
    pub const ALL: [Self; 9] = [
        Self::Disabled,
        Self::NoClientId,
        Self::Shared,
        Self::SystemTopic,
        Self::Condition,
        Self::InMemorySession,
        Self::QueueQos0,
        Self::BelowThreshold,
        Self::PatternLimit,
    ];

    /// Returns the name used in metrics and in the management API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Disabled => "disabled",
            Self::NoClientId => "no_client_id",
            Self::Shared => "shared",
            Self::SystemTopic => "system_topic",
            Self::Condition => "condition",
            Self::InMemorySession => "in_memory_session",
            Self::QueueQos0 => "queue_qos0",
            Self::BelowThreshold => "below_threshold",
            Self::PatternLimit => "pattern_limit",
        }
    }
}

/// Counts a node's subscriptions by pattern.
#[derive(Clone, Debug, Default)]
pub struct PatternCounts {
    folded: BTreeMap<IdPattern, u32>,
    /// The subscriptions that were below the threshold. Every client may have a pattern of its own, so only a hash is
    /// kept. A collision merely folds a pattern early.
    below_threshold: BTreeMap<u64, u32>,
}

impl PatternCounts {
    /// Counts a new subscription. Returns `None` if it is folded.
    pub fn add(&mut self, pattern: &IdPattern) -> Option<BroadcastReason> {
        if let Some(count) = self.folded.get_mut(pattern) {
            *count += 1;
            return None;
        }

        let count = self.below_threshold.entry(hash_of(pattern)).or_default();
        if *count < FOLD_THRESHOLD {
            *count += 1;
            return Some(BroadcastReason::BelowThreshold);
        }

        if self.folded.len() >= PATTERNS_MAX {
            return Some(BroadcastReason::PatternLimit);
        }

        self.folded.insert(pattern.clone(), 1);
        None
    }

    /// Removes a subscription for which [`Self::add`] returned `reason`.
    pub fn remove(&mut self, pattern: IdPattern, reason: Option<BroadcastReason>) {
        match reason {
            None => decrement(self.folded.entry(pattern)),
            Some(BroadcastReason::BelowThreshold) => decrement(self.below_threshold.entry(hash_of(&pattern))),
            Some(_) => {}
        }
    }
}

fn hash_of(pattern: &IdPattern) -> u64 {
    xxh3_64(pattern.route_key().as_bytes())
}

fn decrement<K: Ord>(entry: Entry<'_, K, u32>) {
    let Entry::Occupied(mut count) = entry else { return };
    *count.get_mut() -= 1;
    if *count.get() == 0 {
        count.remove();
    }
}
