//! The Kafka source: a member of a consumer group that commits only what was acknowledged.

use super::{
    connection::{Connection, Options, REQUEST_TIMEOUT},
    monitor::{Monitor, Snapshot},
    offsets::{GroupHistory, Offsets},
    runtime::ClientRuntime,
};
use crate::Context;
use async_trait::async_trait;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use krafka::{
    ConsumerRecord, KrafkaError,
    consumer::{AutoOffsetReset, Consumer, IsolationLevel, TopicPartition},
};
use rollcall_resources::integration::{
    ConnectorError, KafkaSourceSettings, Source, SourceOptions, SourceRecord, SourceReport,
};
use rollcall_types::MessageProperties;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};
use tokio::time::timeout;

/// A successor gets the partitions this long after the last heartbeat. Brokers require at least 6 s by default.
const SESSION_TIMEOUT: Duration = Duration::from_secs(8);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// The consumer leaves its group if publishing a batch takes longer.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(30 * 60);
const POLL_TIME: Duration = Duration::from_millis(500);
const BATCH_RECORDS_MAX: i32 = 500;
/// The client discards the records of a response beyond this number, and fetches them again.
const BUFFERED_RECORDS_MAX: i32 = 200_000;
/// These apply only while the brokers respond to the monitor.
const FETCH_TIMEOUT_MIN: Duration = Duration::from_secs(30);
const FETCH_TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// How long polls may be empty while there are unread records, or no assigned partitions.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
const UNDECODABLE_RETRY_DELAY: Duration = Duration::from_secs(60);

pub(super) struct KafkaSource {
    settings: KafkaSourceSettings,
    context: Context,
    group: String,
    options: SourceOptions,
    report: SourceReport,
    client: Option<(ClientRuntime, Client)>,
}

impl KafkaSource {
    pub(super) fn new(settings: KafkaSourceSettings, context: Context) -> Self {
        let group =
            settings.group_id.clone().unwrap_or_else(|| format!("rollcall-{}-{}", context.cluster_id, context.name));
        let options = SourceOptions::default();
        let report = SourceReport::default();
        KafkaSource { settings, context, group, options, report, client: None }
    }

    /// Reads the state of the topics and the group, without joining it.
    async fn inspect(&self) -> Result<(Connection, Snapshot, GroupHistory), ConnectorError> {
        let connection = Connection::open(self.settings.connection(), &self.context, Options::LOOKUPS).await?;
        let snapshot = Snapshot::take(&connection, &self.settings.topics).await?;
        let action = format!("read the offsets of the Kafka group {}", self.group);
        let history = connection.run(&action, GroupHistory::read(&connection, &self.group)).await?;
        Ok((connection, snapshot, history))
    }

    async fn connect(&self) -> Result<Client, ConnectorError> {
        let (lookups, snapshot, history) = self.inspect().await?;
        let fetch_bytes = i32::try_from(self.options.fetch_bytes_max).unwrap_or(i32::MAX);
        let fetch_timeout = fetch_timeout(self.options.fetch_bytes_max);

        // The client would hide its own timeout, so that one is longer.
        let options = Options { creates_topics: false, request_timeout: fetch_timeout + REQUEST_TIMEOUT };
        let connection = Connection::open(self.settings.connection(), &self.context, options).await?;
        let action = format!("consume from Kafka in the group {}", self.group);
        let builder = connection
            .kafka
            .consumer(self.group.clone())
            .enable_auto_commit(false)
            .metrics_push(false)
            .isolation_level(IsolationLevel::ReadCommitted)
            .auto_offset_reset(AutoOffsetReset::None)
            .session_timeout(SESSION_TIMEOUT)
            .heartbeat_interval(HEARTBEAT_INTERVAL)
            .max_poll_interval(POLL_INTERVAL_MAX)
            .max_poll_records(BATCH_RECORDS_MAX)
            .max_buffered_records(BUFFERED_RECORDS_MAX)
            .max_partition_fetch_bytes(fetch_bytes)
            .fetch_max_bytes(fetch_bytes);

        let consumer = connection.run(&action, builder.build()).await?;
        let topics: Vec<_> = snapshot.layout.topics.keys().cloned().collect();
        connection.run(&action, consumer.subscribe(topics)).await?;

        Ok(Client {
            connection,
            consumer,
            action,
            fetch_timeout,
            offsets: Offsets::new(self.settings.start_from, self.options.has_started, &history, &snapshot),
            monitor: Monitor::start(lookups, self.settings.topics.clone(), snapshot),
            undecodable: HashMap::new(),
            is_acknowledged: true,
            is_unassigned: false,
        })
    }
}

