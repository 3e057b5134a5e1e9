//! The Kafka sink.
//!
//! After a record batch fails, the client goes on with the partition's next one, which would break the order. So the sink
//! sends in rounds. A round has one record batch for each partition, which Kafka appends or rejects as a whole.

use super::{
    connection::{Connection, Options, REQUEST_TIMEOUT, code},
    encoding::encode,
    round::{self, LINGER},
    runtime::ClientRuntime,
    topics::{CREATION_TIMEOUT, Topic, Topics, Unusable},
};
use crate::{
    Context,
    progress::{Progress, quoted},
};
use async_trait::async_trait;
use krafka::{
    Compression, KrafkaError, Record,
    admin::DescribeClusterOptions,
    error::ErrorCode,
    producer::{Acks, Producer, murmur2},
};
use rollcall_resources::integration::{
    BatchOutcome, ConnectorError, KafkaCompression, KafkaSinkSettings, Sink, SinkRecord, kafka_topic_problem,
    transfer_timeout,
};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

const RECORD_BYTES_MAX: usize = 32 << 20;
/// A round takes no further partition after this size.
const ROUND_BYTES_MAX: usize = 8 << 20;
/// Holds any round, so that enqueueing never waits. It is not allocated in advance.
const BUFFER_BYTES: usize = 2 * RECORD_BYTES_MAX;

pub(super) struct KafkaSink {
    settings: KafkaSinkSettings,
    context: Context,
    client: Option<(ClientRuntime, Client)>,
}

impl KafkaSink {
    pub(super) fn new(settings: KafkaSinkSettings, context: Context) -> Self {
        KafkaSink { settings, context, client: None }
    }

    /// The caller puts the client back only after a success, so that a failure also stops its retries.
    async fn take_client(&mut self, needed: Options) -> Result<(ClientRuntime, Client), ConnectorError> {
        if let Some((runtime, client)) = self.client.take()
            && client.options.request_timeout >= needed.request_timeout
            && (client.options.creates_topics || !needed.creates_topics)
        {
            return Ok((runtime, client));
        }

        let runtime = ClientRuntime::new()?;
        let client = runtime.run(Client::connect(&self.settings, &self.context, needed)).await?;
        Ok((runtime, client))
    }
}

#[async_trait]
impl Sink for KafkaSink {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        let (runtime, client) = self.take_client(Options::LOOKUPS).await?;
        runtime.run(client.check()).await?;
        self.client = Some((runtime, client));
        Ok(())
    }

    async fn send(&mut self, batch: &[SinkRecord]) -> BatchOutcome {
        let largest = batch.iter().map(SinkRecord::size).filter(|size| *size <= RECORD_BYTES_MAX).max().unwrap_or(0);
        let limit = transfer_timeout(REQUEST_TIMEOUT, largest);

        // Rounded up, because a longer timeout needs a new connection.
        let request_timeout = Duration::from_secs(limit.as_secs().next_power_of_two());
        let (runtime, mut client) = match self.take_client(Options { creates_topics: true, request_timeout }).await {
            Ok(client) => client,
            Err(error) => return BatchOutcome::failed(error),
        };

        let mut progress = Progress::new(batch.len());
        let result = runtime.run(client.send(batch, limit, &mut progress)).await;
        if result.is_ok() {
            self.client = Some((runtime, client));
        }

        progress.finish(result.err())
    }
}

struct Client {
    connection: Connection,
    producer: Arc<Producer>,
    topics: Topics,
    options: Options,
    fixed_topic: Option<String>,
    key_partitions: Option<u32>,
    tombstones: bool,
    /// Selects the partition for records without a key. It advances with each batch.
    rotation: u32,
}

/// The unsettled records of one partition.
struct Lane<'a> {
    topic: &'a str,
    partition: i32,
    /// Each record's position in the batch, and its size.
    records: VecDeque<(usize, usize)>,
    bytes_max: usize,
    /// Halved to find the record that makes a record batch fail.
    records_max: usize,
}

impl Lane<'_> {
    /// Returns the number of records in the next record batch, and their size.
    fn next_batch(&self) -> (usize, usize) {
        let mut count = 0;
        let mut bytes = 0;
        for (_, size) in self.records.iter().take(self.records_max) {
            if count > 0 && bytes + size > self.bytes_max {
                break;
            }
            count += 1;
            bytes += size;
        }

        (count, bytes)
    }
}

