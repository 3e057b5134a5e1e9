//! Counts this node's messages for each topic metric. Without topic metrics, a message costs one read of a flag.

use metrics::{Unit, counter, describe_counter};
use parking_lot::RwLock;
use rollcall_contracts::{TopicCounts, filter_matches};
use rollcall_types::Message;
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

const TOPIC_MESSAGES: &str = "rollcall_topic_messages_total";
const TOPIC_BYTES: &str = "rollcall_topic_payload_bytes_total";
const TOPIC_UNDELIVERED: &str = "rollcall_topic_undelivered_total";

fn describe_topic_metrics() {
    describe_counter!(TOPIC_MESSAGES, Unit::Count, "messages that match the filter of a topic metric");
    describe_counter!(
        TOPIC_BYTES,
        Unit::Bytes,
        "payload bytes of the messages that match the filter of a topic metric"
    );

    describe_counter!(
        TOPIC_UNDELIVERED,
        Unit::Count,
        "messages of MQTT clients that match the filter of a topic metric, and were rejected or had no subscriber"
    );
}

#[derive(Default)]
struct Count(AtomicU64);

impl Count {
    fn increase(&self, by: usize) {
        self.0.fetch_add(by as u64, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
struct FilterCounters {
    name: String,
    filter: String,
    /// The start of all matching topics, which rules out most others quickly.
    prefix: String,
    received: Count,
    received_bytes: Count,
    sent: Count,
    sent_bytes: Count,
    undelivered: Count,
}

impl FilterCounters {
    fn new(name: &str, filter: &str) -> Self {
        FilterCounters {
            name: name.to_owned(),
            filter: filter.to_owned(),
            prefix: filter.split(['+', '#']).next().unwrap_or_default().trim_end_matches('/').to_owned(),
            ..FilterCounters::default()
        }
    }

    fn counts(&self) -> TopicCounts {
        TopicCounts {
            name: self.name.clone(),
            filter: self.filter.clone(),
            received: self.received.get(),
            received_bytes: self.received_bytes.get(),
            sent: self.sent.get(),
            sent_bytes: self.sent_bytes.get(),
            undelivered: self.undelivered.get(),
        }
    }
}

#[derive(Default)]
pub(crate) struct TopicCounters {
    is_active: AtomicBool,
    /// Sorted by name.
    filters: RwLock<Vec<FilterCounters>>,
}

impl TopicCounters {
    /// Sets the filters by name. An unchanged one keeps its counts.
    pub(crate) fn set_filters(&self, wanted: &BTreeMap<String, String>) {
        let mut filters = self.filters.write();
        filters.retain(|one| wanted.get(&one.name) == Some(&one.filter));
        for (name, filter) in wanted {
            if let Err(index) = filters.binary_search_by(|one| one.name.cmp(name)) {
                filters.insert(index, FilterCounters::new(name, filter));
            }
        }

        self.is_active.store(!filters.is_empty(), Ordering::Relaxed);
    }

    pub(crate) fn record_received(&self, message: &Message) {
        self.for_matching(&message.topic, |counters| {
            counters.received.increase(1);
            counters.received_bytes.increase(message.payload.len());
        });
    }

    pub(crate) fn record_sent(&self, message: &Message) {
        self.for_matching(&message.topic, |counters| {
            counters.sent.increase(1);
            counters.sent_bytes.increase(message.payload.len());
        });
    }

    pub(crate) fn record_undelivered(&self, topic: &str) {
        self.for_matching(topic, |counters| counters.undelivered.increase(1));
    }

    pub(crate) fn counts(&self) -> Vec<TopicCounts> {
        self.filters.read().iter().map(FilterCounters::counts).collect()
    }

    pub(crate) fn export(&self) {
        describe_topic_metrics();
        for TopicCounts { name, received, received_bytes, sent, sent_bytes, undelivered, .. } in self.counts() {
            counter!(TOPIC_MESSAGES, "name" => name.clone(), "direction" => "received").absolute(received);
            counter!(TOPIC_BYTES, "name" => name.clone(), "direction" => "received").absolute(received_bytes);
            counter!(TOPIC_MESSAGES, "name" => name.clone(), "direction" => "sent").absolute(sent);
            counter!(TOPIC_BYTES, "name" => name.clone(), "direction" => "sent").absolute(sent_bytes);
            counter!(TOPIC_UNDELIVERED, "name" => name).absolute(undelivered);
        }
    }

    fn for_matching(&self, topic: &str, count: impl Fn(&FilterCounters)) {
        if self.is_active.load(Ordering::Relaxed) {
            let filters = self.filters.read();
            filters
                .iter()
                .filter(|one| topic.starts_with(&one.prefix) && filter_matches(&one.filter, topic))
                .for_each(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{MessageProperties, QoS};

    #[test]
    fn each_matching_filter_counts_until_it_changes() {
        let counters = TopicCounters::default();
        let set = |filters: &[(&str, &str)]| {
            counters.set_filters(&filters.iter().map(|&(name, filter)| (name.to_owned(), filter.to_owned())).collect());
        };
        let received = || counters.counts().iter().map(|one| (one.received, one.received_bytes)).collect::<Vec<_>>();
        set(&[("all", "#"), ("level", "a/+"), ("tree", "a/#")]);

        for topic in ["a", "a/b", "ab", "$SYS/a"] {
            let topic = topic.to_owned();
            let properties = MessageProperties::default();
            counters.record_received(&Message {
                topic,
                payload: vec![0; 10],
                qos: QoS::AtMostOnce,
                retain: false,
                properties,
            });
        }
        assert_eq!(received(), [(3, 30), (1, 10), (2, 20)]);

        set(&[("level", "b/+"), ("tree", "a/#")]);
        assert_eq!(received(), [(0, 0), (2, 20)]);

        set(&[]);
        assert!(!counters.is_active.load(Ordering::Relaxed));
    }
}
