//! Sends records to an HTTP endpoint as CloudEvents.

mod client;
mod dates;
mod event;
mod excerpt;
mod stragglers;
mod tunnel;

pub use client::RESPONSE_LABEL;
pub use stragglers::Straggler;

use crate::{
    context::Context,
    dial::tls_config,
    pipeline::{Exclusive, Pipeline, SEND_TIME_MAX},
};
use async_trait::async_trait;
use client::Client;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use rollcall_resources::integration::{
    BatchOutcome, ConnectorError, HttpMode, HttpSinkSettings, RecordOutcome, Sink, SinkRecord,
};
use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};
use stragglers::Stragglers;
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};

/// A request that timed out is split into more parts than two, because each further step costs another timeout.
const PARTS_AFTER_TIMEOUT: usize = 8;
/// A first attempt continues past this many unavailable records for each that it has delivered, up to the limit.
const FAILURES_PER_DELIVERY: usize = 8;
const FAILURES_MAX: usize = 64;
/// How long connections are kept while records are unavailable. Otherwise each failing key would cost a handshake.
const FAILING_CLIENT_LIFETIME: Duration = Duration::from_secs(1);
/// In batch mode, a rate limit counts as shared when this many keys get it singly.
const RATE_LIMIT_PROBES: usize = 3;
const SUSPECTS_MAX: usize = 100_000;

#[must_use]
pub fn sink(settings: &HttpSinkSettings, context: Context) -> Box<dyn Sink> {
    new_sink(settings, context, Stragglers::default())
}

/// Like [`sink`], but a batch does not wait for its stragglers. The caller must receive them after each batch.
#[must_use]
pub fn sink_with_stragglers(
    settings: &HttpSinkSettings,
    context: Context,
) -> (Box<dyn Sink>, mpsc::Receiver<Straggler>) {
    let (sender, receiver) = mpsc::channel(usize::from(settings.concurrency).max(1));
    (new_sink(settings, context, Stragglers::sent_to(sender)), receiver)
}

fn new_sink(settings: &HttpSinkSettings, context: Context, stragglers: Stragglers) -> Box<dyn Sink> {
    Box::new(HttpSink {
        settings: settings.clone(),
        source: event::source(&context),
        context,
        client: None,
        secrets_generation: 0,
        events_per_request: usize::MAX,
        suspects: HashMap::new(),
        stragglers,
    })
}

enum Probe {
    /// The endpoint has accepted the record at this position alone.
    Accepted(usize),
    /// The request continues in the background, and the next batches are sent singly.
    Straggling,
    Failed,
}

struct HttpSink {
    settings: HttpSinkSettings,
    context: Context,
    /// The CloudEvents attribute `source`.
    source: String,
    /// Dropped after an error, so that the next attempt reads the secret files again.
    client: Option<Arc<Client>>,
    /// A working client is dropped too when this changes, because an expired certificate may cause no error but a 400.
    secrets_generation: u64,
    /// The limit in batch mode. A rejection halves it, which isolates the bad record; a success doubles it.
    events_per_request: usize,
    /// The limits for the records of requests that found the endpoint unavailable, by sequence number. Such a request
    /// can end the call, and the next batch may start with other records.
    suspects: HashMap<u64, usize>,
    stragglers: Stragglers,
}

impl HttpSink {
    async fn send_singly(&mut self, client: &Arc<Client>, batch: &[SinkRecord]) -> BatchOutcome {
        let concurrency = usize::from(self.settings.concurrency);
        let largest = batch.iter().map(SinkRecord::size).max().unwrap_or_default();
        let threshold = self.stragglers.threshold(concurrency, largest);
        let mut delivered = 0;
        let mut failed = 0;

        let mut must_stop = false;
        let deadline = Instant::now() + SEND_TIME_MAX;
        let mut pipeline = Pipeline::new(batch, Exclusive::Key);

        let mut in_flight = FuturesUnordered::new();
        let mut error: Option<ConnectorError> = None;
        loop {
            while !must_stop
                && failed <= FAILURES_MAX.min(delivered * FAILURES_PER_DELIVERY)
                && in_flight.len() < concurrency
                && Instant::now() < deadline
                && let Some((index, record)) = pipeline.start()
            {
                let request = match self.settings.mode {
                    HttpMode::Binary => event::binary(&self.source, record),
                    HttpMode::Batch => Ok(event::batch(&self.source, std::iter::once(record)).0),
                    HttpMode::Structured => Ok(event::structured(&self.source, record)),
                };

                match request {
                    Ok(request) => {
                        let client = client.clone();
                        let parts = record.request.clone();
                        let size = record.size();
                        let post = async move { client.post(request, parts.as_ref(), size).await };
                        in_flight.push(self.stragglers.track(index, post));
                    }
                    Err(reason) => pipeline.settle(index, RecordOutcome::Rejected(reason)),
                }
            }

            let next = timeout(threshold, in_flight.next()).await;
            let (index, result) = match next {
                Ok(Some(response)) => response,
                Err(_) if !self.stragglers.detach(&mut in_flight, concurrency) => continue,
                Ok(None) | Err(_) => break,
            };
            delivered += usize::from(matches!(result, Ok(RecordOutcome::Delivered)));

            if let Some(new) = possible_outage(&result) {
                failed += 1;
                let is_about_endpoint = new.is_rate_limit || (result.is_err() && new.retry_after.is_none());
                must_stop |= is_about_endpoint || !self.stragglers.is_enabled();
                // A rate limit wins, and then the longest Retry-After.
                let rank = |one: &ConnectorError| (one.is_rate_limit && one.retry_after.is_some(), one.retry_after);
                error = error.filter(|old| rank(old) >= rank(&new)).or(Some(new));
            }

            pipeline.settle(index, record_outcome(result));
        }

        pipeline.finish(error)
    }

