//! Finds out whether a sink's topics exist, which partitions accept records, and how these must be batched.

use super::connection::{Connection, REQUEST_TIMEOUT, WRITE_OPERATION, code, is_denied};
use futures_util::future::join_all;
use krafka::{
    KrafkaError,
    admin::{ConfigResource, DescribeConfigsOptions, TopicDescription},
    error::ErrorCode,
    producer::Producer,
};
use rollcall_resources::integration::{ConnectorError, KafkaSinkSettings};
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::timeout;

/// The size of one partition's record batch, even if the topic allows more.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The size of one partition's record batch if the user may not read the topic's `max.message.bytes`.
const BATCH_BYTES_FALLBACK: usize = 64 << 10;
/// The time for the broker to create a topic automatically, or to learn of a new one.
pub(super) const CREATION_TIMEOUT: Duration = Duration::from_secs(5);
/// The part of that time for which the records of other topics wait too.
const CREATION_WAIT: Duration = Duration::from_millis(300);
const CACHE_MAX_AGE: Duration = Duration::from_secs(60);
/// For a topic with a partition that is down.
const DEGRADED_MAX_AGE: Duration = Duration::from_secs(1);
/// Longer than the time between two retries of a record, which would otherwise wait for its topic forever.
const PENDING_MAX_AGE: Duration = Duration::from_secs(60 * 60);
const PROBE_INTERVAL: Duration = Duration::from_secs(20);
const CACHED_TOPICS_MAX: usize = 10_000;
const MESSAGE_BYTES: &str = "max.message.bytes";
const MIN_IN_SYNC: &str = "min.insync.replicas";
const AUTO_CREATE: &str = "auto.create.topics.enable";

/// Why a topic accepts no record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unusable {
    /// The topic is missing, and Kafka may still create it.
    Pending,
    Missing,
    Invalid,
    Denied,
    TooFewPartitions,
}

impl Unusable {
    pub(super) fn explain(self, name: &str) -> String {
        match self {
            Unusable::Pending | Unusable::Missing => format!("the Kafka topic {name} does not exist. Create it"),
            Unusable::Invalid => format!("the Kafka topic {name} is invalid or internal"),
            Unusable::Denied => {
                format!("the user is not authorized to write to the Kafka topic {name}. Check its ACLs")
            }
            Unusable::TooFewPartitions => format!("the Kafka topic {name} has fewer partitions than key_partitions"),
        }
    }
}

#[derive(Clone)]
pub(super) struct Topic {
    /// Each partition's leader, or what completes "partition 1 of the Kafka topic …". Never empty.
    pub(super) leaders: Arc<[Result<i32, &'static str>]>,
    pub(super) batch_bytes: usize,
}

type Described<'a> = (&'a str, Result<TopicDescription, Unusable>);

pub(super) struct Topics {
    key_partitions: Option<u32>,
    creation_wait: Duration,
    /// The usable topics, with the time when each entry expires.
    known: HashMap<String, (Topic, Instant)>,
    /// Since when each topic is unusable, and its last state.
    unusable_since: HashMap<String, (Instant, Unusable)>,
    /// The reason, by broker id.
    unreachable: HashMap<i32, String>,
    probe_at: Instant,
}

impl Topics {
    pub(super) fn new(settings: &KafkaSinkSettings) -> Self {
        Topics {
            key_partitions: settings.key_partitions,
            creation_wait: if settings.fixed_topic.is_some() { CREATION_TIMEOUT } else { CREATION_WAIT },
            known: HashMap::new(),
            unusable_since: HashMap::new(),
            unreachable: HashMap::new(),
            probe_at: Instant::now(),
        }
    }

    /// Verifies that the sink can write to a topic, or that Kafka will create it for the first record.
    pub(super) async fn check(&self, connection: &Connection, name: &str) -> Result<(), ConnectorError> {
        match self.describe(connection, &[name]).await?.pop() {
            Some((_, Err(Unusable::Missing))) if creates_topics(connection).await? => Ok(()),
            Some((_, Err(unusable))) => Err(ConnectorError::new(unusable.explain(name))),
            _ => Ok(()),
        }
    }