/// The caller lowers the fetch size after a timeout. Kafka still returns whole record batches, so the time grows as well.
fn fetch_timeout(fetch_bytes: usize) -> Duration {
    let factor = u32::try_from(SourceOptions::default().fetch_bytes_max / fetch_bytes.max(1)).unwrap_or(u32::MAX);
    FETCH_TIMEOUT_MIN.saturating_mul(factor).clamp(FETCH_TIMEOUT_MIN, FETCH_TIMEOUT_MAX)
}

#[async_trait]
impl Source for KafkaSource {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        let runtime = ClientRuntime::new()?;
        let (_, snapshot, _) = runtime.run(self.inspect()).await?;
        snapshot.problem.map_or(Ok(()), |problem| Err(ConnectorError::new(problem)))
    }

    fn configure(&mut self, options: SourceOptions) {
        self.options = options;
    }

    async fn receive(&mut self) -> Result<Vec<SourceRecord>, ConnectorError> {
        let (runtime, mut client) = match self.client.take() {
            Some(client) => client,
            None => {
                let runtime = ClientRuntime::new()?;
                let client = runtime.run(Box::pin(self.connect())).await?;
                (runtime, client)
            }
        };

        let result = runtime.run(Box::pin(client.receive())).await;
        self.report.lost += std::mem::take(&mut client.offsets.lost);
        self.report.problem = client.problem();

        let Some(records) = result? else {
            // Leaving the group spares the next consumer the session timeout.
            drop(timeout(LEAVE_TIMEOUT, runtime.run(client.consumer.close())).await);
            return Ok(Vec::new());
        };

        self.options.has_started = true;
        self.client = Some((runtime, client));
        Ok(records.into_iter().map(decode).collect())
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectorError> {
        let Some((runtime, client)) = &mut self.client else { return Ok(()) };
        client.is_acknowledged = true;
        runtime.run(client.commit()).await
    }

    fn take_report(&mut self) -> SourceReport {
        SourceReport { problem: self.report.problem.clone(), lost: std::mem::take(&mut self.report.lost) }
    }
}

/// A consumer for one layout of topics and leaders.
struct Client {
    connection: Connection,
    consumer: Consumer,
    /// The action for error messages.
    action: String,
    fetch_timeout: Duration,
    offsets: Offsets,
    monitor: Monitor,
    /// The partitions whose next record batch cannot be decoded, with its offset and the time of the next attempt.
    undecodable: HashMap<TopicPartition, (i64, Instant)>,
    is_acknowledged: bool,
    is_unassigned: bool,
}

impl Client {
    /// Returns `None` if the layout has changed.
    async fn receive(&mut self) -> Result<Option<Vec<ConsumerRecord>>, ConnectorError> {
        let began = Instant::now();
        self.is_unassigned = false;
        loop {
            self.pause_unreadable().await;

            let polled = tokio::select! {
                biased;
                changed = self.monitor.changed() => return changed.map(|()| None),
                polled = timeout(self.fetch_timeout, self.consumer.poll(POLL_TIME)) => polled,
            };

            match polled.unwrap_or_else(|_| Err(KrafkaError::timeout("a fetch has not completed. Check the link"))) {
                Ok(records) if !records.is_empty() => {
                    self.offsets.note_received(&records);
                    self.is_acknowledged = false;
                    return Ok(Some(records));
                }
                // Transaction markers advance a position without a record.
                Ok(_) if self.is_acknowledged => self.commit().await?,
                Ok(_) => {}
                Err(KrafkaError::NoOffset { partitions }) => {
                    let reset = self.offsets.reset(&self.consumer, &self.monitor.first, &partitions);
                    self.connection.run(&self.action, reset).await?;
                }
                Err(error) => self.isolate(error).await?,
            }

            let snapshot = self.monitor.latest()?;
            let positions = self.positions().await;
            let is_behind = positions.iter().any(|(key, position)| {
                *position < snapshot.ends.get(key).copied() && !self.undecodable.contains_key(key)
            });
            if !is_behind && !positions.is_empty() && snapshot.started_at >= began {
                return Ok(Some(Vec::new()));
            }

            if began.elapsed() > STALL_TIMEOUT {
                self.is_unassigned = positions.is_empty();
                let stalled = ConnectorError::new(format!("cannot {}: fetches return no records", self.action));
                return if is_behind { Err(stalled) } else { Ok(Some(Vec::new())) };
            }
        }
    }

    /// Has an entry for each assigned partition.
    async fn positions(&self) -> HashMap<TopicPartition, Option<i64>> {
        self.consumer.lag().await.into_iter().map(|(key, lag)| (key, lag.position)).collect()
    }

