//! The pending calls of one connection. One lock covers both sending a call and withdrawing it, which makes "not sent"
//! certain.

use crate::connection::Connection;
use parking_lot::Mutex;
use rollcall_contracts::{CallFailure, CallOutcome};
use rollcall_session::{Delivery, DirectResult, Outgoing, Session};
use rollcall_types::{BootTime, Message, MessageId};
use std::{collections::VecDeque, sync::Arc, task::Waker};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, timeout_at},
};

/// Bounds the search that each publish of a called client needs.
const CALLS_PER_CONNECTION_MAX: usize = 1024;

/// Created for a connection's first call.
#[derive(Default)]
pub(crate) struct ConnectionCalls {
    queues: Mutex<Queues>,
    /// Notified when the client subscribes or disconnects.
    pub(crate) changed: Notify,
}

#[derive(Default)]
struct Queues {
    unsent: VecDeque<Entry>,
    sent: VecDeque<Entry>,
}

struct Entry {
    id: MessageId,
    delivery: Delivery,
    is_acknowledged: bool,
    outcome: oneshot::Sender<CallOutcome>,
}

/// Withdraws the call if its future is dropped.
struct Withdrawal<'a>(&'a ConnectionCalls, MessageId);

impl Drop for Withdrawal<'_> {
    fn drop(&mut self) {
        let mut queues = self.0.queues.lock();
        if let Some(entry) = take(&mut queues.unsent, |entry| entry.id == self.1) {
            entry.finish(CallOutcome::NotSent(CallFailure::Timeout));
        } else if let Some(entry) = take(&mut queues.sent, |entry| entry.id == self.1) {
            entry.fail_after_send(CallFailure::Timeout);
        }
    }
}

impl ConnectionCalls {
    /// Sends the message unless it expires first, and waits for the outcome until `deadline`.
    pub(crate) async fn call(
        &self,
        connection: &Connection,
        id: MessageId,
        delivery: Delivery,
        deadline: Instant,
    ) -> CallOutcome {
        let (outcome, mut result) = oneshot::channel();
        {
            let mut queues = self.queues.lock();
            if queues.unsent.len() + queues.sent.len() >= CALLS_PER_CONNECTION_MAX {
                return CallOutcome::NotSent(CallFailure::Busy);
            }
            queues.unsent.push_back(Entry { id, delivery, is_acknowledged: false, outcome });
        }
        let withdrawal = Withdrawal(self, id);
        if !connection.signals.wake() {
            self.close(connection);
        }
        if let Ok(Ok(outcome)) = timeout_at(deadline, &mut result).await {
            return outcome;
        }
        drop(withdrawal);
        result.try_recv().unwrap_or(CallOutcome::Unknown(CallFailure::Timeout))
    }

    /// Processes the client's acknowledgements, and returns the next call that may be sent.
    pub(super) fn next_outgoing(&self, connection: &Connection, waker: &Waker, has_room: bool) -> Option<Outgoing> {
        let mut queues = self.queues.lock();
        queues.apply_results(connection);
        // Some client libraries drop a message that arrives before the SUBACK.
        if !has_room
            || queues.unsent.is_empty()
            || connection.session.is_holding_back(connection.number, waker)
            || !connection.may_send()
        {
            return None;
        }
        let now = connection.now();
        while let Some(failure) = queues.unsent.front()?.obstacle(connection, now) {
            queues.unsent.pop_front()?.finish(CallOutcome::NotSent(failure));
        }
        let next = queues.unsent.front()?;
        let outgoing = connection.with_session(|session| session?.send_direct(next.id, &next.delivery, now))?;
        connection.metrics.record_sent(next.delivery.qos);
        connection.metrics.topics.record_sent(&next.delivery.message);
        let entry = queues.unsent.pop_front();
        queues.sent.extend(entry);
        Some(outgoing)
    }

    /// Completes the call that the client's message replies to. Returns false if there is none.
    pub(crate) fn accept_reply(&self, message: &Message, enhanced: impl FnOnce() -> Arc<Message>) -> bool {
        let mut queues = self.queues.lock();
        let Some(entry) = take(&mut queues.sent, |entry| is_reply(entry.id, &entry.delivery.message, message)) else {
            return false;
        };
        entry.finish(CallOutcome::Answered(enhanced()));
        true
    }

    /// Ends all calls of a closed connection.
    pub(crate) fn close(&self, connection: &Connection) {
        let mut queues = self.queues.lock();
        queues.apply_results(connection);
        queues.unsent.drain(..).for_each(|entry| entry.finish(CallOutcome::NotSent(CallFailure::Offline)));
        queues.sent.drain(..).for_each(|entry| entry.fail_after_send(CallFailure::Disconnected));
        self.changed.notify_waiters();
    }
}

impl Queues {
    fn apply_results(&mut self, connection: &Connection) {
        // The results of withdrawn calls are at most one window, and can wait for the next call.
        if self.sent.is_empty() && self.unsent.is_empty() {
            *self = Queues::default();
            return;
        }
        let results = connection.with_session(|session| session.map(Session::take_direct_results));
        for (id, result) in results.unwrap_or_default() {
            let Some(entry) = self.sent.iter_mut().find(|entry| entry.id == id) else { continue };
            let outcome = match result {
                DirectResult::Acknowledged if entry.delivery.message.properties.response_topic.is_some() => {
                    entry.is_acknowledged = true;
                    continue;
                }
                DirectResult::Acknowledged => CallOutcome::Acknowledged,
                DirectResult::Rejected => CallOutcome::Unknown(CallFailure::Rejected),
                DirectResult::TooLarge => CallOutcome::NotSent(CallFailure::TooLarge),
            };
            if let Some(entry) = take(&mut self.sent, |entry| entry.id == id) {
                entry.finish(outcome);
            }
        }
    }
}

impl Entry {
    /// Returns why a call that waited for the window may no longer be sent.
    fn obstacle(&self, connection: &Connection, now: BootTime) -> Option<CallFailure> {
        if self.delivery.expires_at.is_some_and(|at| now >= at) {
            return Some(CallFailure::Timeout);
        }
        let is_allowed = connection.passes_read_check(&self.delivery.message.topic, self.delivery.qos);
        (!is_allowed).then_some(CallFailure::DeviceNotAuthorized)
    }

    fn fail_after_send(self, failure: CallFailure) {
        let outcome =
            if self.is_acknowledged { CallOutcome::Unanswered(failure) } else { CallOutcome::Unknown(failure) };
        self.finish(outcome);
    }

    fn finish(self, outcome: CallOutcome) {
        let _ = self.outcome.send(outcome);
    }
}

/// A reply must carry the call's id. Matching by order would give a late reply to the next caller.
pub(super) fn is_reply(id: MessageId, request: &Message, reply: &Message) -> bool {
    request.properties.response_topic.as_ref() == Some(&reply.topic)
        && (reply.properties.correlation_data == request.properties.correlation_data
            || reply.topic.contains(&id.to_string()))
}

fn take(entries: &mut VecDeque<Entry>, is_wanted: impl Fn(&Entry) -> bool) -> Option<Entry> {
    let index = entries.iter().position(is_wanted)?;
    entries.remove(index)
}
