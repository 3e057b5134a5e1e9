//! Runs one source: publishes each batch from the external system, and only then acknowledges it there.

mod dead_letters;
mod flow;
mod host;
mod retained_check;
mod status;
mod wait_budget;
mod waits;

pub use host::{Dispatched, RetainedTopics, SourceHost, client_id_of as source_client_id};
pub(crate) use host::{QUOTA_TIMEOUT, group_of, run};

use crate::{
    Clock,
    backoff::Backoff,
    source_limits::{FetchSize, SourceLimits},
};
use flow::SourceFlow;
use futures_util::future::{Either, join_all, ready};
use retained_check::RetainedCheck;
use rollcall_inbox::{Health, counted_bytes};
use rollcall_resources::integration::{
    CompiledSource, ConnectorError, POINT_TO_POINT_DROPPED, Source, SourceDeadLetter, SourceOptions, SourceRecord,
    SourceTarget,
};
use rollcall_session::PublishOutcome;
use rollcall_types::{Message, RetainedVersion};
use status::{REPORT_INTERVAL, Status, report_if_stalled};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use waits::Waits;

/// Replaces a connection that hangs. The connectors' own timeouts are shorter.
const CALL_TIMEOUT: Duration = Duration::from_secs(600);
const NO_RESPONSE: &str = "the other system does not respond";
const DEAD_LETTERS_FULL: &str =
    "the dead letters are full; run `rollcall sources retry-dead-letters` or `rollcall sources remove-dead-letters`";
pub(crate) const CLUSTER_UNAVAILABLE: &str = "cannot publish: the cluster is unavailable";

struct Consumer {
    host: Arc<dyn SourceHost>,
    settings: Arc<CompiledSource>,
    limits: SourceLimits,
    status: Status,
    clock: Clock,
    /// Those of the current batch.
    dead_letters: Vec<SourceDeadLetter>,
    flow: SourceFlow,
    waits: Waits,
    fetch_size: FetchSize,
    has_started: bool,
    connect_backoff: Backoff,
    publish_backoff: Backoff,
}

/// Consumes from the connections that `connect` returns, until the future is dropped.
pub async fn consume(
    host: Arc<dyn SourceHost>,
    mut connect: impl FnMut() -> Box<dyn Source> + Send,
    clock: Clock,
    name: Arc<str>,
    settings: Arc<CompiledSource>,
    limits: SourceLimits,
) {
    let stored = host.stored();
    let flow = SourceFlow::new(host.clone(), &limits, settings.published_filters());
    let mut consumer = Consumer {
        host: host.clone(),
        settings,
        limits,
        status: Status::new(host.clone(), name),
        clock: clock.clone(),
        dead_letters: Vec::new(),
        flow,
        waits: Waits::new(),
        fetch_size: FetchSize::new(),
        has_started: stored.health == Health::Connected || stored.moved + stored.dropped > 0,
        connect_backoff: clock.backoff(),
        publish_backoff: clock.backoff(),
    };

    loop {
        host.confirm().await;

        let result = consumer.use_connection(connect()).await;
        consumer.status.store_counts().await;
        if let Err(ConnectorError { message, retry_after, .. }) = result {
            host.store_health(Health::Failing(message)).await;
            sleep(consumer.connect_backoff.next(retry_after)).await;
        }
    }
}

async fn call<T>(
    host: &dyn SourceHost,
    call: impl Future<Output = Result<T, ConnectorError>>,
) -> Result<T, ConnectorError> {
    let result = report_if_stalled(host, NO_RESPONSE, timeout(CALL_TIMEOUT, call)).await;
    result.map_err(|_| ConnectorError::new(NO_RESPONSE))?
}

