//! The pending calls of one connection. One lock covers both sending a call and withdrawing it, which makes "not sent"
//! certain.

use crate::connection::{
    Connection,
    reply_matching::{is_reply, uncorrelated_topic},
};
use parking_lot::Mutex;
use rollcall_contracts::{CallFailure, CallOutcome};
use rollcall_session::{Delivery, DirectResult, Outgoing, Session};
use rollcall_types::{BootTime, Message, MessageId};
use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::{Arc, Weak},
    task::Waker,
    time::Duration,
};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep_until, timeout_at},
};

/// Bounds the search that each publish of a called client needs.
const CALLS_PER_CONNECTION_MAX: usize = 1024;
/// How long the late reply to a call without an id is awaited. Otherwise one timeout or cancellation would shift the
/// replies of all queued calls by one.
const LATE_REPLY_GRACE: Duration = Duration::from_secs(2);

/// What happens to a message that has answered a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AcceptedReply {
    Consumed,
    /// It is also published, because a message without an id may be a state change that subscribers need.
    Copied,
}

/// Created for a connection's first call.
#[derive(Default)]
pub(crate) struct ConnectionCalls {
    queues: Mutex<Queues>,
    /// Notified when the client subscribes or disconnects.
    pub(crate) changed: Notify,
    /// Notified when the wait for a late reply starts.
    grace_started: Notify,
}

#[derive(Default)]
struct Queues {
    unsent: VecDeque<Entry>,
    sent: VecDeque<Entry>,
    /// The topics on which a late reply without an id is awaited, and until when.
    overdue: HashMap<String, Instant>,
    /// The last reply without an id. A retry of its publish must not answer the next call.
    last_reply: Weak<Message>,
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
            if let Some(topic) = entry.uncorrelated_topic() {
                queues.overdue.insert(topic.to_owned(), Instant::now() + LATE_REPLY_GRACE);
                self.0.grace_started.notify_waiters();
            }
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
        let reply_topic = uncorrelated_topic(&delivery.message).map(str::to_owned);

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

        tokio::select! {
            biased;
            finished = timeout_at(deadline, &mut result) => {
                if let Ok(Ok(outcome)) = finished {
                    return outcome;
                }
            }
            () = self.wake_after_each_grace(connection, reply_topic.as_deref()) => {}
        }

        drop(withdrawal);
        result.try_recv().unwrap_or(CallOutcome::Unknown(CallFailure::Timeout))
    }

    /// Wakes the connection whenever the wait for a late reply on the topic ends. Never returns.
    async fn wake_after_each_grace(&self, connection: &Connection, reply_topic: Option<&str>) {
        let Some(topic) = reply_topic else { return std::future::pending().await };
        loop {
            let next_grace = self.grace_started.notified();
            let until = self.queues.lock().overdue.get(topic).copied();
            if let Some(until) = until {
                sleep_until(until).await;
                connection.signals.wake();
            }

            next_grace.await;
        }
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
        queues.overdue.retain(|_, until| Instant::now() < *until);

        let mut index = queues.next_in_turn()?;
        while let Some(failure) = queues.unsent.get(index)?.obstacle(connection, now) {
            queues.unsent.remove(index)?.finish(CallOutcome::NotSent(failure));
            index = queues.next_in_turn()?;
        }

        let next = queues.unsent.get(index)?;
        let outgoing = connection.with_session(|session| session?.send_direct(next.id, &next.delivery, now))?;
        connection.metrics.record_sent(next.delivery.qos);
        connection.metrics.topics.record_sent(&next.delivery.message);

        let entry = queues.unsent.remove(index);
        queues.sent.extend(entry);
        Some(outgoing)
    }

    /// Completes the call that the client's message replies to, if there is one.
    pub(crate) fn accept_reply(
        &self,
        connection: &Connection,
        message: &Arc<Message>,
        enhanced: impl FnOnce() -> Arc<Message>,
    ) -> Option<AcceptedReply> {
        let mut queues = self.queues.lock();
        if std::ptr::eq(queues.last_reply.as_ptr(), Arc::as_ptr(message)) {
            return None;
        }

        let accepted = if let Some(entry) = take(&mut queues.sent, |entry| is_reply(&entry.delivery.message, message)) {
            let has_id = entry.uncorrelated_topic().is_none();
            entry.finish(CallOutcome::Answered(enhanced()));
            if has_id {
                return Some(AcceptedReply::Consumed);
            }
            Some(AcceptedReply::Copied)
        } else {
            message.properties.correlation_data.is_none().then(|| queues.overdue.remove(&message.topic))??;
            None
        };

        queues.last_reply = Arc::downgrade(message);
        drop(queues);

        // The reply topic is free for the next call.
        connection.signals.wake();
        accepted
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
    /// Returns the index of the first unsent call that need not wait. Calls without an id use a reply topic in turn.
    fn next_in_turn(&self) -> Option<usize> {
        if self.unsent.front()?.uncorrelated_topic().is_none() {
            return Some(0);
        }
        let mut in_use: HashSet<&str> = self.sent.iter().filter_map(Entry::uncorrelated_topic).collect();
        in_use.extend(self.overdue.keys().map(String::as_str));
        self.unsent.iter().position(|entry| entry.uncorrelated_topic().is_none_or(|topic| !in_use.contains(topic)))
    }

    fn apply_results(&mut self, connection: &Connection) {
        // The results of withdrawn calls are at most one window, and can wait for the next call.
        if self.sent.is_empty() && self.unsent.is_empty() {
            self.sent = VecDeque::new();
            self.unsent = VecDeque::new();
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
    fn uncorrelated_topic(&self) -> Option<&str> {
        uncorrelated_topic(&self.delivery.message)
    }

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

fn take(entries: &mut VecDeque<Entry>, is_wanted: impl Fn(&Entry) -> bool) -> Option<Entry> {
    let index = entries.iter().position(is_wanted)?;
    entries.remove(index)
}
