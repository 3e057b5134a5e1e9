//! Delivers the result of a status query, either to a single waiter or to a receiver that accepts batches.

use rollcall_contracts::{StatusAnswer, StatusError, StatusInbox};
use std::sync::Arc;
use tokio::sync::oneshot;

type Answer = Result<StatusAnswer, StatusError>;

/// The destination of one query's result.
pub(crate) enum Reply {
    /// A caller that waits for this query only.
    One(oneshot::Sender<Answer>),
    /// A caller with many queries in flight.
    Inbox { inbox: Arc<dyn StatusInbox>, ticket: u64 },
}

impl Reply {
    /// Sends the result immediately. The result is discarded if the caller is no longer waiting.
    pub(crate) fn send(self, answer: Answer) {
        match self {
            Reply::One(waiter) => {
                let _ = waiter.send(answer);
            }
            Reply::Inbox { inbox, ticket } => inbox.answers(vec![(ticket, answer)]),
        }
    }
}

/// Collects results, and sends one batch to each receiver when dropped.
#[derive(Default)]
pub(crate) struct Outbox {
    messages: Vec<Message>,
}

struct Message {
    inbox: Arc<dyn StatusInbox>,
    answers: Vec<(u64, Answer)>,
}

impl Outbox {
    pub(crate) fn put(&mut self, reply: Reply, answer: Answer) {
        match reply {
            Reply::One(_) => reply.send(answer),
            Reply::Inbox { inbox, ticket } => {
                match self.messages.iter_mut().find(|message| Arc::ptr_eq(&message.inbox, &inbox)) {
                    Some(message) => message.answers.push((ticket, answer)),
                    None => self.messages.push(Message { inbox, answers: vec![(ticket, answer)] }),
                }
            }
        }
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        for message in self.messages.drain(..) {
            message.inbox.answers(message.answers);
        }
    }
}
