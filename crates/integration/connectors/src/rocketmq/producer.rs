//! The RocketMQ sink.
//!
//! Records that must stay in order form a lane, which has one request in flight. By default there is one lane per
//! key, and one message per request: brokers up to 5.3.3 give all messages of a request the properties of the first one,
//! and the protocol does not reveal a broker's version. With `batch_requests`, a normal topic has one lane whose requests
//! carry many messages. A FIFO topic never does, because the proxy selects the queue by key only for a single message.

use super::{
    connection::{Connection, Failure, REQUEST_TIMEOUT, require_ok},
    message::encode,
    protocol::{Message, SendRequest, StatusResponse, code},
    routes::{Route, Routes},
};
use crate::{
    Context,
    progress::{Progress, quoted},
};
use async_trait::async_trait;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use prost::Message as _;
use rollcall_resources::integration::{
    BatchOutcome, ConnectorError, RocketMqSinkSettings, Sink, SinkRecord, rocketmq_topic_problem, transfer_timeout,
};
use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    time::{Duration, Instant},
};

const CONCURRENT_REQUESTS_MAX: usize = 64;
const REQUEST_MESSAGES_MAX: usize = 256;
/// A larger message is sent alone.
const REQUEST_BYTES_MAX: usize = 512 << 10;

pub(super) struct RocketMqSink {
    settings: RocketMqSinkSettings,
    context: Context,
    connection: Option<Connection>,
    routes: Routes,
}

struct Lane<'a> {
    topic: &'a str,
    /// Each message with its position in the batch.
    messages: VecDeque<(usize, Message)>,
    /// Halved to find the message that makes a request fail.
    messages_max: usize,
    is_batched: bool,
}

impl RocketMqSink {
    pub(super) fn new(settings: RocketMqSinkSettings, context: Context) -> Self {
        RocketMqSink { settings, context, connection: None, routes: Routes::default() }
    }

    /// The caller puts the connection back if it still works.
    async fn take_connection(&mut self) -> Result<Connection, ConnectorError> {
        if let Some(connection) = self.connection.take() {
            return Ok(connection);
        }
        self.routes.invalidate();
        Connection::open(self.settings.connection(), &self.context, None).await
    }

    /// No record has chosen a fixed topic, so every problem with it is an outage.
    async fn check_fixed_topic(&mut self, connection: &Connection) -> Result<(), ConnectorError> {
        let Some(topic) = self.settings.fixed_topic.as_deref() else { return Ok(()) };
        if let Some(problem) = topic_problem(topic) {
            return Err(ConnectorError::new(format!("the topic {topic} is invalid: {problem}")));
        }

        match self.routes.resolve(connection, vec![topic]).await?.remove(topic) {
            Some(Route::Unusable(reason) | Route::Denied(reason) | Route::Unavailable(reason)) => {
                Err(ConnectorError::new(reason))
            }
            _ => Ok(()),
        }
    }

    async fn deliver(&mut self, batch: &[SinkRecord], progress: &mut Progress) -> Result<(), ConnectorError> {
        let connection = self.take_connection().await?;
        self.check_fixed_topic(&connection).await?;

        let names: BTreeSet<_> = batch.iter().map(|record| record.topic.as_str()).collect();
        let names = names.into_iter().filter(|name| topic_problem(name).is_none()).collect();
        let routes = self.routes.resolve(&connection, names).await?;
        let lanes = assign(&connection, batch, &routes, self.settings.batch_requests, progress);
        send_lanes(&connection, lanes, self.settings.fixed_topic.is_some(), progress).await?;
        self.connection = Some(connection);
        Ok(())
    }
}

#[async_trait]
impl Sink for RocketMqSink {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        // A restarted proxy rejects the heartbeat, because it does not know the client. That is not an outage.
        if let Some(connection) = self.connection.take()
            && connection.heartbeat().await.is_ok()
        {
            self.connection = Some(connection);
        }

        let connection = self.take_connection().await?;
        self.check_fixed_topic(&connection).await?;
        self.connection = Some(connection);
        Ok(())
    }

    async fn send(&mut self, batch: &[SinkRecord]) -> BatchOutcome {
        let mut progress = Progress::new(batch.len());
        let error = self.deliver(batch, &mut progress).await.err();
        progress.finish(error)
    }
}

fn topic_problem(name: &str) -> Option<&'static str> {
    // Such a name addresses the retry or dead-letter queue of a consumer group.
    rocketmq_topic_problem(name).or(name.starts_with('%').then_some("names that start with % are reserved"))
}