    /// Returns an entry for each name. The names must be valid.
    pub(super) async fn resolve<'a>(
        &mut self,
        connection: &Connection,
        producer: &Producer,
        names: HashSet<&'a str>,
    ) -> Result<HashMap<&'a str, Result<Topic, Unusable>>, ConnectorError> {
        self.unusable_since.retain(|_, (since, state)| {
            since.elapsed() < if *state == Unusable::Pending { PENDING_MAX_AGE } else { CACHE_MAX_AGE }
        });

        if self.known.len() > CACHED_TOPICS_MAX {
            self.known.clear();
        }

        if self.probe_at <= Instant::now() {
            self.unreachable = connection.unreachable_brokers().await;
            self.probe_at = Instant::now() + PROBE_INTERVAL;
        }

        let mut topics = HashMap::new();
        let mut stale = Vec::new();
        for name in names {
            match self.known.get(name) {
                Some((topic, expiry)) if Instant::now() < *expiry => drop(topics.insert(name, Ok(topic.clone()))),
                _ => stale.push(name),
            }
        }

        if stale.is_empty() {
            return Ok(topics);
        }

        let unseen = stale.iter().filter(|name| !self.unusable_since.contains_key(**name));
        let requests: Vec<_> = unseen.map(|name| request(connection, producer, name, self.creation_wait)).collect();
        let failure = join_all(requests).await.into_iter().find_map(Result::err);
        if let Some(error) = failure {
            return Err(connection.failure("look up Kafka topics", &error).await);
        }

        let described = self.describe(connection, &stale).await?;
        let usable = described.iter().filter(|(_, result)| result.is_ok());
        let resources = usable.map(|(name, _)| ConfigResource::topic(*name)).collect();
        let configs = read_configs(connection, resources, &[MESSAGE_BYTES, MIN_IN_SYNC]).await?;
        for (name, result) in described {
            let number = |key: &str| configs.get(&(ConfigResource::topic(name), key.to_owned()))?.parse::<usize>().ok();
            let topic = match result {
                Ok(topic) => Ok(self.remember(&topic, number(MESSAGE_BYTES), number(MIN_IN_SYNC))),
                Err(unusable) => Err(self.remember_unusable(name, unusable)),
            };
            topics.insert(name, topic);
        }

        Ok(topics)
    }

    /// Returns why a partition accepts no records at the moment, if it does not.
    pub(super) fn outage(&self, name: &str, topic: &Topic, partition: usize) -> Option<String> {
        match topic.leaders[partition] {
            Ok(leader) => self.unreachable.get(&leader).cloned(),
            Err(problem) => Some(format!("partition {partition} of the Kafka topic {name} {problem}")),
        }
    }

    /// Lowers a topic's batch size after the broker has rejected a batch as too large.
    pub(super) fn lower_limit(&mut self, name: &str, batch_bytes: usize) {
        if let Some((topic, _)) = self.known.get_mut(name) {
            topic.batch_bytes = batch_bytes;
        }
    }

    /// Queries a broker, because the client's cached error may be older than an outage.
    async fn describe<'a>(
        &self,
        connection: &Connection,
        names: &[&'a str],
    ) -> Result<Vec<Described<'a>>, ConnectorError> {
        let owned = names.iter().map(|name| (*name).to_owned()).collect();
        let mut results = connection.describe(owned).await?;
        let partitions_min = self.key_partitions.unwrap_or(1) as usize;
        let mut described = Vec::with_capacity(names.len());
        for &name in names {
            let result = match results.remove(name) {
                Some(Ok(topic)) if topic.is_internal => Err(Unusable::Invalid),
                Some(Ok(topic)) if is_denied(&topic, WRITE_OPERATION) => Err(Unusable::Denied),
                Some(Ok(topic)) if topic.partitions.is_empty() => Err(Unusable::Pending),
                Some(Ok(topic)) if topic.partitions.len() < partitions_min => Err(Unusable::TooFewPartitions),
                Some(Ok(topic)) => Ok(topic),
                Some(Err(error)) => Err(match code(&error) {
                    Some(ErrorCode::UnknownTopicOrPartition) => Unusable::Missing,
                    Some(ErrorCode::InvalidTopic) => Unusable::Invalid,
                    Some(ErrorCode::TopicAuthorizationFailed) => Unusable::Denied,
                    _ => return Err(connection.failure(&format!("look up the Kafka topic {name}"), &error).await),
                }),
                None => Err(Unusable::Pending),
            };
            described.push((name, result));
        }

        Ok(described)
    }

    fn remember(
        &mut self,
        described: &TopicDescription,
        bytes_max: Option<usize>,
        in_sync_min: Option<usize>,
    ) -> Topic {
        let TopicDescription { name, partitions, .. } = described;
        let has_grown = self.known.get(name).is_some_and(|(topic, _)| topic.leaders.len() < partitions.len());
        if has_grown && self.key_partitions.is_none() {
            tracing::warn!(
                topic = name.as_str(),
                partitions = partitions.len(),
                "a Kafka topic has new partitions, so keys move; key_partitions keeps them in place"
            );
        }

        let leaders = partitions.iter().map(|partition| {
            writable_leader(partition.leader, partition.replicas.len(), partition.isr.len(), in_sync_min.unwrap_or(0))
        });
        let batch_bytes = bytes_max.unwrap_or(BATCH_BYTES_FALLBACK).min(BATCH_BYTES_MAX);
        let topic = Topic { leaders: leaders.collect(), batch_bytes };
        let max_age = if topic.leaders.iter().all(Result::is_ok) { CACHE_MAX_AGE } else { DEGRADED_MAX_AGE };

        self.unusable_since.remove(name);
        self.known.insert(name.clone(), (topic.clone(), Instant::now() + max_age));
        topic
    }

    fn remember_unusable(&mut self, name: &str, unusable: Unusable) -> Unusable {
        self.known.remove(name);
        if self.unusable_since.len() >= CACHED_TOPICS_MAX && !self.unusable_since.contains_key(name) {
            return unusable;
        }

        let (since, state) = self.unusable_since.entry(name.to_owned()).or_insert((Instant::now(), unusable));
        if unusable == Unusable::Missing && !matches!(*state, Unusable::Pending | Unusable::Missing) {
            // Kafka could not create a topic that was denied, so the next lookup requests it again.
            self.unusable_since.remove(name);
            return Unusable::Pending;
        }

        let is_pending = unusable == Unusable::Missing && since.elapsed() < CREATION_TIMEOUT;
        *state = if is_pending { Unusable::Pending } else { unusable };
        *state
    }
}