    async fn send_batched(&mut self, client: &Arc<Client>, batch: &[SinkRecord]) -> BatchOutcome {
        let deadline = Instant::now() + SEND_TIME_MAX;
        let mut records = vec![RecordOutcome::Unsettled; batch.len()];
        let mut error = None;
        let mut remaining: VecDeque<_> = batch.iter().enumerate().collect();
        while let Some(&(position, first)) = remaining.front()
            && error.is_none()
            && Instant::now() < deadline
        {
            let limit_of = |record: &SinkRecord| self.suspects.get(&record.sequence).copied().unwrap_or(usize::MAX);
            let limit = limit_of(first);
            let next = remaining.iter().take(self.events_per_request.min(limit)).map(|(_, record)| *record);
            let next: Vec<_> =
                next.take_while(|record| record.request == first.request && limit_of(record) == limit).collect();
            let (request, count) = event::batch(&self.source, next.iter().copied());
            let largest = next.iter().copied().take(count).map(SinkRecord::size).max().unwrap_or_default();

            let began = Instant::now();
            let owned = client.clone();
            let parts = first.request.clone();
            let post = async move { owned.post(request, parts.as_ref(), largest).await };
            let post = self.stragglers.track(position, post);

            let concurrency = usize::from(self.settings.concurrency);
            let indexes: Vec<usize> = remaining.iter().take(count).map(|(index, _)| *index).collect();
            let Some(result) = self.stragglers.await_batch(post, indexes, concurrency, client.timeout).await else {
                return BatchOutcome { records, error: None };
            };

            error = possible_outage(&result);
            if let Some(error) = error.as_mut().filter(|error| count > 1 && !error.is_rate_limit) {
                // The delay may be meant for one record, which splitting the request finds.
                error.retry_after = None;
            }

            let outcome = record_outcome(result);
            let has_timed_out = matches!(outcome, RecordOutcome::Unavailable(_)) && began.elapsed() >= client.timeout;
            if has_timed_out && self.stragglers.is_enabled() {
                self.stragglers.isolate(client.timeout);
            } else {
                self.update_suspects(&next[..count], &outcome, has_timed_out);
            }

            match outcome {
                RecordOutcome::Delivered => {
                    remaining.drain(..count).for_each(|(position, _)| records[position] = RecordOutcome::Delivered);
                    self.events_per_request = self.events_per_request.saturating_mul(2);
                }
                RecordOutcome::Unsettled => {}
                RecordOutcome::Unavailable(reason) if error.as_ref().is_some_and(|one| one.is_rate_limit) => {
                    if next[..count].iter().all(|record| record.key == first.key) {
                        records[position] = RecordOutcome::Unavailable(reason);
                        continue;
                    }

                    let probe = self.probe(client, first_of_each_key(&remaining)).await;
                    match probe {
                        Probe::Accepted(accepted) => {
                            remaining.retain(|(index, _)| *index != accepted);
                            records[accepted] = RecordOutcome::Delivered;
                            error = None;
                        }
                        Probe::Straggling => return BatchOutcome { records, error: None },
                        Probe::Failed => {}
                    }
                }
                RecordOutcome::Unavailable(_) if count > 1 => {
                    // An error that names no record makes all keys back off, so the first attempts split at once.
                    error = error.filter(|_| has_timed_out || !self.stragglers.is_enabled());
                }
                _ if count > 1 => self.events_per_request = count / 2,
                outcome => {
                    remaining.pop_front();
                    if !outcome.is_settled() {
                        remaining.retain(|(_, record)| record.key != first.key);
                    }
                    records[position] = outcome;
                }
            }
        }

        if remaining.len() == batch.len() && error.is_none() {
            error = Some(ConnectorError::new("the endpoint rejected a batch; retrying with smaller batches"));
        }

        BatchOutcome { records, error }
    }