impl Client {
    async fn connect(
        settings: &KafkaSinkSettings,
        context: &Context,
        options: Options,
    ) -> Result<Self, ConnectorError> {
        let connection = Connection::open(settings.connection(), context, options).await?;
        let builder = connection
            .kafka
            .producer()
            .idempotent(true)
            .acks(Acks::All)
            .metrics_push(false)
            .compression(match settings.compression {
                KafkaCompression::None => Compression::None,
                KafkaCompression::Gzip => Compression::Gzip,
                KafkaCompression::Snappy => Compression::Snappy,
                KafkaCompression::Lz4 => Compression::Lz4,
            })
            .batch_size(RECORD_BYTES_MAX)
            .buffer_memory(BUFFER_BYTES)
            .linger(LINGER)
            .delivery_timeout(options.request_timeout + LINGER)
            .max_block(CREATION_TIMEOUT);

        let producer = connection.run("start a Kafka producer", builder.build()).await?;
        Ok(Client {
            connection,
            producer: Arc::new(producer),
            topics: Topics::new(settings),
            options,
            fixed_topic: settings.fixed_topic.clone(),
            key_partitions: settings.key_partitions,
            tombstones: settings.tombstones,
            rotation: rand::random(),
        })
    }

    async fn check(&self) -> Result<(), ConnectorError> {
        if let Some(topic) = &self.fixed_topic {
            return self.topics.check(&self.connection, topic).await;
        }
        let admin = self.connection.kafka.admin();
        let options = DescribeClusterOptions::default().timeout(REQUEST_TIMEOUT);
        self.connection.run("reach Kafka", admin.describe_cluster(options)).await.map(drop)
    }

    async fn send(
        &mut self,
        batch: &[SinkRecord],
        limit: Duration,
        progress: &mut Progress,
    ) -> Result<(), ConnectorError> {
        let tombstones = self.tombstones;
        let mut encoded: Vec<_> = batch.iter().map(|record| Some(encode(record, tombstones))).collect();
        let mut lanes = self.assign(batch, &encoded, progress).await?;

        // Each round has a timeout, and either settles a record or halves a record batch.
        while !lanes.is_empty() {
            // A record is encoded again only if its record batch has failed.
            let take =
                |position: usize| encoded[position].take().unwrap_or_else(|| encode(&batch[position], tombstones));
            let results = match self.send_round(&lanes, limit, take).await {
                Ok(results) => results,
                Err(error) => return Err(self.connection.failure("write to Kafka", &error).await),
            };

            let mut outage = None;
            let mut failed = Vec::new();
            for (lane, results) in lanes.iter_mut().zip(results) {
                if let Err(error) = self.settle(lane, results, progress) {
                    outage = Some((lane.topic, error));
                    failed.extend(lane.records.iter().map(|(position, _)| *position));
                }
            }

            // The next client looks up the partitions again, and leaves out those that are down.
            if let Some((topic, error)) = outage {
                let error = self.connection.failure(&format!("write to the Kafka topic {topic}"), &error).await;
                // The lookup may not show the cause, and unsettled records would then fill every later batch.
                failed.into_iter().for_each(|position| progress.unavailable(position, error.message.clone()));
                return Err(error);
            }

            lanes.retain(|lane| !lane.records.is_empty());
        }

        Ok(())
    }

