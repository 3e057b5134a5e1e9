//! Finds the records that a newer retained one of their topic has overtaken, and that must lose their retain flag.
//!
//! Blocking the topic instead could stop a sink permanently, because a refused record becomes a dead letter only while
//! others are accepted.

use super::{progress::Progress, retained_journal::TOPICS_MAX};
use rollcall_resources::integration::{CompiledSink, PrefixMappings, SinkRecord, SinkTarget};
use std::collections::{BTreeMap, HashMap, HashSet};
use xxhash_rust::xxh3::xxh3_64;

#[derive(Default)]
pub(super) struct RetainedOrder {
    is_enabled: bool,
    /// The MQTT connector applies them to a record's topic, so they can merge topics.
    prefixes: PrefixMappings,
    /// By topic, the newest retained record that was delivered while an older record waited.
    newest: HashMap<u64, u64>,
    /// Such deliveries that the journal may still need.
    unstored: BTreeMap<u64, u64>,
    /// The topics of the retained records in the retry spool since it was last empty.
    pub(super) deferred_topics: HashSet<u64>,
}

impl RetainedOrder {
    pub(super) fn new(settings: &CompiledSink) -> Self {
        let prefixes = match &settings.target {
            SinkTarget::Mqtt(mqtt) => mqtt.prefixes.clone(),
            _ => PrefixMappings::default(),
        };
        RetainedOrder { is_enabled: settings.orders_retained(), prefixes, ..RetainedOrder::default() }
    }

    /// Returns the hash of the remote topic if the record's order matters across keys.
    pub(super) fn topic(&self, record: &SinkRecord) -> Option<u64> {
        (self.is_enabled && record.record.message.retain)
            .then(|| xxh3_64(self.prefixes.apply(&record.topic).as_bytes()))
    }

    pub(super) fn is_overtaken(&self, record: &SinkRecord) -> bool {
        self.topic(record).and_then(|topic| self.newest.get(&topic)).is_some_and(|newest| *newest > record.sequence)
    }

    pub(super) fn delivered(&mut self, record: &SinkRecord, progress: &Progress) {
        let Some(topic) = self.topic(record) else { return };
        let is_in_order = !progress.has_deferred() && progress.first_pending() == progress.settled_end();
        if is_in_order && progress.delivered_earlier.is_empty() {
            self.newest.clear();
            return;
        }

        let unstored = self.unstored.entry(topic).or_default();
        *unstored = record.sequence.max(*unstored);
        self.overtake(topic, record.sequence);
    }

    /// Marks the topic's records before this one as overtaken.
    pub(super) fn overtake(&mut self, topic: u64, sequence: u64) {
        if self.newest.len() < TOPICS_MAX || self.newest.contains_key(&topic) {
            let newest = self.newest.entry(topic).or_default();
            *newest = sequence.max(*newest);
        }
    }

    pub(super) fn deferred(&mut self, record: &SinkRecord) {
        if self.deferred_topics.len() < TOPICS_MAX {
            self.deferred_topics.extend(self.topic(record));
        }
    }

    /// Returns the topics and sequence numbers that the journal must have before a removal is proposed.
    pub(super) fn take_overtakers(&mut self, head: u64, is_scanned: bool) -> Vec<(u64, u64)> {
        let knows_topics = is_scanned && self.deferred_topics.len() < TOPICS_MAX;
        let needed = self.unstored.iter().filter(|(topic, _)| !knows_topics || self.deferred_topics.contains(topic));
        let overtakers = needed.map(|(topic, sequence)| (*topic, *sequence)).collect();
        // An older record of these topics may still be deferred.
        self.unstored.retain(|_, sequence| *sequence >= head);
        overtakers
    }
}