    /// Tests whether a rate limit is shared.
    async fn probe(&mut self, client: &Arc<Client>, candidates: Vec<(usize, &SinkRecord)>) -> Probe {
        let step = candidates.len().div_ceil(RATE_LIMIT_PROBES).max(1);
        let concurrency = usize::from(self.settings.concurrency);
        let began = Instant::now();
        for index in (0..candidates.len()).rev().step_by(step) {
            let (position, record) = candidates[index];
            let (request, _) = event::batch(&self.source, std::iter::once(record));
            let owned = client.clone();
            let parts = record.request.clone();

            let size = record.size();
            let post = self.stragglers.track(position, async move { owned.post(request, parts.as_ref(), size).await });
            let result = self.stragglers.await_batch(post, vec![position], concurrency, client.timeout).await;
            match result {
                None => return Probe::Straggling,
                Some(Ok(RecordOutcome::Delivered)) => {
                    self.suspects.remove(&record.sequence);
                    return Probe::Accepted(position);
                }
                Some(_) if began.elapsed() >= client.timeout => break,
                Some(_) => {}
            }
        }

        Probe::Failed
    }

    fn update_suspects(&mut self, sent: &[&SinkRecord], outcome: &RecordOutcome, has_timed_out: bool) {
        if outcome.is_settled() {
            for record in sent {
                self.suspects.remove(&record.sequence);
            }
        } else if matches!(outcome, RecordOutcome::Unavailable(_)) {
            if self.suspects.len() >= SUSPECTS_MAX {
                self.suspects.clear();
            }

            let limit = sent.len().div_ceil(if has_timed_out { PARTS_AFTER_TIMEOUT } else { 2 });
            self.suspects.extend(sent.iter().map(|record| (record.sequence, limit)));

            if has_timed_out {
                self.events_per_request = 1;
            }
        }
    }
}

fn first_of_each_key<'a>(records: &VecDeque<(usize, &'a SinkRecord)>) -> Vec<(usize, &'a SinkRecord)> {
    let mut keys = HashSet::new();
    records.iter().copied().filter(|&(_, record)| keys.insert(record.key.as_str())).collect()
}

/// `Retry-After` may be due to this record, so other keys must be able to pass it.
fn record_outcome(result: Result<RecordOutcome, ConnectorError>) -> RecordOutcome {
    match result {
        Ok(outcome) => outcome,
        Err(error) if error.retry_after.is_some() => RecordOutcome::Unavailable(error.message),
        Err(_) => RecordOutcome::Unsettled,
    }
}

/// A timeout, a rate limit or a gateway error may be due to the record or to the endpoint, so it counts against both.
fn possible_outage(result: &Result<RecordOutcome, ConnectorError>) -> Option<ConnectorError> {
    match result {
        Ok(RecordOutcome::Unavailable(reason)) => Some(ConnectorError::new(reason.clone())),
        Ok(_) => None,
        Err(error) => Some(error.clone()),
    }
}

#[async_trait]
impl Sink for HttpSink {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        // A new client reports unreadable secrets, and picks up rotated ones.
        let client = self.client.insert(Arc::new(Client::new(&self.settings, &self.context)?));
        client.check(tls_config(&client.target, self.settings.tls.as_ref(), &self.context)?).await
    }

    async fn send(&mut self, batch: &[SinkRecord]) -> BatchOutcome {
        let generation = self.context.secrets.generation();
        if std::mem::replace(&mut self.secrets_generation, generation) != generation {
            self.client = None;
        }

        let client =
            match self.client.take().map_or_else(|| Client::new(&self.settings, &self.context).map(Arc::new), Ok) {
                Ok(client) => client,
                Err(error) => return BatchOutcome::failed(error),
            };
        let outcome = match self.settings.mode {
            HttpMode::Batch if !self.stragglers.is_isolating() => self.send_batched(&client, batch).await,
            HttpMode::Binary | HttpMode::Structured | HttpMode::Batch => self.send_singly(&client, batch).await,
        };
        let is_working = outcome.error.is_none() && outcome.records.iter().any(RecordOutcome::is_settled);
        let have_keys_failed = outcome.records.iter().any(|one| matches!(one, RecordOutcome::Unavailable(_)));
        let is_kept = is_working || (have_keys_failed && client.created.elapsed() < FAILING_CLIENT_LIFETIME);
        self.client = is_kept.then_some(client);
        outcome
    }
}