    /// A poll waits for all brokers, so one unreadable partition would delay the others.
    async fn pause_unreadable(&mut self) {
        let positions = self.positions().await;
        self.undecodable.retain(|key, (offset, _)| positions.get(key) == Some(&Some(*offset)));
        for key in positions.keys() {
            let retry_at = self.undecodable.get(key).map(|(_, retry_at)| *retry_at);
            if !self.monitor.first.ends.contains_key(key) || retry_at.is_some_and(|at| Instant::now() < at) {
                self.consumer.pause(&key.topic, &[key.partition]).await;
            } else if retry_at.is_some() {
                self.consumer.resume(&key.topic, &[key.partition]).await;
            }
        }
    }

    /// Suspends the partition that has caused an error, or else fails. The client names the partition only in its text.
    async fn isolate(&mut self, error: KrafkaError) -> Result<(), ConnectorError> {
        let text = error.to_string();
        for (key, position) in self.positions().await {
            if let Some(offset) = position
                && text.contains(&format!("undecodable record batch at {}-{} offset", key.topic, key.partition))
            {
                self.undecodable.insert(key, (offset, Instant::now() + UNDECODABLE_RETRY_DELAY));
                return Ok(());
            }
        }

        Err(self.connection.failure(&self.action, &error).await)
    }

    async fn commit(&mut self) -> Result<(), ConnectorError> {
        let first = &self.monitor.first;
        let latest = self.monitor.latest().unwrap_or_else(|_| first.clone());
        let mut positions = HashMap::new();
        for (key, position) in self.positions().await {
            // A position means nothing in a topic that was deleted and created again.
            let id = |snapshot: &Snapshot| snapshot.layout.topics.get(&key.topic).map(|(id, _)| *id);
            if first.ends.contains_key(&key) && id(first) == id(&latest) {
                positions.extend(position.map(|position| (key, position)));
            }
        }

        self.connection.run("commit Kafka offsets", self.offsets.commit(&self.consumer, positions)).await
    }

    fn problem(&self) -> Option<String> {
        if self.is_unassigned {
            let advice = "Check the group's coordinator, and if other consumers use this group_id";
            return Some(format!("cannot {}: no partition is assigned. {advice}", self.action));
        }

        let undecodable = self.undecodable.iter().map(|(TopicPartition { topic, partition, .. }, (offset, _))| {
            format!("cannot decode the records at offset {offset} in partition {partition} of the Kafka topic {topic}")
        });
        undecodable.min().or_else(|| self.monitor.latest().ok()?.problem.clone())
    }
}

/// MQTT properties are UTF-8 without U+0000, so any other value is encoded.
fn user_property(name: &str, value: &[u8]) -> (String, String) {
    let name = name.replace('\0', "\u{fffd}");
    let (suffix, text) = match std::str::from_utf8(value) {
        Ok(text) if !text.contains('\0') => ("", text.to_owned()),
        _ => ("-base64", STANDARD.encode(value)),
    };
    if text.len() > usize::from(u16::MAX) {
        return (name + "-omitted", value.len().to_string());
    }

    (name + suffix, text)
}

fn decode(record: ConsumerRecord) -> SourceRecord {
    let user = record.headers.into_iter().map(|(name, value)| user_property(&name, &value.unwrap_or_default()));
    SourceRecord {
        topic: record.topic.to_string(),
        key: String::from_utf8_lossy(&record.key.unwrap_or_default()).into_owned(),
        payload: record.value.unwrap_or_default().into(),
        properties: MessageProperties { user: user.collect(), ..MessageProperties::default() },
        offset: Some((record.partition, record.offset)),
        ..SourceRecord::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_with_a_null_byte_becomes_a_valid_property() {
        assert_eq!(user_property("n", &[0, 0, 1]), ("n-base64".to_owned(), "AAAB".to_owned()));
        assert_eq!(user_property("n\0", b"text"), ("n\u{fffd}".to_owned(), "text".to_owned()));
    }

    #[test]
    fn a_header_too_long_for_mqtt_is_replaced_by_its_size() {
        assert_eq!(user_property("n", &vec![0; 50_000]), ("n-omitted".to_owned(), "50000".to_owned()));
    }

    #[test]
    fn smaller_fetches_get_more_time() {
        let seconds = [8 << 20, 1 << 20, 256 << 10, 16 << 10].map(|bytes| fetch_timeout(bytes).as_secs());
        assert_eq!(seconds, [30, 30, 120, 300]);
    }
}
