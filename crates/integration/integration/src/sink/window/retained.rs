//! Clears the retain flag of a record that a newer retained one of its topic has overtaken.
//!
//! Blocking the topic instead could stop a sink permanently, because a refused record becomes a dead letter only while
//! others are accepted.

use super::{Removal, Window};
use crate::sink::retained_journal::TOPICS_MAX;
use rollcall_resources::integration::SinkRecord;
use rollcall_types::EncodedRecord;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

impl Window {
    /// Returns the hash of the remote topic if the record's order matters across keys.
    pub(in crate::sink) fn retained_topic(&self, record: &SinkRecord) -> Option<u64> {
        (self.orders_retained && record.record.message.retain)
            .then(|| xxh3_64(self.prefixes.apply(&record.topic).as_bytes()))
    }

    /// Takes a delivered record.
    pub(super) fn note_retained(&mut self, record: &SinkRecord) {
        let Some(topic) = self.retained_topic(record) else { return };
        let newest = self.newest_delivered.unwrap_or_default().max(record.sequence);
        if self.deferred.is_empty() && self.pending.range(..newest).next().is_none() {
            self.newest_retained.clear();
            return;
        }
        let unstored = self.unstored_retained.entry(topic).or_default();
        *unstored = record.sequence.max(*unstored);
        if let Some(sequence) = self.newest_retained.get_mut(&topic) {
            *sequence = record.sequence.max(*sequence);
        } else if self.newest_retained.len() < TOPICS_MAX {
            self.newest_retained.insert(topic, record.sequence);
        }
    }

    /// Takes the [`Self::retained_topic`] of a record in the retry spool.
    pub(in crate::sink) fn note_deferred_topic(&mut self, topic: Option<u64>) {
        if self.deferred_topics.len() < TOPICS_MAX {
            self.deferred_topics.extend(topic);
        }
    }

    pub(in crate::sink) fn clear_deferred_topics(&mut self) {
        self.deferred_topics.clear();
    }

    /// Returns the topics and sequence numbers that the journal must have before the removal is proposed.
    pub(in crate::sink) fn take_overtakers(&mut self, removal: &Removal, is_scanned: bool) -> Vec<(u64, u64)> {
        let mut overtakers = Vec::new();
        if !self.orders_retained {
            return overtakers;
        }
        for (sequence, _) in &removal.deferred {
            let topic = self.pending.get(sequence).and_then(|one| self.retained_topic(&one.record));
            self.note_deferred_topic(topic);
        }
        let knows_topics = is_scanned && self.deferred_topics.len() < TOPICS_MAX;
        for (topic, sequence) in std::mem::take(&mut self.unstored_retained) {
            if !knows_topics || self.deferred_topics.contains(&topic) {
                overtakers.push((topic, sequence));
            }
            if sequence >= self.head.sequence {
                // An older record of the topic may still be deferred.
                self.unstored_retained.insert(topic, sequence);
            }
        }
        overtakers
    }

    /// Returns the positions and stored forms of a batch's retained records before the sequence number `end`.
    pub(in crate::sink) fn retained_before(&self, batch: &[SinkRecord], end: u64) -> (Vec<usize>, Vec<EncodedRecord>) {
        let older = batch.iter().enumerate().filter(|&(_, one)| one.sequence < end && one.record.message.retain);
        older.filter_map(|(index, one)| Some((index, self.pending.get(&one.sequence)?.stored.clone()))).unzip()
    }

    pub(super) fn outgoing(&self, record: &SinkRecord) -> SinkRecord {
        let newest = self.retained_topic(record).and_then(|topic| self.newest_retained.get(&topic));
        let mut outgoing = record.clone();
        if newest.is_some_and(|newest| *newest > record.sequence) {
            Arc::make_mut(&mut outgoing.record.message).retain = false;
        }
        outgoing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sink::window::BatchLimit;
    use rollcall_resources::integration::RecordOutcome::{Delivered, Refused};
    use rollcall_types::{ClientId, Message, MessageId, MessageProperties, QoS, Record};
    use tokio::time::Instant;

    fn retained(sequence: u64, topic: &str, key: &str) -> SinkRecord {
        let (qos, properties) = (QoS::AtLeastOnce, MessageProperties::default());
        let message = Arc::new(Message { topic: topic.into(), payload: vec![1], qos, retain: true, properties });
        let (id, client_id) = (MessageId::new(1, 1, 1), ClientId::new(key).unwrap());
        let record = Record { id, client_id, username: "".into(), address: "".into(), message };
        SinkRecord {
            stream: "".into(),
            sequence,
            via: "".into(),
            topic: topic.into(),
            key: key.into(),
            record,
            request: None,
            may_report_disconnect: true,
            received_at: std::time::Instant::now(),
        }
    }

    #[test]
    fn a_refused_record_delays_no_other_key_and_replaces_no_newer_retained_one() {
        for (other_topic, stays_retained) in [("a", false), ("b", true), ("site/a", false)] {
            let mut window = Window::new(true);
            window.prefixes = serde_json::from_str(r#"[{"filter": "site/#", "remove": "site/", "add": ""}]"#).unwrap();
            let limit = BatchLimit { records: 1, bytes: usize::MAX, may_reorder: false, is_probe: false };
            for (record, outcome) in
                [(retained(0, "a", "first"), Refused("closed".into())), (retained(1, other_topic, "second"), Delivered)]
            {
                window.push(EncodedRecord(vec![0]), Ok(record), 0);
                let batch = window.take_batch(false, limit);
                assert!(batch[0].record.message.retain);
                window.settle(&batch, vec![outcome], Instant::now(), 0);
            }
            assert_eq!(window.take_batch(true, limit)[0].record.message.retain, stays_retained);
        }
    }

    #[test]
    fn only_inherited_records_need_the_retained_store() {
        let (mut window, batch) = (Window::new(true), [retained(0, "a", "first"), retained(1, "a", "second")]);
        for record in &batch {
            window.push(EncodedRecord(vec![0]), Ok(record.clone()), 0);
        }
        assert_eq!(window.retained_before(&batch, 1).0, [0]);
    }
}