    /// Assigns each record to its partition, or reports why it cannot be sent.
    async fn assign<'a>(
        &mut self,
        batch: &'a [SinkRecord],
        encoded: &[Option<Record>],
        progress: &mut Progress,
    ) -> Result<Vec<Lane<'a>>, ConnectorError> {
        let mut valid = Vec::with_capacity(batch.len());
        for (position, (record, encoded)) in batch.iter().zip(encoded.iter().flatten()).enumerate() {
            let size = encoded.estimated_size();
            if let Some(problem) = kafka_topic_problem(&record.topic) {
                progress.reject(position, format!("the topic {} is invalid: {problem}", quoted(&record.topic)));
            } else if size > RECORD_BYTES_MAX {
                progress.reject(position, format!("the record is too large: {size} bytes, limit {RECORD_BYTES_MAX}"));
            } else if let Err(error) = encoded.validate() {
                progress.reject(position, format!("the record is invalid: {error}"));
            } else {
                valid.push((position, record, size));
            }
        }

        let runs = valid.chunk_by(|one, next| one.1.topic == next.1.topic);
        let names = runs.map(|run| run[0].1.topic.as_str()).collect();
        let topics = self.topics.resolve(&self.connection, &self.producer, names).await?;
        self.rotation = self.rotation.wrapping_add(1);

        let mut lanes = BTreeMap::new();
        for (position, SinkRecord { topic, key, .. }, size) in valid {
            match &topics[topic.as_str()] {
                // No record has chosen a fixed topic, so none becomes a dead letter for it.
                Err(unusable) if self.fixed_topic.is_some() => {
                    return Err(ConnectorError::new(unusable.explain(topic)));
                }
                Err(unusable @ (Unusable::Missing | Unusable::Invalid)) => {
                    progress.reject(position, unusable.explain(topic))
                }
                Err(unusable @ Unusable::Denied) => progress.refuse(position, unusable.explain(topic)),
                Err(unusable) => progress.unavailable(position, unusable.explain(topic)),
                Ok(known) => {
                    let partition = self.partition(topic, known, key);
                    if let Some(reason) = self.topics.outage(topic, known, partition) {
                        progress.unavailable(position, reason);
                        continue;
                    }

                    let lane = lanes.entry((topic, partition)).or_insert_with(|| Lane {
                        topic,
                        partition: partition as i32,
                        records: VecDeque::new(),
                        bytes_max: known.batch_bytes,
                        records_max: usize::MAX,
                    });
                    lane.records.push_back((position, size));
                }
            }
        }

        Ok(lanes.into_values().collect())
    }

    fn partition(&self, name: &str, topic: &Topic, key: &str) -> usize {
        let count = topic.leaders.len();
        if key.is_empty() {
            let mut candidates = (0..count).cycle().skip(self.rotation as usize % count).take(count);
            return candidates.find(|partition| self.topics.outage(name, topic, *partition).is_none()).unwrap_or(0);
        }
        // Java's partitioner clears the sign bit.
        (murmur2(key.as_bytes()) & 0x7fff_ffff) as usize % self.key_partitions.map_or(count, |limit| limit as usize)
    }

    /// Sends one record batch for each of the first lanes, and returns the results of their records.
    async fn send_round(
        &self,
        lanes: &[Lane<'_>],
        limit: Duration,
        mut take: impl FnMut(usize) -> Record,
    ) -> krafka::Result<Vec<Vec<krafka::Result<()>>>> {
        let mut round = Vec::new();
        let mut round_bytes = 0;
        for lane in lanes {
            let (count, bytes) = lane.next_batch();
            let records =
                lane.records.iter().take(count).map(|(position, _)| take(*position).partition(lane.partition));
            round.push(records.collect());
            round_bytes += bytes;

            if round_bytes >= ROUND_BYTES_MAX {
                break;
            }
        }

        round::send(self.producer.clone(), round, limit).await
    }

    /// Applies the results of a lane's record batch. Returns an error that no record has caused.
    fn settle(
        &mut self,
        lane: &mut Lane<'_>,
        results: Vec<krafka::Result<()>>,
        progress: &mut Progress,
    ) -> Result<(), KrafkaError> {
        let count = results.len();
        let sent: Vec<_> = lane.records.drain(..count).collect();
        let bytes: usize = sent.iter().map(|(_, size)| size).sum();
        let mut first_error = None;
        for (record, result) in sent.into_iter().zip(results).rev() {
            match result {
                Ok(()) => progress.deliver(record.0),
                Err(error) => {
                    lane.records.push_front(record);
                    first_error = Some(error);
                }
            }
        }

        let Some(error) = first_error else {
            lane.records_max = lane.records_max.saturating_mul(2);
            return Ok(());
        };

        let is_too_large = matches!(code(&error), Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge));
        let reason = match code(&error) {
            _ if is_too_large => format!("it is too large for the topic's max.message.bytes: about {bytes} bytes"),
            Some(ErrorCode::InvalidRecord) => "it is invalid. A compacted topic requires a key".to_owned(),
            Some(ErrorCode::InvalidTimestamp) => "its time is outside of the range that the topic allows".to_owned(),
            Some(ErrorCode::InvalidTopic) => "clients cannot write to this topic".to_owned(),
            _ => return Err(error),
        };

        if count > 1 {
            lane.records_max = count / 2;
            if is_too_large {
                self.topics.lower_limit(lane.topic, bytes / 2);
            }
        } else if let Some((position, _)) = lane.records.pop_front() {
            progress.reject(position, format!("the Kafka topic {} rejected the record: {reason}", lane.topic));
        }

        Ok(())
    }
}
