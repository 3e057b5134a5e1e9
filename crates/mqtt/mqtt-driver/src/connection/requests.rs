//! The connection's side of PUBLISH, SUBSCRIBE and UNSUBSCRIBE: passes them to the broker, throttles and retries them,
//! and reports the outcome to the state machine.
//!
//! A `Receipt` identifies the QoS 1 or 2 PUBLISH that must be acknowledged. The *pending step* is the one request whose
//! asynchronous work must finish before the client's next request is processed.

use crate::{
    connection::{
        Engine,
        pending_step::{PendingStep, StepResult},
        pipeline::{Pipeline, UnansweredSubscribe, subscribe_responses},
        retained_wait,
    },
    transport::{ChangeKind, Transport},
};
use rollcall_broker::{Connection, PublishProgress, SubscribeProgress, UnsubscribeRateLimited};
use rollcall_contracts::mutants::Mutant;
use rollcall_session::{
    CloseReason, Event, PublishOutcome, ReasonCode, Receipt, RequestedSubscription, UnsubscribeResult, UserProperties,
};
use rollcall_types::{Message, QueuePolicy};
use std::{
    collections::VecDeque,
    future::Future,
    num::{NonZeroU16, NonZeroU32},
    pin::Pin,
    sync::Arc,
    time::Duration,
};
use tokio::time::sleep;

/// The delay before the node retries an MQTT 3 client's publish that could not be committed. MQTT 3 has no way to
/// report the failure to the client.
const UNAVAILABLE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The delay before the node retries a publish for a full queue.
const QUEUE_FULL_RETRY_DELAY: Duration = Duration::from_millis(100);
/// After this many retries, the policy `reject` disconnects an MQTT 3 client. Otherwise the retries become rarer.
const QUEUE_FULL_RETRIES_MAX: u8 = 50;

/// A request that waits for a retry: because of a full queue or, with MQTT 3, a rate limit or a missing quorum. The
/// client's later requests wait until then.
pub(crate) struct Throttled {
    request: ThrottledRequest,
    pub(crate) retry_delay: RetryDelay,
}

type RetryDelay = Pin<Box<dyn Future<Output = ()> + Send>>;

enum ThrottledRequest {
    Publish(Arc<Message>, Receipt),
    Unsubscribe(NonZeroU16, Vec<String>, UserProperties),
}

impl Throttled {
    /// If the throttled request is a QoS 1 or 2 publish, returns the value that identifies it for acknowledgement.
    #[inline]
    pub(crate) fn receipt(&self) -> Option<Receipt> {
        match &self.request {
            ThrottledRequest::Publish(_, receipt) => Some(*receipt),
            ThrottledRequest::Unsubscribe(..) => None,
        }
    }
}

impl<T: Transport> Engine<T> {
    /// Makes the event's packet the pending step if it must wait for retained messages.
    #[cold]
    pub(super) fn wait_for_retained(&mut self, connection: &Arc<Connection>, event: &mut Option<Event>) {
        let Some(Event::Packet(packet)) = event else { return };

        // If another request is waiting, this packet is a ping or an acknowledgement, which need not wait.
        let is_other_waiting = self.pending_step.is_some() || self.throttled.is_some();
        if is_other_waiting || !self.retained_order.applies_to(packet) || Mutant::RetainedReadNotAwaited.is_on() {
            return;
        }

        let keep_alive_ms = self.session.keep_alive_timeout_ms();
        let since = self.read_ahead.as_ref().and_then(|ahead| ahead.awaits_retained_since());
        let Some(sent) = retained_wait::begin(&self.broker, connection, keep_alive_ms, since) else { return };

        if self.read_ahead.is_none() {
            self.session.record_activity(self.now());
        }
        if let Some(Event::Packet(packet)) = event.take() {
            self.pending_step = Some(Box::new(PendingStep::Retained { packet, sent }));
        }
    }

