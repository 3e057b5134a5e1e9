//! Carries calls and their outcomes to one other node. One short request is in flight at a time, however many calls are
//! pending and however long they take, so that calls leave the link's capacity to Raft, leases and queries.

use crate::peers::{
    call_batch::{AttemptId, CallBatch, CallItem, CallStep, ClockSample},
    wire::{PeerRequest, decode, encode},
};
use parking_lot::Mutex;
use rollcall_contracts::{CallError, CallFailure, CallOutcome, DeviceCall, LeaseGate, SessionLinks};
use rollcall_types::{BootTime, Incarnation, NodeId};
use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep, timeout, timeout_at},
};

/// A batch is closed once it has this size.
const BATCH_BYTES: usize = 64 * 1024;
/// A longer queue accepts no further payloads. The number of other items is bounded by the pending calls.
const QUEUE_BYTES_MAX: usize = 256 << 20;
const BATCH_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Queued outcomes and cancellations are dropped after the node has been unreachable for this long.
const RETRY_PERIOD: Duration = Duration::from_secs(30);
/// While calls are pending, an idle channel checks this often that the node still has them.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const CLOCK_SAMPLE_AGE_MAX_MS: u64 = 10_000;
/// How long the device's node has to report a timeout, from the deadline or from when it stopped responding.
const OUTCOME_GRACE: Duration = Duration::from_millis(500);

type Items = Vec<(AttemptId, CallItem)>;

/// The response to a batch: the receiver's incarnation, if it is serving, and its clock.
pub(super) type BatchReceipt = (Option<Incarnation>, u64);

pub(super) struct Channel {
    node: NodeId,
    links: Arc<dyn SessionLinks>,
    lease: Arc<dyn LeaseGate>,
    state: Mutex<State>,
    queued: Notify,
}

#[derive(Default)]
struct State {
    queue: VecDeque<(AttemptId, CallItem)>,
    queue_bytes: usize,
    attempts: u64,
    /// When the first batch after the node's last response was sent.
    unanswered_since: Option<Instant>,
    pending: HashMap<AttemptId, Pending>,
}

struct Pending {
    /// The incarnation that the call was sent to; `None` while it is queued.
    sent_to: Option<Incarnation>,
    outcome: oneshot::Sender<CallOutcome>,
}

/// Cancels the call if its future is dropped.
struct Cancellation<'a>(&'a Channel, AttemptId);

impl Drop for Cancellation<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        let Some(pending) = state.pending.remove(&self.1) else { return };
        if pending.sent_to.is_some() {
            state.push(self.1, CallItem::Cancel);
            self.0.queued.notify_one();
        }
        pending.fail(CallFailure::Timeout);
    }
}

impl Channel {
    pub(super) fn new(node: NodeId, links: Arc<dyn SessionLinks>, lease: Arc<dyn LeaseGate>) -> Arc<Self> {
        Arc::new(Channel { node, links, lease, state: Mutex::default(), queued: Notify::new() })
    }

    /// Runs the call on the other node. `send_by` and `deadline` are the same time on two clocks.
    pub(super) async fn call(
        &self,
        call: &DeviceCall,
        step: CallStep,
        send_by: BootTime,
        deadline: Instant,
    ) -> CallOutcome {
        let (outcome, mut result) = oneshot::channel();
        let id = {
            let mut state = self.state.lock();
            if state.queue_bytes >= QUEUE_BYTES_MAX {
                return CallOutcome::NotSent(CallFailure::Busy);
            }

            state.attempts += 1;
            let id = (call.id, state.attempts);
            state.pending.insert(id, Pending { sent_to: None, outcome });
            state.push(id, CallItem::Start { call: call.clone(), step, deadline_ms: send_by.0 });
            id
        };

        let cancellation = Cancellation(self, id);
        self.queued.notify_one();

        let mut received = timeout_at(deadline, &mut result).await;
        if received.is_err() {
            let grace_end = self.state.lock().grace_end(id, deadline);
            received = timeout_at(grace_end, &mut result).await;
        }

        if let Ok(Ok(outcome)) = received {
            return outcome;
        }

        drop(cancellation);
        result.try_recv().unwrap_or(CallOutcome::Unknown(CallFailure::Timeout))
    }

    /// Completes a call that this node made.
    pub(super) fn finish(&self, id: AttemptId, outcome: CallOutcome) {
        if let Some(pending) = self.state.lock().pending.remove(&id) {
            let _ = pending.outcome.send(outcome);
        }
    }

    /// Queues the outcome of a call that the other node made.
    pub(super) fn report(&self, id: AttemptId, mut outcome: CallOutcome) {
        let mut state = self.state.lock();
        if state.queue_bytes >= QUEUE_BYTES_MAX && matches!(outcome, CallOutcome::Answered(_)) {
            outcome = CallOutcome::Unknown(CallFailure::Busy);
        }
        state.push(id, CallItem::Finish(outcome));
        self.queued.notify_one();
    }

