//! Sends batches on a sink's connections, and owns the requests that continue in the background.

use rollcall_connectors::http::Straggler;
use rollcall_resources::integration::{BatchOutcome, Sink, SinkRecord};
use std::{panic, time::Duration};
use tokio::{
    sync::mpsc,
    task::{JoinError, JoinSet},
    time::Instant,
};

/// The connections of one sink loop.
pub struct Connectors {
    pub main: Box<dyn Sink>,
    /// The requests that a batch of `main` has left in flight. The connector limits their number.
    pub stragglers: Option<mpsc::Receiver<Straggler>>,
    /// Retries failed records concurrently with the other batches. Without it, they take turns.
    pub retries: Option<Box<dyn Sink>>,
}

impl From<Box<dyn Sink>> for Connectors {
    fn from(main: Box<dyn Sink>) -> Self {
        Connectors { main, stragglers: None, retries: None }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SendKind {
    Batch,
    Straggler,
    Retry,
    ConcurrentRetry,
}

impl SendKind {
    pub(super) fn is_retry(self) -> bool {
        matches!(self, SendKind::Retry | SendKind::ConcurrentRetry)
    }
}

pub(super) struct Sent {
    pub(super) kind: SendKind,
    pub(super) batch: Vec<SinkRecord>,
    pub(super) outcome: BatchOutcome,
    pub(super) elapsed: Duration,
    /// The sequence numbers of the records that are still in flight.
    pub(super) stragglers: Vec<u64>,
}

impl Sent {
    pub(super) fn new(kind: SendKind, batch: Vec<SinkRecord>, outcome: BatchOutcome, began: Instant) -> Self {
        Sent { kind, batch, outcome, elapsed: began.elapsed(), stragglers: Vec::new() }
    }
}

struct Finished {
    sent: Sent,
    /// A retry returns its connector.
    retries: Option<Box<dyn Sink>>,
}

pub(super) struct Sender {
    pub(super) connectors: Connectors,
    background: JoinSet<Finished>,
}

impl Sender {
    pub(super) fn new(connectors: Connectors) -> Self {
        Sender { connectors, background: JoinSet::new() }
    }

    /// Returns `None` if the whole batch continues in the background.
    pub(super) async fn send(&mut self, batch: Vec<SinkRecord>, is_retry: bool) -> Option<Sent> {
        let began = Instant::now();
        if let Some(mut sink) = self.connectors.retries.take_if(|_| is_retry) {
            self.background.spawn(async move {
                let outcome = sink.send(&batch).await;
                Finished { sent: Sent::new(SendKind::ConcurrentRetry, batch, outcome, began), retries: Some(sink) }
            });
            return None;
        }

        let outcome = self.connectors.main.send(&batch).await;
        let mut sent = Sent::new(if is_retry { SendKind::Retry } else { SendKind::Batch }, batch, outcome, began);
        while let Some(receiver) = &mut self.connectors.stragglers
            && let Ok(Straggler { indexes, outcome }) = receiver.try_recv()
        {
            let records: Vec<_> = indexes.iter().filter_map(|index| sent.batch.get(*index)).cloned().collect();
            sent.stragglers.extend(records.iter().map(|record| record.sequence));
            self.background.spawn(async move {
                let outcome = outcome.await;
                Finished { sent: Sent::new(SendKind::Straggler, records, outcome, began), retries: None }
            });
        }

        Some(sent)
    }

    /// Waits for a background request. Returns `None` if there is none. Safe to cancel.
    pub(super) async fn join_next(&mut self) -> Option<Sent> {
        let result = self.background.join_next().await?;
        self.finish(result)
    }

    pub(super) fn try_join_next(&mut self) -> Option<Sent> {
        let result = self.background.try_join_next()?;
        self.finish(result)
    }

    fn finish(&mut self, result: Result<Finished, JoinError>) -> Option<Sent> {
        match result.map_err(JoinError::try_into_panic) {
            Ok(Finished { sent, retries }) => {
                if retries.is_some() {
                    self.connectors.retries = retries;
                }
                Some(sent)
            }
            Err(Ok(payload)) => panic::resume_unwind(payload),
            // The runtime is shutting down. The records stay pending.
            Err(Err(_)) => None,
        }
    }
}