/// What an outcome means for a record.
pub(crate) enum Verdict {
    Published,
    Drop(&'static str),
    Retry(&'static str),
}

pub(crate) fn verdict(outcome: PublishOutcome) -> Verdict {
    match outcome {
        PublishOutcome::Accepted { .. } => Verdict::Published,
        PublishOutcome::NoReceiver => Verdict::Drop("the addressed client has no session"),
        PublishOutcome::NotAuthorized => Verdict::Drop("the source may not publish to this topic"),
        PublishOutcome::RetainedLimit => Verdict::Drop("a limit on retained messages is reached"),
        PublishOutcome::OverQuota { .. } => Verdict::Retry("cannot publish: clients use the whole quota"),
        PublishOutcome::SpoolFull => Verdict::Retry("cannot publish: the spool of a sink is full"),
        PublishOutcome::QueueFull { .. } => Verdict::Retry("cannot publish: a subscriber's queue is full"),
        PublishOutcome::Failed | PublishOutcome::Unavailable { .. } => Verdict::Retry(CLUSTER_UNAVAILABLE),
    }
}

impl Consumer {
    /// Returns `Ok` if the source should connect again with larger fetches.
    async fn use_connection(&mut self, mut source: Box<dyn Source>) -> Result<(), ConnectorError> {
        source.configure(SourceOptions { has_started: self.has_started, fetch_bytes_max: self.fetch_size.bytes });
        let mut retained_check = RetainedCheck::new(&self.settings, &*self.host);
        loop {
            let started = Instant::now();
            let received = call(&*self.host, source.receive()).await;
            self.status.record_report(source.take_report());
            let mut records = received.inspect_err(|_| self.fetch_size.record_failure(started.elapsed()))?;
            self.has_started = true;
            records.extend(retained_check.next_clears(&self.settings, &*self.host, &mut *source, records.len()).await);

            if records.is_empty() {
                self.status.publish_problem = None;
                self.status.acknowledge_problem = None;
                self.status.store_counts().await;
                self.status.store().await;
                self.connect_backoff.reset();
                continue;
            }

            let (messages, records): (Vec<_>, Vec<_>) =
                records.into_iter().filter_map(|record| self.convert(record)).unzip();
            self.assign_versions().await;
            self.publish_all(&messages, &records).await;

            // Counted first, so that a failover leaves no acknowledged record or dead letter uncounted.
            self.status.store_counts().await;

            if !self.dead_letters.is_empty() {
                self.wait_for_dead_letter_space().await;

                let letters = self.dead_letters.drain(..).map(SourceDeadLetter::encode).collect();
                let stored = self.host.store_dead_letters(letters);
                report_if_stalled(&*self.host, CLUSTER_UNAVAILABLE, stored).await;
            }

            let acknowledged = call(&*self.host, source.acknowledge()).await;
            self.status.acknowledge_problem = acknowledged.as_ref().err().map(|error| error.message.clone());
            acknowledged?;
            self.status.store().await;
            self.connect_backoff.reset();

            let bytes = messages.iter().map(|message| counted_bytes(message) as usize).sum();

            // An MQTT broker pushes its messages, so a new connection would change nothing.
            if self.fetch_size.record_received(bytes) && !matches!(self.settings.target, SourceTarget::Mqtt(_)) {
                return Ok(());
            }
        }
    }

    /// The other system keeps the unacknowledged records meanwhile.
    async fn wait_for_dead_letter_space(&mut self) {
        while !self.host.has_room_for_dead_letters() {
            self.status.publish_problem = Some(DEAD_LETTERS_FULL.to_owned());
            self.status.store().await;
            sleep(REPORT_INTERVAL).await;
        }

        self.status.publish_problem.take_if(|problem| problem == DEAD_LETTERS_FULL);
    }

    /// Returns the record too, because its publish may still be rejected.
    fn convert(&mut self, record: SourceRecord) -> Option<(Arc<Message>, SourceRecord)> {
        match self.settings.message(record.clone()).and_then(|message| self.limits.check(message)) {
            Ok(message) => Some((Arc::new(message), record)),
            Err(reason) => {
                self.reject(record, reason);
                None
            }
        }
    }

    /// Counts a record that cannot be published, and makes it a dead letter.
    fn reject(&mut self, record: SourceRecord, reason: String) {
        self.status.record_drop(&record.topic, record.offset, &reason);
        if reason != POINT_TO_POINT_DROPPED {
            let letter = SourceDeadLetter { failed_at_ms: self.clock.unix_ms(), reason, record, is_truncated: false };
            self.dead_letters.push(letter);
        }
    }

    /// Lets a retry of the new dead letters detect newer retained state. This precedes the publishes of the batch, so
    /// that they count as newer. A letter that fails again keeps its version.
    async fn assign_versions(&mut self) {
        if self.host.is_retry() || !self.dead_letters.iter().any(|letter| self.settings.retains(&letter.record)) {
            return;
        }
        let begun = report_if_stalled(&*self.host, CLUSTER_UNAVAILABLE, self.host.begin_generation()).await;
        for (position, letter) in (0..).zip(&mut self.dead_letters) {
            letter.record.retained_version = begun.map(|generation| RetainedVersion { generation, position });
        }
    }

    /// Publishes the messages in order. After a failure it continues with the first one that was not acknowledged.
    async fn publish_all(&mut self, mut messages: &[Arc<Message>], mut records: &[SourceRecord]) {
        let host = self.host.clone();
        self.flow.record_batch(messages);

        let mut is_retry = false;
        while !messages.is_empty() {
            if let Some(queue) = host.queue_limits() {
                self.flow.window.resize(queue.messages, queue.bytes);
            }

            self.flow.wait_until_open(messages, &mut self.waits).await;
            let started = Instant::now();
            host.stop_if_deposed().await;

            // A failure may be known only after later messages have succeeded, and each retry would repeat those.
            let next = if is_retry { &messages[..1] } else { messages };
            let outcomes = report_if_stalled(&*host, CLUSTER_UNAVAILABLE, self.publish_window(next, records)).await;
            let (settled, failure) = self.settle(records, outcomes);
            messages = &messages[settled..];
            records = &records[settled..];
            is_retry = failure.is_some();

            if settled > 0 {
                self.publish_backoff.reset();
            }

            let (problem, delay) = match failure {
                None => (None, None),
                Some((PublishOutcome::OverQuota { retry_after_ms }, problem)) => {
                    sleep(Duration::from_millis(retry_after_ms)).await;
                    self.waits.record(started, problem.to_owned());
                    (None, None)
                }
                Some((_, problem)) => (Some(problem), Some(self.publish_backoff.next(None))),
            };

            self.status.publish_problem = problem.map(str::to_owned).or_else(|| self.waits.problem());
            self.status.store().await;

            if let Some(delay) = delay {
                sleep(delay).await;
            }
        }
    }

    /// Publishes the first messages, and returns their outcomes.
    async fn publish_window(&mut self, messages: &[Arc<Message>], records: &[SourceRecord]) -> Vec<PublishOutcome> {
        let started = Instant::now();
        let mut in_flight = Vec::new();
        for (message, record) in messages.iter().zip(records) {
            let mut dispatched = self.host.publish(message, record.retained_version).await;

            // The retained store may never accept it, but the current subscribers can still get the message.
            if matches!(dispatched, Dispatched::Complete(PublishOutcome::RetainedLimit)) {
                self.status.record_unretained(&message.topic);
                dispatched =
                    self.host.publish(&Arc::new(Message { retain: false, ..Message::clone(message) }), None).await;
            }

            self.flow.window.add(message);

            let (must_retry, outcome) = match dispatched {
                Dispatched::Complete(outcome) => {
                    (matches!(verdict(outcome), Verdict::Retry(_)), Either::Left(ready(outcome)))
                }
                Dispatched::Pending(outcome) => (false, Either::Right(outcome)),
            };
            in_flight.push(outcome);

            if must_retry || !self.flow.window.is_open() || started.elapsed() >= REPORT_INTERVAL {
                break;
            }
        }

        join_all(in_flight).await
    }

    /// Counts the messages before the first one that needs a retry. Returns their number, and the failure of that one.
    fn settle(
        &mut self,
        records: &[SourceRecord],
        outcomes: Vec<PublishOutcome>,
    ) -> (usize, Option<(PublishOutcome, &'static str)>) {
        for (position, (record, outcome)) in records.iter().zip(&outcomes).enumerate() {
            match verdict(*outcome) {
                Verdict::Published => self.status.published += 1,
                Verdict::Drop(problem) => self.reject(record.clone(), problem.to_owned()),
                Verdict::Retry(problem) => return (position, Some((*outcome, problem))),
            }
        }

        (outcomes.len(), None)
    }
}
