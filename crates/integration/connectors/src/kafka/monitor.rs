//! Finds out which of a source's partitions can be read.
//!
//! The consumer hides failed fetches and keeps using a dead leader. The monitor has its own connections, so it also tells a
//! silent broker from a long download.

use super::connection::{Connection, READ_OPERATION, REQUEST_TIMEOUT, code, is_denied};
use krafka::{
    admin::{ListOffsetsOptions, OffsetSpec},
    consumer::TopicPartition,
    error::ErrorCode,
};
use rollcall_resources::integration::ConnectorError;
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{sync::watch, task::JoinSet, time::sleep};

const INTERVAL: Duration = Duration::from_secs(2);

/// The consumer is replaced when this changes.
#[derive(PartialEq, Eq, Default)]
pub(super) struct Layout {
    /// The id and the number of partitions of each readable topic.
    pub(super) topics: BTreeMap<String, ([u8; 16], usize)>,
    /// The leader of each available partition.
    pub(super) leaders: HashMap<TopicPartition, i32>,
}

pub(super) struct Snapshot {
    pub(super) started_at: Instant,
    pub(super) layout: Layout,
    /// The end offset of each available partition.
    pub(super) ends: HashMap<TopicPartition, i64>,
    pub(super) missing: Vec<String>,
    /// Why the first unavailable topic or partition cannot be read.
    pub(super) problem: Option<String>,
}

impl Snapshot {
    /// Fails if no partition can be read.
    pub(super) async fn take(connection: &Connection, topics: &[String]) -> Result<Self, ConnectorError> {
        let started_at = Instant::now();
        let mut layout = Layout::default();
        let mut missing = Vec::new();
        let mut problems = Vec::new();
        for (name, result) in connection.describe(topics.to_vec()).await? {
            match result {
                Ok(topic) if is_denied(&topic, READ_OPERATION) => {
                    problems.push(format!("the user is not authorized to read the Kafka topic {name}. Check its ACLs"));
                }
                Ok(topic) => {
                    layout.topics.insert(name.clone(), (topic.topic_id, topic.partitions.len()));
                    for partition in topic.partitions {
                        let index = partition.partition;
                        if let Some(leader) = partition.leader {
                            layout.leaders.insert(TopicPartition::new(name.as_str(), index), leader);
                        } else {
                            problems.push(format!("partition {index} of the Kafka topic {name} has no leader"));
                        }
                    }
                }
                Err(error) if code(&error) == Some(ErrorCode::UnknownTopicOrPartition) => {
                    problems.push(format!("the Kafka topic {name} does not exist. Check topics"));
                    missing.push(name);
                }
                Err(error) => {
                    problems.push(connection.failure(&format!("look up the Kafka topic {name}"), &error).await.message);
                }
            }
        }

        let admin = connection.kafka.admin();
        let queries: Vec<_> = layout.leaders.keys().map(|key| (key.clone(), OffsetSpec::Latest)).collect();

        let options = ListOffsetsOptions::default().read_committed(true).timeout(REQUEST_TIMEOUT);
        let mut ends = HashMap::new();
        let mut failures = BTreeMap::new();
        for (key, result) in connection.run("look up Kafka offsets", admin.list_offsets(queries, options)).await? {
            match result {
                Ok(end) => drop(ends.insert(key, end.offset)),
                Err(error) => drop(failures.insert((key.topic, key.partition), error)),
            }
        }

        layout.leaders.retain(|key, _| ends.contains_key(key));
        if let Some(((name, index), error)) = failures.pop_first() {
            let action = format!("read partition {index} of the Kafka topic {name}");
            problems.push(connection.failure(&action, &error).await.message);
        }

        match problems.into_iter().min() {
            Some(problem) if ends.is_empty() => Err(ConnectorError::new(problem)),
            problem => Ok(Snapshot { started_at, layout, ends, missing, problem }),
        }
    }
}

pub(super) struct Monitor {
    /// The snapshot for which the consumer was created.
    pub(super) first: Arc<Snapshot>,
    latest: watch::Receiver<Result<Arc<Snapshot>, ConnectorError>>,
    _task: JoinSet<()>,
}

impl Monitor {
    pub(super) fn start(connection: Connection, topics: Vec<String>, first: Snapshot) -> Self {
        let first = Arc::new(first);
        let (sender, latest) = watch::channel(Ok(first.clone()));
        let mut task = JoinSet::new();
        task.spawn(async move {
            while !sender.is_closed() {
                sleep(INTERVAL).await;
                let snapshot = Snapshot::take(&connection, &topics).await;
                drop(sender.send(snapshot.map(Arc::new)));
            }
        });

        Monitor { first, latest, _task: task }
    }

    pub(super) fn latest(&self) -> Result<Arc<Snapshot>, ConnectorError> {
        self.latest.borrow().clone()
    }

    /// Waits until the layout differs from the first one, or Kafka fails.
    pub(super) async fn changed(&self) -> Result<(), ConnectorError> {
        let mut updates = self.latest.clone();
        while self.latest()?.layout == self.first.layout {
            updates.changed().await.map_err(|_| ConnectorError::new("the Kafka client has stopped"))?;
        }
        Ok(())
    }
}
