//! A scripted target behind a link that all its connections share.

use async_trait::async_trait;
use parking_lot::Mutex;
use rollcall_integration::Straggler;
use rollcall_resources::integration::{
    BatchOutcome, ConnectorError, RecordOutcome, Sink, SinkRecord, transfer_timeout,
};
use std::{collections::HashSet, sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

const TIMEOUT: Duration = Duration::from_secs(8);
const LATENCY: Duration = Duration::from_millis(5);
/// Connections take turns on the link, with this many bytes each.
const SEGMENT_BYTES: usize = 4_096;
const STRAGGLER_THRESHOLD: Duration = Duration::from_millis(250);
const STRAGGLER_DELAY: Duration = Duration::from_secs(7);
const CONCURRENCY: usize = 8;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Mode {
    #[default]
    Up,
    Down,
    Silent,
    /// Stores the records, but does not respond.
    LosesResponses,
    /// Like an HTTP endpoint without its database.
    RefusesAll,
}

type Respond = Box<dyn FnMut(&SinkRecord) -> RecordOutcome + Send>;

#[derive(Default)]
pub(super) struct Script {
    pub(super) mode: Mode,
    pub(super) bytes_per_second: Option<usize>,
    /// As with HTTP, failing records take this long, fail the batch, and end it when they occupy all connections.
    pub(super) failure_time: Option<Duration>,
    /// Part of the error of such a batch.
    pub(super) retry_after: Option<Duration>,
    pub(super) is_rate_limit: bool,
    /// Selects the records whose first attempt outlasts its batch.
    pub(super) straggles: Option<fn(&SinkRecord) -> bool>,
    /// The whole batch of such a record is one request.
    pub(super) is_batch_mode: bool,
    /// Counts those requests.
    pub(super) stragglers: usize,
    respond: Option<Respond>,
    /// Keys and sequence numbers, in the order of arrival.
    pub(super) stored: Vec<(String, u64)>,
    pub(super) batches: usize,
}

#[derive(Clone, Default)]
pub(super) struct Target {
    pub(super) script: Arc<Mutex<Script>>,
    link: Arc<tokio::sync::Mutex<()>>,
}

impl Target {
    pub(super) fn with_stragglers(&self) -> (Box<dyn Sink>, mpsc::Receiver<Straggler>) {
        let (stragglers, receiver) = mpsc::channel(CONCURRENCY);
        (Box::new(WithStragglers { target: self.clone(), stragglers }), receiver)
    }

    pub(super) fn set_mode(&self, mode: Mode) {
        self.script.lock().mode = mode;
    }

    /// Responds with `outcome` to the selected records, and stores the others.
    pub(super) fn fail(&self, outcome: RecordOutcome, mut selects: impl FnMut(&SinkRecord) -> bool + Send + 'static) {
        self.respond_with(move |record| if selects(record) { outcome.clone() } else { RecordOutcome::Delivered });
    }

    pub(super) fn respond_with(&self, respond: impl FnMut(&SinkRecord) -> RecordOutcome + Send + 'static) {
        self.script.lock().respond = Some(Box::new(respond));
    }

    pub(super) fn recover(&self) {
        let mut script = self.script.lock();
        script.mode = Mode::Up;
        script.respond = None;
    }

    pub(super) fn count(&self) -> usize {
        self.script.lock().stored.len()
    }

    pub(super) fn count_of(&self, key: &str) -> usize {
        self.script.lock().stored.iter().filter(|(other, _)| other == key).collect::<HashSet<_>>().len()
    }

    async fn exchange(&self, batch: &[SinkRecord]) -> BatchOutcome {
        let rate = self.script.lock().bytes_per_second;
        if let Some(rate) = rate {
            let bytes: usize = batch.iter().map(SinkRecord::size).sum();
            for sent in (0..bytes).step_by(SEGMENT_BYTES) {
                let _turn = self.link.lock().await;
                sleep(Duration::from_secs_f64(SEGMENT_BYTES.min(bytes - sent) as f64 / rate as f64)).await;
            }
        }

        sleep(LATENCY).await;
        let Some(outcome) = self.receive(batch) else { return std::future::pending().await };
        let failure_time = self.script.lock().failure_time.filter(|_| outcome.error.is_some());
        sleep(failure_time.unwrap_or(LATENCY)).await;
        outcome
    }

    fn receive(&self, batch: &[SinkRecord]) -> Option<BatchOutcome> {
        let mut script = self.script.lock();
        script.batches += 1;

        let mode = match script.mode {
            Mode::Down => return Some(BatchOutcome::failed(ConnectorError::new("connection refused"))),
            Mode::Silent => return None,
            mode => mode,
        };

        let mut records = Vec::new();
        let mut failed = HashSet::new();
        for record in batch {
            assert_eq!(record.record.message.topic, record.sequence.to_string(), "the sequence number has changed");

            if script.failure_time.is_some() && failed.len() == CONCURRENCY {
                break;
            }

            let outcome = match mode {
                _ if failed.contains(&record.key) => RecordOutcome::Unsettled,
                Mode::RefusesAll => RecordOutcome::Refused("500".into()),
                _ => script.respond.as_mut().map_or(RecordOutcome::Delivered, |respond| respond(record)),
            };

            if outcome == RecordOutcome::Delivered {
                script.stored.push((record.key.clone(), record.sequence));
            } else if !outcome.is_settled() {
                failed.insert(&record.key);
            }

            records.push(outcome);
        }

        let error = (script.failure_time.is_some() && !failed.is_empty()).then(|| ConnectorError {
            message: "unavailable".into(),
            retry_after: script.retry_after,
            is_rate_limit: script.is_rate_limit,
        });

        (mode != Mode::LosesResponses).then_some(BatchOutcome { records, error })
    }
}

#[async_trait]
impl Sink for Target {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        self.send(&[]).await.error.map_or(Ok(()), Err)
    }

    async fn send(&mut self, batch: &[SinkRecord]) -> BatchOutcome {
        let limit = transfer_timeout(TIMEOUT, batch.iter().map(SinkRecord::size).max().unwrap_or_default());
        let outcome = timeout(limit, self.exchange(batch)).await;
        outcome.unwrap_or_else(|_| BatchOutcome::failed(ConnectorError::new("timed out")))
    }
}

