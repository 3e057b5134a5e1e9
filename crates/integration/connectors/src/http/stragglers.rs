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
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};

/// A request is a straggler after this many times the median latency, and at least the minimum.
const THRESHOLD_FACTOR: u32 = 4;
const THRESHOLD_MIN: Duration = Duration::from_millis(250);
/// A quick delivery that overtakes this many stragglers shows that their keys hang, and not the endpoint.
const OVERTAKEN_MIN: usize = 8;
const OVERTAKING_VALIDITY: Duration = Duration::from_secs(1);
/// The minimum is then a microsecond per byte in flight, and at least this, until half of the limit is used.
const OVERTAKING_THRESHOLD_MIN: Duration = Duration::from_millis(25);
/// The minimum in the last quarter of the limit. At the limit, all keys would wait for a timeout.
const NEAR_LIMIT_THRESHOLD_MIN: Duration = Duration::from_secs(1);
/// The minimum in batch mode, where the caller sizes a request to take up to a second.
const BATCH_THRESHOLD_MIN: Duration = Duration::from_millis(1_250);
/// After a request in batch mode hangs, records are sent singly for this many timeouts, which finds the keys that hang.
const SINGLE_PERIOD_TIMEOUTS: u32 = 3;
const SAMPLES_MAX: usize = 15;
/// The stragglers are limited to the concurrency until the endpoint has accepted a record, and then to this multiple.
const WORKING_LIMIT_FACTOR: usize = 4;
const WORKING_LIMIT_MIN: usize = 512;

type Response = Result<RecordOutcome, ConnectorError>;

/// A request that is still in flight, although its batch has returned the records as unsettled. The caller must send no
/// record with one of their keys until it ends.
pub struct Straggler {
    /// The records' positions in the batch, ascending.
    pub indexes: Vec<usize>,
    /// The outcome of a batch with only these records. Dropping it cancels the request.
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

/// What the responses have shown, including those that arrive in the background.
#[derive(Default)]
struct Observed {
    /// The latencies of the last deliveries.
    samples: VecDeque<Duration>,
    overtaken_at: Option<Instant>,
    /// A decaying maximum of the latency in batch mode, where requests differ too much in size for a median.
    batch_latency: Duration,
    single_until: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Stragglers {
    /// Without it, a batch waits for all its requests.
    sender: Option<mpsc::Sender<Straggler>>,
    observed: Arc<Mutex<Observed>>,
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

    /// Returns true while batch mode must send one event per request.
    pub(super) fn is_isolating(&self) -> bool {
        self.observed.lock().single_until.is_some_and(|until| Instant::now() < until)
    }

    pub(super) fn isolate(&self, request_timeout: Duration) {
        self.observed.lock().single_until = Some(Instant::now() + request_timeout * SINGLE_PERIOD_TIMEOUTS);
    }

    fn count(&self) -> usize {
        Arc::strong_count(&self.token) - 1
    }

    fn limit(&self, concurrency: usize) -> usize {
        let is_working = !self.observed.lock().samples.is_empty();
        if is_working { WORKING_LIMIT_MIN.max(WORKING_LIMIT_FACTOR * concurrency) } else { concurrency }
    }

    /// Measures the latency of a request.
    pub(super) fn track(&self, index: usize, request: impl Future<Output = Response> + Send + 'static) -> InFlight {
        let observed = self.observed.clone();
        let began = Instant::now();
        let earlier = self.count();
        let response = async move {
            let response = request.await;
            if matches!(response, Ok(RecordOutcome::Delivered)) {
                let mut observed = observed.lock();
                let latency = began.elapsed();
                observed.samples.push_front(latency);
                observed.samples.truncate(SAMPLES_MAX);
                observed.overtaken_at = (earlier >= OVERTAKEN_MIN && latency < THRESHOLD_MIN).then(Instant::now);
            }

            response
        };

        InFlight { index, response: Box::pin(response) }
    }

    pub(super) fn threshold(&self, concurrency: usize, record_bytes: usize) -> Duration {
        let count = self.count();
        let limit = self.limit(concurrency);
        let observed = self.observed.lock();
        let minimum = if 4 * count > 3 * limit {
            NEAR_LIMIT_THRESHOLD_MIN
        } else if 2 * count < limit && observed.overtaken_at.is_some_and(|at| at.elapsed() < OVERTAKING_VALIDITY) {
            Duration::from_micros((concurrency * record_bytes) as u64).clamp(OVERTAKING_THRESHOLD_MIN, THRESHOLD_MIN)
        } else {
            THRESHOLD_MIN
        };

        let mut latencies: Vec<Duration> = observed.samples.iter().copied().collect();
        latencies.sort_unstable();

        let median = latencies.get(latencies.len() / 2).copied().unwrap_or_default();
        minimum.max(median * THRESHOLD_FACTOR)
    }

    fn reserve(&self, requests: usize, concurrency: usize) -> Option<mpsc::PermitIterator<'_, Straggler>> {
        let sender = self.sender.as_ref().filter(|_| self.count() + requests <= self.limit(concurrency))?;
        sender.try_reserve_many(requests).ok()
    }