/// Kafka limits `min.insync.replicas` to the number of replicas.
fn writable_leader(
    leader: Option<i32>,
    replicas: usize,
    in_sync: usize,
    in_sync_min: usize,
) -> Result<i32, &'static str> {
    let leader = leader.ok_or("has no leader")?;
    if in_sync < in_sync_min.min(replicas) {
        return Err("has fewer replicas in sync than min.insync.replicas");
    }
    Ok(leader)
}

/// Updates the producer's metadata. That makes Kafka create a missing topic, if it is configured to.
async fn request(connection: &Connection, producer: &Producer, name: &str, wait: Duration) -> krafka::Result<()> {
    connection.refresh(name).await?;
    drop(timeout(wait, producer.partitions_for(name)).await);
    Ok(())
}

async fn creates_topics(connection: &Connection) -> Result<bool, ConnectorError> {
    let resources = connection.brokers.iter().take(1).map(|broker| ConfigResource::broker(broker.id())).collect();
    Ok(read_configs(connection, resources, &[AUTO_CREATE]).await?.values().any(|value| value == "true"))
}

/// Leaves out the settings that the user may not read.
async fn read_configs(
    connection: &Connection,
    resources: Vec<ConfigResource>,
    keys: &[&str],
) -> Result<HashMap<(ConfigResource, String), String>, ConnectorError> {
    const ACTION: &str = "read Kafka's settings";

    let keys = keys.iter().map(|key| (*key).to_owned()).collect();
    let options = DescribeConfigsOptions::default().config_names(keys).timeout(REQUEST_TIMEOUT);
    let admin = connection.kafka.admin();
    let mut configs = HashMap::new();
    for (resource, result) in connection.run(ACTION, admin.describe_configs(resources, options)).await? {
        match result {
            Ok(entries) => {
                for entry in entries {
                    configs.insert((resource.clone(), entry.name), entry.value.unwrap_or_default());
                }
            }
            Err(KrafkaError::Broker { .. } | KrafkaError::Protocol { .. }) => {}
            Err(error) => return Err(connection.failure(ACTION, &error).await),
        }
    }

    Ok(configs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_is_no_longer_denied_gets_time_to_be_created() {
        let settings = serde_json::from_str(r#"{"bootstrap_servers": ["127.0.0.1:1"]}"#).unwrap();
        let mut topics = Topics::new(&settings);
        topics.unusable_since.insert("a".to_owned(), (Instant::now() - CREATION_TIMEOUT, Unusable::Denied));
        assert!(topics.remember_unusable("a", Unusable::Missing) == Unusable::Pending);
        assert!(topics.unusable_since.is_empty());
    }

    #[test]
    fn a_partition_needs_a_leader_and_enough_replicas_in_sync() {
        assert_eq!(writable_leader(Some(7), 3, 2, 2), Ok(7));
        assert_eq!(writable_leader(Some(7), 1, 1, 2), Ok(7));
        assert_eq!(writable_leader(None, 3, 3, 2), Err("has no leader"));
        assert!(writable_leader(Some(7), 3, 1, 2).unwrap_err().contains("min.insync.replicas"));
    }
}