/// Ends a batch when stragglers occupy all connections.
struct WithStragglers {
    target: Target,
    stragglers: mpsc::Sender<Straggler>,
}

impl WithStragglers {
    fn detach(&self, batch: &[SinkRecord], indexes: Vec<usize>) {
        let late: Vec<_> = indexes.iter().map(|index| batch[*index].clone()).collect();
        let mut target = self.target.clone();
        target.script.lock().stragglers += 1;

        let request = async move {
            sleep(STRAGGLER_DELAY).await;
            target.send(&late).await
        };
        assert!(self.stragglers.try_send(Straggler { indexes, outcome: Box::pin(request) }).is_ok());
    }
}

#[async_trait]
impl Sink for WithStragglers {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        self.target.check().await
    }

    async fn send(&mut self, batch: &[SinkRecord]) -> BatchOutcome {
        let straggles = self.target.script.lock().straggles;
        let Some(straggles) = straggles.filter(|straggles| batch.iter().any(straggles)) else {
            return self.target.send(batch).await;
        };

        let is_batch_mode = self.target.script.lock().is_batch_mode;
        if is_batch_mode {
            sleep(STRAGGLER_THRESHOLD).await;
            self.detach(batch, (0..batch.len()).collect());
            return BatchOutcome::default();
        }

        let mut slow = Vec::<usize>::new();
        let mut quick = Vec::new();
        for (index, record) in batch.iter().enumerate() {
            if slow.len() < CONCURRENCY && slow.iter().all(|other| batch[*other].key != record.key) {
                if straggles(record) {
                    slow.push(index);
                } else {
                    quick.push(index);
                }
            }
        }

        let sent: Vec<_> = quick.iter().map(|index| batch[*index].clone()).collect();
        let outcome = self.target.send(&sent).await;
        let mut records = vec![RecordOutcome::Unsettled; batch.len()];
        for (index, one) in quick.into_iter().zip(outcome.records) {
            records[index] = one;
        }

        sleep(STRAGGLER_THRESHOLD).await;
        for index in slow {
            self.detach(batch, vec![index]);
        }

        BatchOutcome { records, error: outcome.error }
    }
}