    /// Passes a PUBLISH to the broker, unless it must first wait for the will of the client's previous connection.
    pub(crate) fn publish(&mut self, message: &Arc<Message>, receipt: Option<Receipt>) -> Option<Event> {
        if let Some(will_wait) = self.claim.as_ref()?.will_wait(&message.topic) {
            self.pending_step =
                Some(Box::new(PendingStep::PreviousWill { message: message.clone(), receipt, published: will_wait }));
            return None;
        }

        self.queue_full_retries = 0;
        let progress = self.broker.publisher.publish(self.transport.connection()?, message, receipt);
        self.handle_publish_result(message, receipt, progress)
    }

    /// Converts the broker's result for a publish into the connection's next event. Returns `None` if the publish is
    /// still pending, will be retried or needs no acknowledgement.
    pub(crate) fn handle_publish_result(
        &mut self,
        message: &Arc<Message>,
        receipt: Option<Receipt>,
        progress: PublishProgress,
    ) -> Option<Event> {
        // A message that is not dispatched yet holds back the client's later requests.
        let progress = match progress {
            PublishProgress::Preparing(steps) => {
                self.pending_step = Some(Box::new(PendingStep::Publish { message: message.clone(), receipt, steps }));
                return None;
            }
            progress => progress,
        };

        // MQTT 3 cannot report a temporary failure, so the connection is paused and the node retries the publish. A full
        // queue does that to all clients.
        if let Some(receipt) = receipt
            && (self.session.is_throttled_by_pausing() || self.must_wait_for_queue(&progress))
            && let Some(retry_delay) = self.retry_delay_for(&progress, receipt)
        {
            self.throttled =
                Some(Box::new(Throttled { request: ThrottledRequest::Publish(message.clone(), receipt), retry_delay }));
            return None;
        }

        // The publish is not retried, so a rejection is final and is recorded.
        match progress {
            PublishProgress::Complete(PublishOutcome::NotAuthorized) if self.broker.packet_traces.is_active() => {
                self.tracer().denied_publish(&message.topic);
            }
            PublishProgress::Complete(outcome) if !matches!(outcome, PublishOutcome::Accepted { .. }) => {
                self.broker.publisher.record_rejection(self.transport.connection()?, &message.topic, outcome);
            }
            _ => {}
        }

        // A QoS 0 publish has no receipt and is finished. Any other is acknowledged after the client's earlier ones.
        let receipt = receipt?;
        let outcome = self.pending_outcomes.resolve_or_enqueue(receipt, progress)?;
        Some(Event::Published { receipt, outcome })
    }

    #[inline]
    fn must_wait_for_queue(&self, progress: &PublishProgress) -> bool {
        matches!(progress, PublishProgress::Complete(PublishOutcome::QueueFull { may_have_happened: false }))
            && self.broker.session_limits.queue_policy() != QueuePolicy::Reject
    }

    /// Returns true from the first retry of a publish for a full queue until the client's next publish.
    pub(super) fn is_waiting_for_queue(&self) -> bool {
        self.queue_full_retries > 0 && (self.throttled.is_some() || self.pending_step.is_some())
    }

    /// Returns the delay before a failed publish is retried, or `None` if it is not retried. A retry is safe only if
    /// the message reached no subscriber or duplicates are allowed.
    fn retry_delay_for(&mut self, progress: &PublishProgress, receipt: Receipt) -> Option<RetryDelay> {
        match progress {
            PublishProgress::Complete(PublishOutcome::OverQuota { retry_after_ms }) => {
                let connection = self.transport.connection()?.clone();
                Some(Box::pin(self.broker.publisher.clone().wait_for_quota(connection, *retry_after_ms)))
            }
            PublishProgress::Complete(PublishOutcome::QueueFull { may_have_happened: false })
                if self.queue_full_retries < QUEUE_FULL_RETRIES_MAX =>
            {
                self.queue_full_retries += 1;
                Some(Box::pin(sleep(QUEUE_FULL_RETRY_DELAY)))
            }
            _ if self.must_wait_for_queue(progress) => Some(Box::pin(sleep(UNAVAILABLE_RETRY_DELAY))),
            PublishProgress::Complete(PublishOutcome::Unavailable { .. } | PublishOutcome::SpoolFull) => {
                Some(Box::pin(sleep(UNAVAILABLE_RETRY_DELAY)))
            }
            PublishProgress::Complete(PublishOutcome::Failed) if !receipt.exactly_once => {
                Some(Box::pin(sleep(UNAVAILABLE_RETRY_DELAY)))
            }
            _ => None,
        }
    }

