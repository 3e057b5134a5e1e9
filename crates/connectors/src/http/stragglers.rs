//! Passes unusually slow requests to the caller, so that their batch can end and other keys continue.

use super::{possible_outage, record_outcome};
use futures_util::{future::BoxFuture, stream::FuturesUnordered};
use parking_lot::Mutex;
use rollcall_resources::integration::{BatchOutcome, ConnectorError, RecordOutcome};
use std::{
    collections::VecDeque,
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{sync::mpsc, time::Instant};

/// A request is a straggler after this many times the median latency, and at least the minimum.
const THRESHOLD_FACTOR: u32 = 4;
const THRESHOLD_MIN: Duration = Duration::from_millis(250);
const SAMPLES_MAX: usize = 15;
/// The stragglers are limited to the concurrency until the endpoint has accepted a record, and then to this multiple.
const WORKING_LIMIT_FACTOR: usize = 4;
/// More than can start within one timeout with the default settings.
const WORKING_LIMIT_MIN: usize = 512;

type Response = Result<RecordOutcome, ConnectorError>;

/// A request that is still in flight, although its batch has returned the record as unsettled. The caller must send no
/// record with its key until it ends.
pub struct Straggler {
    /// The record's position in the batch.
    pub index: usize,
    /// The outcome of a batch with only this record. Dropping it cancels the request.
    pub outcome: BoxFuture<'static, BatchOutcome>,
}

pub(super) struct InFlight {
    index: usize,
    response: BoxFuture<'static, Response>,
}

impl Future for InFlight {
    type Output = (usize, Response);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let index = self.index;
        self.response.as_mut().poll(context).map(|response| (index, response))
    }
}

#[derive(Default)]
pub(super) struct Stragglers {
    /// Without it, a batch waits for all its requests.
    sender: Option<mpsc::Sender<Straggler>>,
    /// The latencies of the last deliveries.
    samples: Arc<Mutex<VecDeque<Duration>>>,
    /// Each straggler holds a clone, which counts them.
    token: Arc<()>,
}

impl Stragglers {
    pub(super) fn sent_to(sender: mpsc::Sender<Straggler>) -> Self {
        Stragglers { sender: Some(sender), ..Stragglers::default() }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.sender.is_some()
    }

    /// Measures the latency of a request.
    pub(super) fn track(&self, index: usize, request: impl Future<Output = Response> + Send + 'static) -> InFlight {
        let (samples, began) = (self.samples.clone(), Instant::now());
        let response = async move {
            let response = request.await;
            if matches!(response, Ok(RecordOutcome::Delivered)) {
                let mut samples = samples.lock();
                samples.push_front(began.elapsed());
                samples.truncate(SAMPLES_MAX);
            }
            response
        };
        InFlight { index, response: Box::pin(response) }
    }

    pub(super) fn threshold(&self) -> Duration {
        let mut latencies: Vec<Duration> = self.samples.lock().iter().copied().collect();
        latencies.sort_unstable();
        let median = latencies.get(latencies.len() / 2).copied().unwrap_or_default();
        THRESHOLD_MIN.max(median * THRESHOLD_FACTOR)
    }

    /// Passes all requests to the caller. Returns false and passes none if that would exceed the limit.
    pub(super) fn detach(&self, requests: &mut FuturesUnordered<InFlight>, concurrency: usize) -> bool {
        let is_working = !self.samples.lock().is_empty();
        let limit = if is_working { WORKING_LIMIT_MIN.max(WORKING_LIMIT_FACTOR * concurrency) } else { concurrency };
        let total = Arc::strong_count(&self.token) - 1 + requests.len();
        let Some(sender) = self.sender.as_ref().filter(|_| total <= limit) else { return false };
        let Ok(permits) = sender.try_reserve_many(requests.len()) else { return false };
        for (permit, InFlight { index, response }) in permits.zip(mem::take(requests)) {
            let token = self.token.clone();
            let outcome = async move {
                let response = response.await;
                drop(token);
                let error = possible_outage(&response);
                BatchOutcome { records: vec![record_outcome(response)], error }
            };
            permit.send(Straggler { index, outcome: Box::pin(outcome) });
        }
        true
    }
}
