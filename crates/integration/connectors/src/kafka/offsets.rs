//! Decides where a source starts in each partition, and commits its positions.
//!
//! The client's own reset policy is off, because it would also apply, unnoticed, after retention has deleted records.

use super::{
    connection::{Connection, REQUEST_TIMEOUT, code},
    monitor::Snapshot,
};
use krafka::{
    ConsumerRecord,
    admin::ListConsumerGroupOffsetsOptions,
    consumer::{Consumer, OffsetAndMetadata, TopicPartition},
    error::ErrorCode,
    producer::murmur2,
};
use rollcall_resources::integration::KafkaStartFrom;
use std::collections::{HashMap, HashSet};

/// The timestamp that stands for the start of a partition in an offset query.
const EARLIEST: i64 = -2;

/// What a consumer group has committed.
#[derive(Default)]
pub(super) struct GroupHistory {
    topics: HashSet<String>,
    markers: HashSet<String>,
}

impl GroupHistory {
    pub(super) async fn read(connection: &Connection, group: &str) -> krafka::Result<Self> {
        let options = ListConsumerGroupOffsetsOptions::default().timeout(REQUEST_TIMEOUT);
        let mut history = GroupHistory::default();
        for (key, committed) in connection.kafka.admin().list_consumer_group_offsets(group, options).await? {
            let committed = committed?;
            history.topics.extend(committed.offset.map(|_| key.topic));
            history.markers.extend(committed.metadata);
        }

        Ok(history)
    }

    /// Returns true if the source has never read a topic. Offsets also disappear with their topic, and when they expire.
    fn is_new(&self, topic: &str, marker: &str, has_started: bool) -> bool {
        if self.topics.is_empty() {
            return !has_started;
        }
        !self.topics.contains(topic) && !self.markers.contains(marker)
    }
}

pub(super) struct Offsets {
    /// Identifies the source's list of topics in each commit, to tell an added topic from one that was created again.
    marker: String,
    /// The offsets at which `latest` starts, until they are committed.
    starts: HashMap<TopicPartition, i64>,
    committed: HashMap<TopicPartition, i64>,
    /// The leader epoch of each partition's last record. With it, a successor detects a truncated log.
    epochs: HashMap<TopicPartition, i32>,
    /// The number of offsets that Kafka has deleted unread, since the last report.
    pub(super) lost: u64,
}

impl Offsets {
    pub(super) fn new(
        start_from: KafkaStartFrom,
        has_started: bool,
        history: &GroupHistory,
        snapshot: &Snapshot,
    ) -> Self {
        let mut topics: Vec<_> = snapshot.layout.topics.keys().chain(&snapshot.missing).map(String::as_str).collect();
        topics.sort_unstable();
        let marker = format!("rollcall-topics-{:08x}", murmur2(topics.join(",").as_bytes()));
        let mut starts = snapshot.ends.clone();
        starts
            .retain(|key, _| start_from == KafkaStartFrom::Latest && history.is_new(&key.topic, &marker, has_started));
        Offsets { marker, starts, committed: HashMap::new(), epochs: HashMap::new(), lost: 0 }
    }

    pub(super) fn note_received(&mut self, records: &[ConsumerRecord]) {
        let runs = records.chunk_by(|a, b| a.partition == b.partition && a.topic == b.topic);
        for last in runs.filter_map(<[ConsumerRecord]>::last) {
            let key = TopicPartition::new(&*last.topic, last.partition);
            self.epochs.extend(last.leader_epoch.map(|epoch| (key, epoch)));
        }
    }

    /// Positions the partitions that have no offset, or one that Kafka no longer has. The new positions are committed at
    /// once, so that a successor neither skips records nor counts a loss again.
    pub(super) async fn reset(
        &mut self,
        consumer: &Consumer,
        snapshot: &Snapshot,
        partitions: &[(String, i32)],
    ) -> krafka::Result<()> {
        let mut positions = std::mem::take(&mut self.starts);
        let mut from_start = Vec::new();
        for (topic, partition) in partitions {
            let key = TopicPartition::new(topic.as_str(), *partition);
            if let Some(start) = positions.get(&key) {
                consumer.seek(topic, *partition, *start).await?;
            } else if snapshot.ends.contains_key(&key) {
                from_start.push((topic.as_str(), *partition));
            } else {
                // Every poll fails until each partition has a position. This one is paused, and is never committed.
                consumer.seek(topic, *partition, 0).await?;
            }
        }

        let mut lost = 0;
        for ((topic, partition), start) in consumer.offsets_for_times(&from_start, EARLIEST).await {
            let start = start?;
            let previous = consumer.fetch_position(&topic, partition).await.unwrap_or(start);
            lost += u64::try_from(start.saturating_sub(previous)).unwrap_or(0);
            consumer.seek(&topic, partition, start).await?;
            positions.insert(TopicPartition::new(topic, partition), start);
        }

        self.epochs.retain(|key, _| !positions.contains_key(key));
        self.commit(consumer, positions).await?;
        self.lost += lost;
        Ok(())
    }

    /// Commits the positions that have changed.
    pub(super) async fn commit(
        &mut self,
        consumer: &Consumer,
        mut positions: HashMap<TopicPartition, i64>,
    ) -> krafka::Result<()> {
        positions.retain(|key, position| self.committed.get(key) != Some(&*position));
        let mut offsets = Vec::with_capacity(positions.len());
        for (key, position) in &positions {
            let mut offset = OffsetAndMetadata::with_metadata(*position, self.marker.as_str());
            offset.leader_epoch = self.epochs.get(key).copied();
            offsets.push((key.clone(), offset));
        }

        match consumer.commit_offsets(offsets).await {
            Ok(()) => self.committed.extend(positions),
            // Kafka has committed the other topics, and the monitor reports this one.
            Err(error)
                if matches!(code(&error), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId)) => {}
            Err(error) => return Err(error),
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_new_only_at_the_first_start_or_when_it_is_added() {
        let empty = GroupHistory::default();
        assert!(empty.is_new("a", "a,b", false));
        assert!(!empty.is_new("a", "a,b", true), "the offsets have expired");
        let history = GroupHistory { topics: ["a".to_owned()].into(), markers: ["a,b".to_owned()].into() };
        assert!(!history.is_new("b", "a,b", true), "the topic was created again");
        assert!(!history.is_new("a", "a,b,c", true));
        assert!(history.is_new("c", "a,b,c", true));
    }
}