    pub(super) fn has_waiting_publish(&self) -> bool {
        !self.pending_outcomes.is_empty()
            || self.pending_step.as_deref().is_some_and(PendingStep::is_publish)
            || self.throttled.as_ref().is_some_and(|throttled| throttled.receipt().is_some())
            || self.read_ahead.as_ref().is_some_and(|ahead| ahead.unprocessed_publishes() > 0)
    }

    /// Repeats the throttled request, now that its delay has passed.
    pub(crate) fn retry(&mut self) -> Option<Event> {
        let request = self.throttled.take()?.request;
        let connection = self.transport.connection()?;
        match request {
            ThrottledRequest::Publish(message, receipt) => {
                let progress = self.broker.publisher.publish_authorized(connection, &message, Some(receipt));
                self.handle_publish_result(&message, Some(receipt), progress)
            }
            ThrottledRequest::Unsubscribe(packet_id, filters, user) => {
                let answers = self.broker.subscriber.unsubscribe_admitted(connection, &filters, &user);
                self.complete_unsubscribe(packet_id, answers, &filters, false)
            }
        }
    }

    pub(crate) fn begin_unsubscribe(
        &mut self,
        packet_id: NonZeroU16,
        filters: Vec<String>,
        user: UserProperties,
    ) -> Option<Event> {
        // Usually no preparation is needed. It is if the UNSUBSCRIBE changes the path on which messages are delivered.
        let Some(prepared) = self.broker.subscriber.prepare_unsubscribe(self.transport.connection()?, &filters) else {
            return self.unsubscribe(packet_id, filters, user, true);
        };
        self.pending_step = Some(Box::new(PendingStep::PathChange { packet_id, filters, user, prepared }));
        None
    }

    /// Executes an UNSUBSCRIBE. Over the rate limit, it is rejected (MQTT 5) or retried later (MQTT 3). Unless it
    /// `may_share` its commit, the next packet waits for that.
    fn unsubscribe(
        &mut self,
        packet_id: NonZeroU16,
        filters: Vec<String>,
        user: UserProperties,
        may_share: bool,
    ) -> Option<Event> {
        let answers = match self.broker.subscriber.unsubscribe(self.transport.connection()?, &filters, &user) {
            Ok(answers) => answers,
            Err(UnsubscribeRateLimited { retry_after_ms }) if self.session.is_throttled_by_pausing() => {
                let retry_delay = Box::pin(self.broker.subscriber.clone().wait_for_unsubscribe_quota(retry_after_ms));
                self.throttled = Some(Box::new(Throttled {
                    request: ThrottledRequest::Unsubscribe(packet_id, filters, user),
                    retry_delay,
                }));
                return None;
            }
            Err(UnsubscribeRateLimited { .. }) => vec![UnsubscribeResult::RateLimited; filters.len()],
        };

        self.complete_unsubscribe(packet_id, answers, &filters, may_share)
    }

    /// Executes a SUBSCRIBE. Returns `None` if the result arrives later.
    pub(crate) fn subscribe(
        &mut self,
        packet_id: NonZeroU16,
        subscription_id: Option<NonZeroU32>,
        user: &[(String, String)],
        filters: Vec<(RequestedSubscription, Option<ReasonCode>)>,
    ) -> Option<Event> {
        let prepared = self.broker.subscriber.prepare(self.transport.connection()?, subscription_id, user, &filters);
        let filters = filters.into_iter().map(|(requested, _)| requested).collect();
        let packet = UnansweredSubscribe { packet_id, subscription_id, filters };

        let (packets, prepared) = self.add_to_pipeline(ChangeKind::Subscribe, |pipeline, successors| {
            pipeline.add_subscribe(packet, prepared, user, successors)
        })?;

        match self.broker.subscriber.subscribe_all(self.transport.connection()?, prepared) {
            SubscribeProgress::Now(results) => self.respond(subscribe_responses(packets, results)),
            SubscribeProgress::Later(answers) => {
                self.pending_step = Some(Box::new(PendingStep::Subscribe { packets, answers }));
                None
            }
        }
    }

