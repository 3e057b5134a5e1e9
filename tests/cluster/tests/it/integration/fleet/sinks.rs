//! The four sinks of the fleet scenario, and what their targets have received.

use crate::inboxes::devices::next_packet;
use crate::integration::status::{STATUS_SQL, Statuses};
use crate::integration::systems::{Mosquitto, ProxiedKafka, Target as _};
use crate::integration::{http_target, put, put_everywhere};
use rollcall_test_cluster::Cluster;
use rollcall_test_cluster::http_target::HttpTarget;
use rollcall_test_cluster::mqtt::{Publish, Version};
use serde_json::json;
use std::collections::BTreeMap;

pub(super) const HEALTHY: [&str; 2] = ["kafka", "http"];
pub(super) const ALL: [&str; 4] = ["kafka", "http", "slow", "down"];

/// The Kafka sinks name their topics after the QoS, so that the events can be read without the messages.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Messages = 1,
    Events = 2,
}

#[derive(Default)]
pub(super) struct Received {
    pub(super) statuses: Statuses,
    /// The number of distinct messages of each publisher.
    pub(super) messages: BTreeMap<String, u64>,
}

impl Received {
    fn add(&mut self, client_id: &str, value: &[u8]) {
        if value.starts_with(b"{") {
            self.statuses.insert(client_id.to_owned(), serde_json::from_slice(value).unwrap());
            return;
        }

        let number = u64::from_be_bytes(value[..8].try_into().unwrap());
        let count = self.messages.entry(client_id.to_owned()).or_default();
        assert!(number <= *count, "message {number} of {client_id} arrived before message {count}");
        *count += u64::from(number == *count);
    }
}

pub(super) struct Sinks {
    /// The sink `slow` uses its proxy, and `kafka` does not.
    pub(super) kafka: ProxiedKafka,
    pub(super) http: HttpTarget,
    /// The target of the sink `down`.
    pub(super) mosquitto: Mosquitto,
    received: BTreeMap<&'static str, Received>,
}

impl Sinks {
    pub(super) fn start(test: &str) -> Option<Self> {
        let mosquitto = Mosquitto::start(test)?;
        let kafka = ProxiedKafka::start(test)?;
        for topic in ["kafka-1", "kafka-2", "slow-1", "slow-2"] {
            kafka.server.create_topic(topic, 3, &[]);
        }

        let mut collector = mosquitto.connect("collector");
        collector.subscribe_at("fleet/#", 1).unwrap();
        collector.disconnect().unwrap();
        Some(Sinks { kafka, http: http_target(), mosquitto, received: BTreeMap::new() })
    }

    /// Sends the fleet's messages and all connects and disconnects to each sink.
    pub(super) fn configure(&self, cluster: &Cluster) {
        let settings = [
            json!({"type": "kafka", "bootstrap_servers": [self.kafka.server.address()], "topic": "kafka-${qos}"}),
            json!({"type": "http", "url": self.http.url()}),
            json!({"type": "kafka", "bootstrap_servers": [self.kafka.link().address], "topic": "slow-${qos}"}),
            json!({"type": "mqtt", "url": self.mosquitto.sink()["url"], "topic": "fleet/${clientid}"}),
        ];
        for (name, sink) in ALL.iter().zip(&settings) {
            put(cluster, &format!("sinks/{name}"), sink);
        }

        put(cluster, "rules/status", &json!({"sql": STATUS_SQL, "sinks": ALL}));
        put_everywhere(cluster, "rules/data", &json!({"sql": r#"SELECT * FROM "bench-fleet/+/data/+""#, "sinks": ALL}));
    }

    /// Returns what a target has received. Only the records of this kind are sure to be current.
    pub(super) fn read(&mut self, name: &'static str, kind: Kind) -> &Received {
        let received = self.received.entry(name).or_default();
        match name {
            "http" => {
                for request in self.http.take_accepted() {
                    received.add(&request.headers["ce-partitionkey"], &request.body);
                }
            }
            "down" => read_queue(&self.mosquitto, received),
            _ => self.kafka.server.for_each(&format!("{name}-{}", kind as u8), |record| {
                received.add(str::from_utf8(&record.key.unwrap()).unwrap(), &record.value.unwrap());
            }),
        }

        received
    }
}

/// Reads up to a marker. An unacknowledged marker of an earlier read may come first.
fn read_queue(mosquitto: &Mosquitto, received: &mut Received) {
    let marker = format!("{:?}", std::time::Instant::now());
    mosquitto.connect("marker").publish_acknowledged("fleet", marker.as_bytes(), false).unwrap();

    let mut collector = mosquitto.connect("collector");
    loop {
        let packet = next_packet(&mut collector);
        collector.answer(&packet).unwrap();

        let message = Publish::read(Version::V5, packet.first, &packet.body).unwrap();
        match str::from_utf8(&message.topic).unwrap().strip_prefix("fleet/") {
            Some(client_id) => received.add(client_id, &message.payload),
            None if message.payload == marker.as_bytes() => return,
            None => {}
        }
    }
}
