//! Sends the events of a packet trace or a subscription as JSON Lines, with notices and heartbeats.

use crate::{call::Call, json_body::with_cause, node_names::NodeNames};
use actix_http::{Method, Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use rollcall_api_model::Notice;
use rollcall_cluster::AuditAction;
use rollcall_contracts::{LiveEvent, LiveStreamError, StatusError, StreamTruncated};
use rollcall_http_gateway::{
    body::Body,
    data_plane::worker::into_buffered,
    error_response::Problem,
    events::access::{AccessLost, StreamReader},
    permits::Permit,
    request::parameters::BadParameter,
    response::{JSON_LINES, prepare_for_streaming, uncached_response},
};
use rollcall_types::NodeId;
use serde::Serialize;
use std::{future::pending, pin::pin, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, MissedTickBehavior, interval_at, sleep},
};

/// Only a write reveals that the caller has disconnected.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// A caller that reads nothing for this long loses its stream.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of lines buffered between the stream's task and the socket.
const BUFFERED_LINES_MAX: usize = 16;

const SHUTTING_DOWN: &str = "The node is shutting down.";
const ACCESS_LOST: &str = "The credentials are no longer valid, or no longer allow this stream.";
const ACCESS_UNVERIFIED: &str = "The node cannot verify the credentials again. Open a new stream.";
const SOURCE_CLOSED: &str = "The node has stopped the stream.";

/// What differs between the kinds of live streams.
pub(super) struct LiveStream<T, L> {
    /// The audit record's object and detail.
    pub(super) audit: (&'static str, String),
    /// The message of the first line.
    pub(super) started: String,
    pub(super) duration: Option<Duration>,
    pub(super) to_line: fn(T, &NodeNames) -> L,
}

impl<T: Send + 'static, L: Serialize + 'static> LiveStream<T, L> {
    /// Records the stream in the audit log, awaits `start`, and returns the streaming response. HEAD starts nothing.
    pub(super) async fn open(
        self,
        call: &Call<'_>,
        request: &Request,
        start: impl Future<Output = Result<BoxStream<'static, LiveEvent<T>>, LiveStreamError>>,
    ) -> Result<Response<Body>, Problem> {
        let shutting_down = call.deps.shutting_down.clone();
        if *shutting_down.borrow() {
            return Err(StatusError::NotReady.into());
        }

        let permit = call.worker.live_stream_permits.try_acquire().ok_or(Problem::TOO_MANY_LIVE_STREAMS)?;
        let mut response = into_buffered(uncached_response(StatusCode::OK, JSON_LINES, Bytes::new()));
        if *request.method() == Method::HEAD {
            return Ok(response);
        }

        let reader = call.stream_reader(request);

        // A new audit action would need a new stored format, so both kinds are recorded as subscriptions.
        call.record_audit(AuditAction::Subscribe, self.audit.0, &self.audit.1).await.map_err(|problem| {
            problem.with_detail("the stream was not started, because the audit log cannot record it without a quorum")
        })?;

        let events = call.in_runtime(start).await.map_err(|error| start_problem(request, error))?;
        let (sender, receiver) = mpsc::channel(BUFFERED_LINES_MAX);
        let pump = Pump { stream: self, names: NodeNames::new(call), reader, shutting_down, _permit: permit, sender };

        // The task exits when the stream ends or the response is dropped.
        let _task = call.deps.runtime.spawn(pump.run(events));
        prepare_for_streaming(&mut response, request);
        Ok(response.set_body(Body::File(receiver)))
    }
}

fn start_problem(request: &Request, error: LiveStreamError) -> Problem {
    match error {
        LiveStreamError::InvalidFilter(why) => {
            with_cause(request, BadParameter::Invalid("use another topic filter").into(), &why)
        }
        LiveStreamError::TooMany => Problem::TOO_MANY_LIVE_STREAMS
            .with_detail("too many packet traces or subscriptions are running; stop one, or retry later"),
        LiveStreamError::Unavailable => Problem::from(StatusError::NotReady)
            .with_detail("this node is not serving clients, or the other nodes did not respond in time; retry later"),
    }
}

struct Pump<T, L> {
    stream: LiveStream<T, L>,
    names: NodeNames,
    reader: StreamReader,
    shutting_down: watch::Receiver<bool>,
    /// Dropped before `sender`, so that a caller who sees the end of a stream can open the next one.
    _permit: Permit,
    sender: mpsc::Sender<Result<Bytes, StreamTruncated>>,
}

impl<T, L: Serialize> Pump<T, L> {
    async fn run(mut self, events: BoxStream<'static, LiveEvent<T>>) {
        if let Some(why) = self.forward(events).await {
            self.send(notice("ended", &why)).await;
        }
    }

    /// Returns why the stream has ended, or `None` if the caller no longer reads it.
    async fn forward(&mut self, mut events: BoxStream<'static, LiveEvent<T>>) -> Option<String> {
        let mut expiry = pin!(expire_after(self.stream.duration));
        let mut heartbeat = interval_at(Instant::now() + HEARTBEAT_INTERVAL, HEARTBEAT_INTERVAL);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.send(notice("started", &self.stream.started)).await?;

        for node in self.names.down_nodes() {
            self.send(self.unanswered_notice(*node)).await?;
        }

        loop {
            let event = tokio::select! {
                biased;
                () = self.sender.closed() => return None,
                () = until_true(&mut self.shutting_down) => return Some(SHUTTING_DOWN.to_owned()),
                why = &mut expiry => return Some(why),
                _ = heartbeat.tick() => None,
                event = events.next() => Some(event.unwrap_or_else(|| LiveEvent::Ended(SOURCE_CLOSED.to_owned()))),
            };

            let line = match event {
                None => Bytes::from_static(b"\n"),
                Some(LiveEvent::Item(item)) => json_line(&(self.stream.to_line)(item, &self.names)),
                Some(LiveEvent::Dropped(count)) => {
                    notice("dropped", &format!("Entries arrived faster than they were read. Dropped: {count}."))
                }
                Some(LiveEvent::Unanswered(node)) => self.unanswered_notice(node),
                Some(LiveEvent::Ended(why)) => return Some(why),
            };

            match self.reader.check_access().await {
                Ok(()) => {}
                Err(AccessLost::Denied(_)) => return Some(ACCESS_LOST.to_owned()),
                Err(AccessLost::Unverified(_)) => return Some(ACCESS_UNVERIFIED.to_owned()),
            }

            self.send(line).await?;
        }
    }

    fn unanswered_notice(&self, node: NodeId) -> Bytes {
        let name = self.names.node_name(Some(node));
        notice("unanswered", &format!("Node {name} does not respond, so its entries are missing."))
    }

    async fn send(&self, line: Bytes) -> Option<()> {
        self.sender.send_timeout(Ok(line), SEND_TIMEOUT).await.ok()
    }
}

async fn expire_after(duration: Option<Duration>) -> String {
    let Some(duration) = duration else { return pending().await };
    sleep(duration).await;
    format!("The time limit of {} s is reached.", duration.as_secs())
}

/// Also returns if the sender is gone, because the node has then stopped.
async fn until_true(flag: &mut watch::Receiver<bool>) {
    drop(flag.wait_for(|is_set| *is_set).await);
}

fn notice(notice: &str, message: &str) -> Bytes {
    json_line(&Notice { notice: notice.to_owned(), message: message.to_owned() })
}

fn json_line(value: &impl Serialize) -> Bytes {
    // Serializing strings and numbers cannot fail.
    let mut line = serde_json::to_vec(value).unwrap_or_default();
    line.push(b'\n');
    line.into()
}