    /// Sends the queue until the future is dropped.
    pub(super) async fn run(self: Arc<Self>) {
        let mut clock = None::<ClockSample>;
        let mut failing_since = None::<Instant>;
        loop {
            self.wait_for_work().await;

            let fresh = clock.filter(|one| self.lease.now().since(BootTime(one.sender_ms)) < CLOCK_SAMPLE_AGE_MAX_MS);
            let items = self.state.lock().take_batch(fresh.map(|one| one.incarnation));
            match self.send(fresh, items.clone()).await {
                Ok((serving, receiver_ms)) => {
                    if serving.is_none() || serving != clock.map(|one| one.incarnation) {
                        // The node rejects the calls of a batch that is meant for another incarnation.
                        self.reject_starts(&items);
                        self.fail_pending(|sent_to| serving.is_none() || (sent_to.is_some() && sent_to != serving));
                    }

                    let sender_ms = self.lease.now().0;
                    clock = serving.map(|incarnation| ClockSample { incarnation, receiver_ms, sender_ms });
                    failing_since = None;
                }
                Err(error) => {
                    tracing::debug!(node = %self.node, %error, "a batch of device calls failed");
                    let gives_up = failing_since.get_or_insert_with(Instant::now).elapsed() >= RETRY_PERIOD;
                    self.handle_failure(items, &error, gives_up);
                    clock = None;
                    failing_since = failing_since.filter(|_| !gives_up);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Returns when there are items to send, or a probe is due.
    async fn wait_for_work(&self) {
        while self.state.lock().queue.is_empty() {
            if self.state.lock().pending.is_empty() {
                self.queued.notified().await;
            } else if timeout(PROBE_INTERVAL, self.queued.notified()).await.is_err() {
                return;
            }
        }
    }

    async fn send(&self, clock: Option<ClockSample>, items: Items) -> Result<BatchReceipt, CallError> {
        let batch = CallBatch { from: self.links.local_node_id(), sent_at_ms: self.lease.now().0, clock, items };
        let request = encode(&PeerRequest::Calls(batch)).map_err(CallError::Refused)?;
        self.state.lock().unanswered_since.get_or_insert_with(Instant::now);
        let response = self.links.send_request(self.node, request, BATCH_TIMEOUT).await?;
        self.state.lock().unanswered_since = None;
        decode(&response).map_err(CallError::Unknown)
    }

    /// Calls that may have arrived stay pending while their node is live, because it may still report their outcomes.
    fn handle_failure(&self, items: Items, error: &CallError, gives_up: bool) {
        if !matches!(error, CallError::Unknown(_)) {
            self.reject_starts(&items);
        }

        let is_lost = !self.links.live_peers().contains(&self.node);
        self.fail_pending(|sent_to| is_lost || sent_to.is_none());

        let mut state = self.state.lock();
        if gives_up {
            state.queue.retain(|(_, item)| item.is_start());
            state.queue_bytes = state.queue.iter().map(|(_, item)| item.bytes()).sum();
        } else {
            items.into_iter().filter(|(_, item)| !item.is_start()).for_each(|(id, item)| state.push(id, item));
        }
    }

    fn reject_starts(&self, items: &[(AttemptId, CallItem)]) {
        for (id, _) in items.iter().filter(|(_, item)| item.is_start()) {
            self.finish(*id, CallOutcome::NotSent(CallFailure::Unavailable));
        }
    }

    fn fail_pending(&self, is_affected: impl Fn(Option<Incarnation>) -> bool) {
        let mut state = self.state.lock();
        for (_, pending) in state.pending.extract_if(|_, pending| is_affected(pending.sent_to)) {
            pending.fail(CallFailure::Unavailable);
        }
    }
}

impl State {
    /// Only the other node knows whether a call that has left the queue was sent or acknowledged.
    fn grace_end(&self, id: AttemptId, deadline: Instant) -> Instant {
        if self.pending.get(&id).is_none_or(|pending| pending.sent_to.is_none()) {
            return deadline;
        }
        self.unanswered_since.map_or(deadline, |since| since.min(deadline)) + OUTCOME_GRACE
    }

    fn push(&mut self, id: AttemptId, item: CallItem) {
        self.queue_bytes += item.bytes();
        self.queue.push_back((id, item));
    }

    /// Skips the calls that have ended. Without a clock sample, the batch stops before the first call, and its response
    /// provides one.
    fn take_batch(&mut self, incarnation: Option<Incarnation>) -> Items {
        let mut items = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some((id, item)) = self.queue.pop_front()
        {
            let pending = self.pending.get_mut(&id).filter(|_| item.is_start());
            if pending.is_some() && incarnation.is_none() {
                self.queue.push_front((id, item));
                break;
            }

            self.queue_bytes -= item.bytes();
            match pending {
                Some(pending) => pending.sent_to = incarnation,
                None if item.is_start() => continue,
                None => {}
            }

            bytes += item.bytes();
            items.push((id, item));
        }

        items
    }
}

impl Pending {
    fn fail(self, failure: CallFailure) {
        let outcome =
            if self.sent_to.is_some() { CallOutcome::Unknown(failure) } else { CallOutcome::NotSent(failure) };
        let _ = self.outcome.send(outcome);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::MessageId;

    #[test]
    fn only_a_call_on_a_responsive_node_outlasts_its_deadline() {
        let id = (MessageId::new(1, 2, 3), 1);
        let began = Instant::now();
        let deadline = began + OUTCOME_GRACE;
        for (sent_to, unanswered_since, expected) in [
            (None, None, deadline),
            (Some(Incarnation(1)), Some(began), deadline),
            (Some(Incarnation(1)), None, deadline + OUTCOME_GRACE),
        ] {
            let pending = HashMap::from([(id, Pending { sent_to, outcome: oneshot::channel().0 })]);
            let state = State { unanswered_since, pending, ..State::default() };
            assert_eq!(state.grace_end(id, deadline), expected);
        }
    }
}
