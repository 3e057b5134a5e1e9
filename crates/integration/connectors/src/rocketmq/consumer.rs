//! The RocketMQ source: a simple consumer with one long poll per topic and broker.

use super::{
    connection::{Connection, Failure, require_ok},
    message::decode,
    pacing::{Pacing, SLOW_TRANSFER},
    protocol::{self, Filter, Message, ReceiveRequest, ReceiveResponse, code},
    receipts::Receipts,
};
use crate::Context;
use async_trait::async_trait;
use futures_util::future::join_all;
use rollcall_resources::integration::{ConnectorError, RocketMqSourceSettings, Source, SourceRecord, SourceReport};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

/// The proxy's default minimum.
const POLL_TIME: Duration = Duration::from_secs(5);
/// A poll times out this long after its invisible time. Messages with less than this time left are not published.
const POLL_MARGIN: Duration = Duration::from_secs(2);
/// For a topic or broker that has failed while others work.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// A failed acknowledgement is reported until its messages have had time to be delivered again.
const ACKNOWLEDGEMENT_PROBLEM_TIME: Duration = Duration::from_secs(20);
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
const ROUTE_MAX_AGE: Duration = Duration::from_secs(30);

pub(super) struct RocketMqSource {
    settings: RocketMqSourceSettings,
    context: Context,
    client: Option<Client>,
}

impl RocketMqSource {
    pub(super) fn new(settings: RocketMqSourceSettings, context: Context) -> Self {
        RocketMqSource { settings, context, client: None }
    }
}

