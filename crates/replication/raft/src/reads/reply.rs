//! Delivers the result of a status query, either to a single waiter or to a receiver that accepts batches.

use rollcall_contracts::{OnlineStatus, StatusError, StatusReceiver};
use std::sync::Arc;
use tokio::sync::oneshot;

type StatusQueryResult = Result<OnlineStatus, StatusError>;

/// The recipient of one status query's result.
pub(crate) enum ReplyTarget {
    /// A caller that waits for this query only.
    One(oneshot::Sender<StatusQueryResult>),
    /// A caller with many queries in flight.
    Inbox { inbox: Arc<dyn StatusReceiver>, ticket: u64 },
}

impl ReplyTarget {
    /// Sends the result immediately. The result is discarded if the caller is no longer waiting.
    pub(crate) fn send(self, answer: StatusQueryResult) {
        match self {
            ReplyTarget::One(waiter) => {
                let _ = waiter.send(answer);
            }
            ReplyTarget::Inbox { inbox, ticket } => inbox.deliver_results(vec![(ticket, answer)]),
        }
    }
}

/// Collects results, and sends one batch to each receiver when dropped.
#[derive(Default)]
pub(crate) struct Outbox {
    messages: Vec<ResultBatch>,
}

struct ResultBatch {
    inbox: Arc<dyn StatusReceiver>,
    results: Vec<(u64, StatusQueryResult)>,
}

impl Outbox {
    pub(crate) fn push(&mut self, reply: ReplyTarget, answer: StatusQueryResult) {
        match reply {
            ReplyTarget::One(_) => reply.send(answer),
            ReplyTarget::Inbox { inbox, ticket } => {
                match self.messages.iter_mut().find(|message| Arc::ptr_eq(&message.inbox, &inbox)) {
                    Some(message) => message.results.push((ticket, answer)),
                    None => self.messages.push(ResultBatch { inbox, results: vec![(ticket, answer)] }),
                }
            }
        }
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        for message in self.messages.drain(..) {
            message.inbox.deliver_results(message.results);
        }
    }
}