/// Assigns each record to its lane, or reports why it cannot be sent.
fn assign<'a>(
    connection: &Connection,
    batch: &'a [SinkRecord],
    routes: &HashMap<&str, Route>,
    batch_requests: bool,
    progress: &mut Progress,
) -> Vec<Lane<'a>> {
    let mut lanes: Vec<Lane<'a>> = Vec::new();
    let mut indexes = HashMap::new();
    for (position, record) in batch.iter().enumerate() {
        let topic = record.topic.as_str();
        let bytes = record.record.message.payload.len();
        if let Some(problem) = topic_problem(topic) {
            progress.reject(position, format!("the topic {} is invalid: {problem}", quoted(topic)));
            continue;
        }

        if let Some(limit) = connection.body_bytes_max.filter(|limit| bytes > *limit) {
            progress.reject(position, format!("the message is too large for RocketMQ: {bytes} bytes, limit {limit}"));
            continue;
        }

        let is_fifo = match &routes[topic] {
            Route::Normal => false,
            Route::Fifo => true,
            Route::Unavailable(reason) => {
                progress.unavailable(position, reason.clone());
                continue;
            }
            Route::Denied(reason) => {
                progress.refuse(position, reason.clone());
                continue;
            }
            Route::Unusable(reason) => {
                progress.reject(position, reason.clone());
                continue;
            }
        };

        let is_batched = batch_requests && !is_fifo;
        let index = *indexes.entry((topic, (!is_batched).then_some(&record.key))).or_insert_with(|| {
            lanes.push(Lane { topic, messages: VecDeque::new(), messages_max: REQUEST_MESSAGES_MAX, is_batched });
            lanes.len() - 1
        });
        lanes[index].messages.push_back((position, encode(record, connection.resource(topic), is_fifo)));
    }

    lanes
}

/// Each request has a timeout, and settles a message, ends a lane or halves the next request.
async fn send_lanes(
    connection: &Connection,
    lanes: Vec<Lane<'_>>,
    is_topic_fixed: bool,
    progress: &mut Progress,
) -> Result<(), ConnectorError> {
    // The requests share one connection, so any of them may wait for the largest message.
    let largest = lanes.iter().flat_map(|lane| &lane.messages).map(|(_, message)| message.encoded_len()).max();
    let limit = transfer_timeout(REQUEST_TIMEOUT, largest.unwrap_or(0));
    let began = Instant::now();

    let mut outage = None;
    let mut waiting = VecDeque::from(lanes);
    let mut in_flight = FuturesUnordered::new();
    loop {
        while in_flight.len() < CONCURRENT_REQUESTS_MAX
            && outage.is_none()
            && let Some(lane) = waiting.pop_front()
        {
            in_flight.push(send_next(connection, lane, limit));
        }

        let Some((mut lane, count, result)) = in_flight.next().await else { return outage.map_or(Ok(()), Err) };
        match result {
            Ok(()) => {
                lane.messages.drain(..count).for_each(|(position, _)| progress.deliver(position));
                lane.messages_max = (lane.messages_max * 2).min(REQUEST_MESSAGES_MAX);
            }
            Err(failure) if !is_caused_by_message(&failure) => {
                let error = failure.explain(&format!("write to the RocketMQ topic {}", lane.topic));
                let positions: Vec<_> = lane.messages.drain(..).map(|(position, _)| position).collect();
                match failure.code {
                    // The requests in flight are awaited, so that their messages are not sent twice.
                    None | Some(code::TOO_MANY_REQUESTS) => {
                        // One broker may be silent or busy, and its unsettled records would fill every later batch.
                        for position in positions {
                            progress.unavailable(position, error.message.clone());
                        }
                        outage = Some(error);
                    }
                    Some(code::UNAUTHORIZED | code::TOPIC_NOT_FOUND | code::TYPE_CONFLICT) if is_topic_fixed => {
                        outage = Some(error);
                    }
                    Some(code::UNAUTHORIZED | code::TYPE_CONFLICT) => {
                        positions.into_iter().for_each(|position| progress.refuse(position, error.message.clone()));
                    }
                    // The proxy works, so only one of its brokers may be down.
                    Some(_) => {
                        positions
                            .into_iter()
                            .for_each(|position| progress.unavailable(position, error.message.clone()));
                    }
                }

                if began.elapsed() > limit {
                    waiting.clear();
                }
            }
            Err(_) if count > 1 => lane.messages_max = count / 2,
            Err(Failure { detail, .. }) => {
                if let Some((position, _)) = lane.messages.pop_front() {
                    progress.reject(position, format!("RocketMQ rejected the message: {detail}"));
                }
            }
        }

        if !lane.messages.is_empty() {
            waiting.push_back(lane);
        }
    }
}

/// Sends the first messages of a lane, and returns their number.
async fn send_next<'a>(
    connection: &Connection,
    lane: Lane<'a>,
    limit: Duration,
) -> (Lane<'a>, usize, Result<(), Failure>) {
    let mut messages = Vec::new();
    let mut bytes = 0;
    for (_, message) in lane.messages.iter().take(if lane.is_batched { lane.messages_max } else { 1 }) {
        bytes += message.encoded_len();
        if bytes > REQUEST_BYTES_MAX && !messages.is_empty() {
            break;
        }
        messages.push(message.clone());
    }

    let count = messages.len();
    let result =
        connection.stream::<_, StatusResponse>("SendMessage", SendRequest { messages }, limit, &mut None).await;
    (lane, count, result.and_then(|mut responses| require_ok(responses.pop().unwrap_or_default().status)))
}

fn is_caused_by_message(failure: &Failure) -> bool {
    match failure.code {
        Some(
            code::ILLEGAL_TOPIC
            | code::ILLEGAL_KEY
            | code::ILLEGAL_MESSAGE_GROUP
            | code::ILLEGAL_PROPERTY
            | code::PAYLOAD_TOO_LARGE
            | code::BODY_TOO_LARGE
            | code::PROPERTIES_TOO_LARGE,
        ) => true,
        // The proxy has no code for a message that exceeds the broker's own limit.
        Some(code::INTERNAL_SERVER_ERROR) => failure.detail.contains("the message is illegal"),
        _ => false,
    }
}