    /// Passes all requests to the caller. Returns false and passes none if that would exceed the limit.
    pub(super) fn detach(&self, requests: &mut FuturesUnordered<InFlight>, concurrency: usize) -> bool {
        let Some(permits) = self.reserve(requests.len(), concurrency) else { return false };
        for (permit, InFlight { index, response }) in permits.zip(mem::take(requests)) {
            permit.send(self.straggler(vec![index], response));
        }
        true
    }

    /// Waits for a request in batch mode. Returns `None` if it is slow and has been passed to the caller.
    pub(super) async fn await_batch(
        &self,
        request: InFlight,
        indexes: Vec<usize>,
        concurrency: usize,
        request_timeout: Duration,
    ) -> Option<Response> {
        let observed = self.observed.clone();
        let began = Instant::now();
        let threshold = BATCH_THRESHOLD_MIN.max(2 * observed.lock().batch_latency);
        let mut response: BoxFuture<'static, Response> = Box::pin(async move {
            let (_, response) = request.await;
            let mut observed = observed.lock();
            if possible_outage(&response).is_none_or(|error| error.is_rate_limit) {
                observed.batch_latency = began.elapsed().max(observed.batch_latency * 7 / 8);
                observed.single_until = None;
            } else if began.elapsed() >= threshold && observed.single_until.is_some() {
                observed.single_until = Some(Instant::now() + request_timeout * SINGLE_PERIOD_TIMEOUTS);
            }

            response
        });

        if let Ok(response) = timeout(threshold, &mut response).await {
            return Some(response);
        }

        let permit = self.reserve(1, concurrency).and_then(|mut permits| permits.next());
        let Some(permit) = permit else { return Some(response.await) };

        // Otherwise the next key that hangs would hold up another full request.
        self.isolate(request_timeout);
        permit.send(self.straggler(indexes, response));
        None
    }

    fn straggler(&self, indexes: Vec<usize>, response: BoxFuture<'static, Response>) -> Straggler {
        let token = self.token.clone();
        let count = indexes.len();
        let outcome = async move {
            let response = response.await;
            drop(token);
            late_outcome(response, count)
        };

        Straggler { indexes, outcome: Box::pin(outcome) }
    }
}

/// The failure of a request with several records counts against none of them. Their next attempt finds the cause.
fn late_outcome(response: Response, count: usize) -> BatchOutcome {
    let error = possible_outage(&response);
    match record_outcome(response) {
        RecordOutcome::Rejected(reason) | RecordOutcome::Refused(reason) | RecordOutcome::Unavailable(reason)
            if count > 1 =>
        {
            BatchOutcome::failed(error.filter(|one| one.is_rate_limit).unwrap_or_else(|| ConnectorError::new(reason)))
        }
        outcome => BatchOutcome { records: vec![outcome; count], error },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_threshold_falls_only_while_deliveries_overtake_and_rises_near_the_limit() {
        for (count, is_overtaken, record_bytes, expected) in [
            (8, false, 300, THRESHOLD_MIN),
            (8, true, 300, OVERTAKING_THRESHOLD_MIN),
            (8, true, 100_000, THRESHOLD_MIN),
            (256, true, 300, THRESHOLD_MIN),
            (400, true, 300, NEAR_LIMIT_THRESHOLD_MIN),
        ] {
            let stragglers = Stragglers::default();
            let _tokens = vec![stragglers.token.clone(); count];
            stragglers.observed.lock().samples.push_front(Duration::from_millis(1));
            stragglers.observed.lock().overtaken_at = is_overtaken.then(Instant::now);
            assert_eq!(stragglers.threshold(8, record_bytes), expected);
        }
    }

    #[test]
    fn a_late_rejection_of_several_records_rejects_none() {
        let rejected = || Ok(RecordOutcome::Rejected("400".into()));
        assert_eq!(late_outcome(rejected(), 1).settled(), 1);
        assert_eq!(late_outcome(rejected(), 2), BatchOutcome::failed(ConnectorError::new("400")));
        assert_eq!(late_outcome(Ok(RecordOutcome::Delivered), 2), BatchOutcome::delivered(2));
    }
}
