//! A scripted external system, and a cluster with subscribers.

use async_trait::async_trait;
use parking_lot::{Mutex, MutexGuard};
use rollcall_inbox::{ClientBacklog, Health, Spool};
use rollcall_integration::{Clock, Dispatched, SourceHost, SourceLimits, consume};
use rollcall_resources::integration::{
    ConnectorError, Source, SourceDeadLetter, SourceOptions, SourceRecord, SourceReport,
};
use rollcall_resources::{ResourceKind as _, SourceKind};
use rollcall_session::PublishOutcome;
use rollcall_types::{ClientId, EncodedRecord, Message, RetainedVersion};
use serde_json::json;
use std::{future::pending, sync::Arc, time::Duration};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

const RECORD_BYTES: usize = 1_024;
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const LATENCY: Duration = Duration::from_millis(10);
pub(super) const LIMITS: SourceLimits = SourceLimits {
    payload_bytes_max: 2_000,
    packet_bytes_max: 3_000,
    topic_bytes_max: 20,
    topic_levels_max: 3,
    queue_messages: 1_000,
    queue_bytes: 64 << 20,
};

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Link {
    #[default]
    Up,
    Down,
    Silent,
    /// The transfer of one record takes this long.
    Slow(Duration),
    RefusesCommits,
}

/// A connected client that consumes at a fixed rate.
#[derive(Default)]
pub(super) struct Subscriber {
    pub(super) topic: String,
    pub(super) per_100_ms: usize,
    pub(super) queue: usize,
    pub(super) dropped: usize,
    /// How far the source may extend the queue; 0 as with a configured limit.
    pub(super) extension: usize,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) records: Vec<SourceRecord>,
    pub(super) committed: usize,
    pub(super) link: Link,
    pub(super) report: SourceReport,
    pub(super) connections: Vec<SourceOptions>,
    /// The outcome of all publishes. `Failed` is reported only after the commit latency.
    pub(super) failure: Option<PublishOutcome>,
    /// The numbers of the messages that the cluster has committed.
    pub(super) published: Vec<usize>,
    /// The length of the subscriber's queue, or `None` while it is offline.
    pub(super) queue: Option<usize>,
    /// Further subscribers. Their client ids are their positions.
    pub(super) subscribers: Vec<Subscriber>,
    pub(super) stored: Spool,
    pub(super) dead_letters: Vec<SourceDeadLetter>,
    term: u64,
}

impl State {
    /// Returns the topic and the backlog of each connected subscriber.
    fn backlogs(&self) -> Vec<(String, ClientBacklog)> {
        let worker = self.queue.map(|length| ("worker".to_owned(), "t".to_owned(), length));
        let others =
            self.subscribers.iter().enumerate().map(|(id, one)| (id.to_string(), one.topic.clone(), one.queue));
        let backlogs = others.chain(worker).filter_map(|(id, topic, length)| {
            let client_id = ClientId::new(&id).ok()?;
            let is_congested = length > LIMITS.queue_messages / 2;
            Some((topic, ClientBacklog { messages: length as u64, bytes: 0, client_id, is_congested }))
        });

        backlogs.collect()
    }

    pub(super) fn reports(&self, text: &str) -> bool {
        matches!(&self.stored.health, Health::Failing(problem) if problem.contains(text))
    }
}

pub(super) struct World {
    state: Arc<Mutex<State>>,
    pub(super) leaders: JoinSet<()>,
}

impl World {
    pub(super) fn new(records: usize) -> Self {
        let mut world = World { state: Arc::default(), leaders: JoinSet::new() };
        world.produce(records);
        world.elect();
        world
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn produce(&self, count: usize) {
        let mut state = self.state();
        for _ in 0..count {
            let mut payload = state.records.len().to_be_bytes().to_vec();
            payload.resize(RECORD_BYTES, 0);
            state.records.push(SourceRecord { topic: "t".to_owned(), payload, ..SourceRecord::default() });
        }
    }

    /// Starts a leader. Earlier ones keep running until they notice it.
    pub(super) fn elect(&mut self) {
        let body = json!({"type": "kafka", "bootstrap_servers": ["127.0.0.1:1"], "topics": ["t", "idle", "d1", "d8"]});
        let Ok(body) = serde_json::from_value(body) else { panic!("invalid settings") };
        let settings = SourceKind::compile(vec![("in".to_owned(), body)])["in"].clone();
        self.state().term += 1;

        let state = self.state.clone();
        let term = self.state().term;
        let host = Arc::new(Leader { state: state.clone(), term });
        let connect =
            move || -> Box<dyn Source> { Box::new(Connection { state: state.clone(), next: 0, fetch_max: 0 }) };
        self.leaders.spawn(consume(host, connect, Clock::simulated(term), "in".into(), settings, LIMITS));
    }

    /// Calls `check` every 100 ms until it returns true.
    pub(super) async fn until(&self, seconds: u64, check: impl Fn(&mut State) -> bool) {
        let started = Instant::now();
        while !check(&mut self.state()) {
            assert!(started.elapsed().as_secs() < seconds, "timed out with {:?}", self.state().stored);
            sleep(Duration::from_millis(100)).await;
        }
    }

    pub(super) async fn until_drained(&self, seconds: u64) {
        self.until(seconds, |now| now.committed == now.records.len() && now.stored.health == Health::Connected).await;
    }
}

struct Connection {
    state: Arc<Mutex<State>>,
    next: usize,
    fetch_max: usize,
}

#[async_trait]
impl Source for Connection {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        Ok(())
    }