    /// Completes an UNSUBSCRIBE. Returns `None` if the change must be committed first.
    fn complete_unsubscribe(
        &mut self,
        packet_id: NonZeroU16,
        results: Vec<UnsubscribeResult>,
        filters: &[String],
        may_share: bool,
    ) -> Option<Event> {
        let response = Event::Unsubscribed { packet_id, results };
        let responses = self.add_to_pipeline(ChangeKind::Unsubscribe, |pipeline, successors| {
            pipeline.add_unsubscribe(response, filters, may_share && successors > 0)
        })?;

        // The commit covers all earlier changes.
        let Some(committed) = self.transport.connection()?.wait_committed() else { return self.respond(responses) };
        self.pending_step = Some(Box::new(PendingStep::Unsubscribe { responses, committed }));
        None
    }

    /// `add` learns how many packets of the same kind follow at least.
    fn add_to_pipeline<R>(&mut self, kind: ChangeKind, add: impl FnOnce(&mut Pipeline, usize) -> R) -> R {
        let backlog = self.read_ahead.as_deref().map(|ahead| ahead.backlog());
        let successors = self.transport.count_next(kind, backlog, retained_wait::WAITING_SUBSCRIBES_MAX.into());

        let added = add(self.pipeline.get_or_insert_default(), successors);
        self.pipeline.take_if(|_| successors == 0);
        added
    }

    /// Returns the first response. The others precede the client's next request.
    fn respond(&mut self, mut responses: VecDeque<Event>) -> Option<Event> {
        let first = responses.pop_front();
        if !responses.is_empty() {
            self.pending_step = Some(Box::new(PendingStep::Responses(responses)));
        }

        first
    }

    /// Converts the result of an asynchronous publish, subscribe or unsubscribe operation into the connection's next
    /// event.
    pub(crate) fn complete_pending_step(&mut self, done: StepResult) -> Option<Event> {
        match (*self.pending_step.take()?, done) {
            (PendingStep::Publish { message, receipt, .. }, StepResult::Dispatched(progress)) => {
                self.handle_publish_result(&message, receipt, progress)
            }
            (PendingStep::Subscribe { packets, .. }, StepResult::SubscribeResults(results)) => {
                self.respond(subscribe_responses(packets, results))
            }
            (
                PendingStep::Unsubscribe { responses, .. } | PendingStep::Responses(responses),
                StepResult::Committed(true),
            ) => self.respond(responses),
            (PendingStep::Retained { packet, .. }, result) => {
                if let Some(ahead) = &mut self.read_ahead {
                    ahead.record_progress(self.broker.lease.now());
                }

                if matches!(result, StepResult::WaitCancelled) {
                    self.transport.connection()?.abandon_retained_wait();
                }

                Some(Event::Packet(packet))
            }
            (PendingStep::PreviousWill { message, receipt, .. }, StepResult::Committed(true)) => {
                self.publish(&message, receipt)
            }
            (step @ PendingStep::PreviousWill { .. }, _) => {
                // The previous connection's will may still be unpublished, so this connection must close. The step is
                // put back so that `finish` fails its publish.
                self.pending_step = Some(Box::new(step));
                Some(Event::ConnectionLost)
            }
            (PendingStep::PathChange { packet_id, filters, user, .. }, _) => {
                self.unsubscribe(packet_id, filters, user, false)
            }
            // Only an UNSUBSCRIBE whose commit failed gets here.
            (_, StepResult::Committed(_)) => Some(Event::Close(CloseReason::NodeLost)),
            // This case cannot occur, because the type of a result always matches the pending operation.
            (_, StepResult::SubscribeResults(_) | StepResult::Dispatched(_) | StepResult::WaitCancelled) => None,
        }
    }
}
