//! Finds the wills and events that have reached a republish sink after a later retained message of their client.

use crate::{Integration, feed_records::is_from_feed};
use rollcall_contracts::{PresenceStore as _, RetainedStore as _, TopicSelection};
use rollcall_resources::integration::SinkRecord;
use rollcall_types::MessageId;
use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    mem,
};

/// Between this many and twice as many pairs of client and topic are remembered.
const GENERATION_SIZE: usize = 100_000;

/// When each client published the message that the sink has last retained for it on a topic.
#[derive(Default)]
pub(crate) struct PublishTimes {
    /// Earlier messages were published by another task, so only the retained store knows them.
    started_at_ms: u64,
    hasher: RandomState,
    newer: HashMap<u64, u64>,
    older: HashMap<u64, u64>,
}

impl PublishTimes {
    pub(crate) fn new(started_at_ms: u64) -> Self {
        PublishTimes { started_at_ms, ..PublishTimes::default() }
    }

    /// Returns true for a will or event that would replace newer retained state. Remembers all other retained records.
    pub(crate) async fn is_superseded(&mut self, node: &Integration, one: &SinkRecord) -> bool {
        let record = &one.record;
        let key = (record.client_id.as_str(), one.topic.as_str());
        if !is_from_feed(node, record) {
            self.record(key, record.id);
            return false;
        }

        if !self.has_overtaken(key, record.id) && !self.was_overtaken_before_start(node, one).await {
            return false;
        }

        // The times are from two clocks, so they alone must not suppress the last will of an offline client.
        let status = node.replication.presence().status(record.client_id.clone()).await;
        status.ok().is_none_or(|status| status.online)
    }

    /// The store has only the time of the republish, whose original may be older. That is harmless for a will or a
    /// disconnect, which is outdated once its client is online, but must not suppress a connect.
    async fn was_overtaken_before_start(&self, node: &Integration, one: &SinkRecord) -> bool {
        let unknown = one.record.id.time().unix_ms()..self.started_at_ms;
        if !one.may_report_disconnect || unknown.is_empty() {
            return false;
        }

        let listing =
            node.replication.retained().list(TopicSelection { filter: &one.topic, prefix: "" }, None, 1).await;
        let origin = listing.ok().and_then(|mut listing| listing.messages.pop()?.origin);
        origin.is_some_and(|origin| unknown.contains(&origin.at_ms))
    }

    fn record(&mut self, client_and_topic: (&str, &str), message: MessageId) {
        if self.newer.len() >= GENERATION_SIZE {
            self.older = mem::take(&mut self.newer);
        }
        self.newer.insert(self.hasher.hash_one(client_and_topic), message.time().unix_ms());
    }

    fn has_overtaken(&self, client_and_topic: (&str, &str), will: MessageId) -> bool {
        let key = self.hasher.hash_one(client_and_topic);
        self.newer.get(&key).or_else(|| self.older.get(&key)).is_some_and(|at_ms| *at_ms >= will.time().unix_ms())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_message_of_the_same_client_and_topic_overtakes_a_will() {
        let mut times = PublishTimes::default();
        let at = |unix_ms| MessageId::new(unix_ms, 0, 0);
        times.record(("car", "state"), at(20));
        let wills = [("car", "state", 10), ("car", "state", 30), ("bus", "state", 10), ("car", "other", 10)];
        let overtaken = wills.map(|(client, topic, unix_ms)| times.has_overtaken((client, topic), at(unix_ms)));
        assert_eq!(overtaken, [true, false, false, false]);
    }
}