#[async_trait]
impl Source for RocketMqSource {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        // A subscription would join the consumer group, and could create it.
        let connection = Connection::open(self.settings.connection(), &self.context, None).await?;
        let (_, problem) = find_targets(&connection, &self.settings.topics).await?;
        problem.map_or(Ok(()), Err)
    }

    async fn receive(&mut self) -> Result<Vec<SourceRecord>, ConnectorError> {
        let client = match &mut self.client {
            Some(client) => client,
            None => self.client.insert(Client::connect(&self.settings, &self.context).await?),
        };
        client.receive(&self.settings).await
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectorError> {
        let Some(Client { connection, receipts, returned, acknowledgement_problem, .. }) = &mut self.client else {
            return Ok(());
        };

        let acknowledgements: Vec<_> = returned.drain(..).map(|id| receipts.acknowledge(connection, id)).collect();
        for failure in join_all(acknowledgements).await.into_iter().filter_map(Result::err) {
            let error = failure.explain("acknowledge RocketMQ messages");
            if failure.code.is_none() {
                return Err(error);
            }
            // The connection works, and RocketMQ delivers these messages again.
            *acknowledgement_problem = Some((error, Instant::now()));
        }

        Ok(())
    }

    fn take_report(&mut self) -> SourceReport {
        SourceReport { problem: self.client.as_ref().and_then(Client::problem), lost: 0 }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    topic: String,
    broker: String,
}

#[derive(Default)]
struct TargetState {
    pacing: Pacing,
    problem: Option<ConnectorError>,
}

struct PollRequest {
    id: u64,
    target: Target,
    messages: usize,
    invisible_for: Duration,
    is_retry: bool,
}

struct Poll {
    id: u64,
    target: Target,
    result: Result<Vec<Message>, Failure>,
    /// The time from the start of the response to its end or its failure.
    transfer: Duration,
}

struct Client {
    connection: Arc<Connection>,
    receipts: Arc<Receipts>,
    targets: BTreeMap<Target, TargetState>,
    route_problem: Option<ConnectorError>,
    acknowledgement_problem: Option<(ConnectorError, Instant)>,
    targets_expire_at: Instant,
    /// A poll outlives the call that started it, because cancelling it would hide its messages for the invisible time.
    polls: JoinSet<Poll>,
    polled: BTreeSet<Target>,
    next_id: u64,
    /// The polls whose messages were returned and are not acknowledged yet.
    returned: Vec<u64>,
    _maintenance: JoinSet<()>,
}

impl Client {
    async fn connect(settings: &RocketMqSourceSettings, context: &Context) -> Result<Self, ConnectorError> {
        let resource = |name: &String| protocol::Resource { namespace: settings.namespace.clone(), name: name.clone() };
        let subscribed =
            |topic| protocol::SubscribedTopic { topic: Some(resource(topic)), filter: Some(Filter::all()) };
        let subscription = protocol::Subscription {
            group: Some(resource(&settings.consumer_group)),
            topics: settings.topics.iter().map(subscribed).collect(),
            polling_timeout: Some(POLL_TIME.into()),
        };

        let connection = Arc::new(Connection::open(settings.connection(), context, Some(subscription)).await?);
        let receipts = Arc::new(Receipts::new(settings.consumer_group.clone()));
        let mut maintenance = JoinSet::new();
        maintenance.spawn(renew_receipts(connection.clone(), receipts.clone()));
        maintenance.spawn(send_heartbeats(connection.clone()));

        Ok(Client {
            connection,
            receipts,
            targets: BTreeMap::new(),
            route_problem: None,
            acknowledgement_problem: None,
            targets_expire_at: Instant::now(),
            polls: JoinSet::new(),
            polled: BTreeSet::new(),
            next_id: 0,
            returned: Vec::new(),
            _maintenance: maintenance,
        })
    }

    async fn receive(&mut self, settings: &RocketMqSourceSettings) -> Result<Vec<SourceRecord>, ConnectorError> {
        if self.targets_expire_at <= Instant::now() {
            self.update_targets(&settings.topics).await?;
        }

        let group = &settings.consumer_group;
        for (target, TargetState { pacing, problem }) in &self.targets {
            if self.polled.insert(target.clone()) {
                self.next_id += 1;

                let request = PollRequest {
                    id: self.next_id,
                    target: target.clone(),
                    messages: pacing.messages,
                    invisible_for: pacing.invisible_time(Instant::now()),
                    is_retry: problem.is_some(),
                };
                self.polls.spawn(poll(self.connection.clone(), self.receipts.clone(), group.clone(), request));
            }
        }

        let Ok(joined) = timeout(POLL_TIME + POLL_MARGIN, self.polls.join_next()).await else {
            // Tells a long transfer from a silent proxy.
            self.connection.heartbeat().await.map_err(|failure| failure.explain("reach RocketMQ"))?;
            return Ok(Vec::new());
        };
        let Some(Ok(Poll { id, target, result, transfer })) = joined else {
            return Err(ConnectorError::new("the RocketMQ topics have no queues to receive from"));
        };

        self.polled.remove(&target);

        let result = result.map_err(|mut failure| {
            if failure.code == Some(code::INTERNAL_SERVER_ERROR) {
                failure.detail += ". Check that the consumer group exists";
            }
            failure.explain(&format!("receive from the RocketMQ topic {} in the group {group}", target.topic))
        });

        if let Some(state) = self.targets.get_mut(&target) {
            state.pacing.observe(result.as_ref().map_or(0, Vec::len), transfer, Instant::now());
            state.problem = result.as_ref().err().cloned();
        }

        match result {
            Ok(messages) => {
                self.returned.extend((!messages.is_empty()).then_some(id));
                Ok(messages.into_iter().map(decode).collect())
            }
            Err(error) => {
                // A new connection would forget the speed of the link, and interrupt the other topics.
                let may_continue =
                    transfer >= SLOW_TRANSFER || self.targets.values().any(|state| state.problem.is_none());
                if may_continue && self.connection.heartbeat().await.is_ok() { Ok(Vec::new()) } else { Err(error) }
            }
        }
    }

    async fn update_targets(&mut self, topics: &[String]) -> Result<(), ConnectorError> {
        let (targets, problem) = find_targets(&self.connection, topics).await?;
        self.targets.retain(|target, _| targets.contains(target));

        for target in targets {
            self.targets.entry(target).or_default();
        }

        self.targets_expire_at = Instant::now() + if problem.is_some() { RETRY_DELAY } else { ROUTE_MAX_AGE };
        self.route_problem = problem;
        Ok(())
    }

    fn problem(&self) -> Option<String> {
        let of_poll = self.targets.values().find_map(|state| state.problem.as_ref());
        let recent =
            self.acknowledgement_problem.as_ref().filter(|(_, at)| at.elapsed() < ACKNOWLEDGEMENT_PROBLEM_TIME);
        self.route_problem.as_ref().or(of_poll).or(recent.map(|(error, _)| error)).map(|error| error.message.clone())
    }
}

/// Also returns why the first unavailable topic cannot be read. Fails if none can.
async fn find_targets(
    connection: &Connection,
    topics: &[String],
) -> Result<(BTreeSet<Target>, Option<ConnectorError>), ConnectorError> {
    let queries: Vec<_> = topics.iter().map(|topic| connection.route(topic)).collect();
    let results = join_all(queries).await;
    let mut targets = BTreeSet::new();
    let mut problems = Vec::new();
    for (topic, result) in topics.iter().zip(results) {
        match result {
            Ok(queues) => {
                let brokers = queues.into_iter().filter_map(|queue| queue.broker);
                targets.extend(brokers.map(|broker| Target { topic: topic.clone(), broker: broker.name }));
            }
            Err(mut failure) => {
                if failure.code == Some(code::TOPIC_NOT_FOUND) {
                    failure.detail = "it does not exist, or its brokers are down".to_owned();
                }
                problems.push(failure.explain(&format!("look up the RocketMQ topic {topic}")));
            }
        }
    }

    match problems.into_iter().next() {
        Some(problem) if targets.is_empty() => Err(problem),
        problem => Ok((targets, problem)),
    }
}

async fn poll(connection: Arc<Connection>, receipts: Arc<Receipts>, group: String, request: PollRequest) -> Poll {
    let PollRequest { id, target, messages, invisible_for, is_retry } = request;
    if is_retry {
        sleep(RETRY_DELAY).await;
    }

    // The proxy reads all queues of the named broker.
    let queue = protocol::MessageQueue {
        topic: connection.resource(&target.topic),
        broker: Some(protocol::Broker { name: target.broker.clone(), id: 0 }),
        accepted_types: Vec::new(),
    };

    let request = ReceiveRequest {
        group: connection.resource(&group),
        queue: Some(queue),
        filter: Some(Filter::all()),
        batch_size: messages as i32,
        invisible_for: Some(invisible_for.into()),
        polling_timeout: Some(POLL_TIME.into()),
    };

    let mut responded_at = None;
    let responses = connection.stream("ReceiveMessage", request, invisible_for + POLL_MARGIN, &mut responded_at).await;
    let responded_at = responded_at.unwrap_or_else(Instant::now);
    let transfer = responded_at.elapsed();
    let result = if transfer + POLL_MARGIN > invisible_for {
        Err(Failure { code: None, detail: "the transfer is too slow; retrying with more time".to_owned() })
    } else {
        responses.and_then(messages_of)
    };

    if let Ok(messages) = &result
        && !messages.is_empty()
    {
        receipts.hold(id, &target.topic, messages, invisible_for, responded_at).await;
    }

    Poll { id, target, result, transfer }
}

fn messages_of(mut responses: Vec<ReceiveResponse>) -> Result<Vec<Message>, Failure> {
    match require_ok(responses.iter_mut().find_map(|response| response.status.take())) {
        Err(failure) if failure.code != Some(code::NO_MESSAGE) => Err(failure),
        _ => Ok(responses.into_iter().filter_map(|response| response.message).collect()),
    }
}

async fn renew_receipts(connection: Arc<Connection>, receipts: Arc<Receipts>) {
    loop {
        sleep(RENEWAL_CHECK_INTERVAL).await;
        receipts.renew(&connection).await;
    }
}

/// The proxy forgets a consumer without heartbeats. A failure needs no handling, because the next poll fails too.
async fn send_heartbeats(connection: Arc<Connection>) {
    loop {
        sleep(HEARTBEAT_INTERVAL).await;
        drop(connection.heartbeat().await);
    }
}