    fn configure(&mut self, options: SourceOptions) {
        let mut state = self.state.lock();
        self.next = state.committed;
        self.fetch_max = options.fetch_bytes_max / RECORD_BYTES;
        state.connections.push(options);
    }

    fn take_report(&mut self) -> SourceReport {
        let mut state = self.state.lock();
        SourceReport { problem: state.report.problem.clone(), lost: std::mem::take(&mut state.report.lost) }
    }

    async fn receive(&mut self) -> Result<Vec<SourceRecord>, ConnectorError> {
        let records: Vec<_> = self.state.lock().records[self.next..].iter().take(self.fetch_max).cloned().collect();
        let link = self.state.lock().link;
        let duration = match link {
            Link::Down => return Err(ConnectorError::new("connection refused")),
            Link::Silent => pending().await,
            _ if records.is_empty() => Duration::from_secs(1),
            Link::Slow(per_record) => per_record * records.len() as u32,
            Link::Up | Link::RefusesCommits => LATENCY,
        };

        sleep(duration.min(FETCH_TIMEOUT)).await;
        self.next += records.len();
        if duration > FETCH_TIMEOUT { Err(ConnectorError::new("timed out")) } else { Ok(records) }
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectorError> {
        sleep(LATENCY).await;
        let mut state = self.state.lock();
        if matches!(state.link, Link::Down | Link::RefusesCommits) {
            return Err(ConnectorError::new("commit refused"));
        }
        state.committed = state.committed.max(self.next);
        Ok(())
    }
}

struct Leader {
    state: Arc<Mutex<State>>,
    term: u64,
}

#[async_trait]
impl SourceHost for Leader {
    async fn confirm(&self) {
        self.stop_if_deposed().await;
    }

    async fn stop_if_deposed(&self) {
        let term = self.state.lock().term;
        if term != self.term {
            pending::<()>().await;
        }
    }

    fn is_retry(&self) -> bool {
        false
    }

    async fn begin_generation(&self) -> Option<u64> {
        None
    }

    async fn publish(&self, message: &Arc<Message>, _: Option<RetainedVersion>) -> Dispatched {
        let state = self.state.clone();
        let failure = self.state.lock().failure;
        let number = message.payload.first_chunk().copied().map(usize::from_be_bytes);
        match failure {
            _ if message.retain => Dispatched::Complete(PublishOutcome::RetainedLimit),
            _ if message.topic.contains("/p2p/") => Dispatched::Complete(PublishOutcome::NoReceiver),
            _ if message.topic == "unavailable" => Dispatched::Pending(Box::pin(async { PublishOutcome::Failed })),
            Some(outcome) if outcome != PublishOutcome::Failed => Dispatched::Complete(outcome),
            _ => {
                if failure.is_none() {
                    let mut state = state.lock();
                    state.published.extend(number);
                    state.queue = state.queue.map(|length| length + usize::from(message.topic == "t"));

                    for subscriber in state.subscribers.iter_mut().filter(|one| one.topic == message.topic) {
                        let limit = LIMITS.queue_messages + subscriber.extension;
                        subscriber.dropped += usize::from(subscriber.queue == limit);
                        subscriber.queue = (subscriber.queue + 1).min(limit);
                    }
                }

                Dispatched::Pending(Box::pin(async move {
                    sleep(LATENCY).await;
                    failure.unwrap_or(PublishOutcome::Accepted { matched: true })
                }))
            }
        }
    }

    async fn backlogs(&self, topics: Vec<String>, watched: Vec<ClientId>) -> Vec<ClientBacklog> {
        let mut all = self.state.lock().backlogs();
        all.retain(|(topic, one)| (one.is_congested && topics.contains(topic)) || watched.contains(&one.client_id));
        all.into_iter().map(|(_, backlog)| backlog).collect()
    }

    async fn delays_others(&self, filters: Vec<String>, slow: Vec<ClientId>) -> bool {
        let mut all = self.state.lock().backlogs();
        all.retain(|(topic, _)| filters.contains(topic));
        all.iter().any(|(_, backlog)| backlog.messages <= 16 && !slow.contains(&backlog.client_id))
    }

    async fn full_subscriber(&self, clients: Vec<ClientId>) -> Option<ClientId> {
        let state = self.state.lock();
        clients.into_iter().find(|id| {
            let subscriber = id.as_str().parse::<usize>().ok().and_then(|position| state.subscribers.get(position));
            subscriber.is_some_and(|one| one.extension > 0 && one.queue > one.extension)
        })
    }

    fn stored(&self) -> Spool {
        self.state.lock().stored.clone()
    }

    async fn store_health(&self, health: Health) {
        self.stop_if_deposed().await;
        self.state.lock().stored.health = health;
    }

    async fn store_dead_letters(&self, letters: Vec<EncodedRecord>) {
        sleep(LATENCY).await;
        self.stop_if_deposed().await;
        self.state.lock().dead_letters.extend(letters.iter().filter_map(SourceDeadLetter::decode));
    }

    async fn add_counts(&self, published: u64, dropped: u64) {
        let mut state = self.state.lock();
        state.stored.moved += published;
        state.stored.dropped += dropped;
    }
}
