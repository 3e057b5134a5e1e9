//! Asynchronous operations that must finish before the client's next packet is processed, to preserve packet order.

use crate::connection::Engine;
use rollcall_broker::{
    Broker, Connection, PendingSubscribeResults, PreDispatchFuture, PublishProgress, SubscribeProgress,
};
use rollcall_session::{
    CloseReason, Event, ReasonCode, Receipt, RequestedSubscription, SubscribeResult, UnsubscribeResult, UserProperties,
};
use rollcall_types::Message;
use std::{
    future::Future,
    num::{NonZeroU16, NonZeroU32},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

/// An operation in progress. The client's later requests wait until it finishes.
pub(crate) enum PendingStep {
    /// A publish that needs a commit or a remote lookup before it is dispatched.
    Publish { message: Arc<Message>, receipt: Option<Receipt>, steps: PreDispatchFuture },
    /// A publish that must follow the will of the client's previous connection.
    PreviousWill { message: Arc<Message>, receipt: Option<Receipt>, published: Pin<Box<dyn Future<Output = bool>>> },
    /// A SUBSCRIBE that is being announced to the other nodes.
    Subscribe {
        packet_id: NonZeroU16,
        subscription_id: Option<NonZeroU32>,
        filters: Vec<RequestedSubscription>,
        answers: PendingSubscribeResults,
    },
    /// An UNSUBSCRIBE that waits until the nodes are prepared for a change of its delivery path.
    PathChange {
        packet_id: NonZeroU16,
        filters: Vec<String>,
        user: UserProperties,
        prepared: Pin<Box<dyn Future<Output = ()>>>,
    },
    /// An UNSUBSCRIBE that is being written to the inbox.
    Unsubscribe {
        packet_id: NonZeroU16,
        answers: Vec<UnsubscribeResult>,
        committed: Pin<Box<dyn Future<Output = bool>>>,
    },
}

/// The result of an asynchronous publish, subscribe or unsubscribe operation ([`PendingStep`]).
pub(crate) enum StepResult {
    Dispatched(PublishProgress),
    SubscribeResults(Vec<SubscribeResult>),
    Committed(bool),
}

impl PendingStep {
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<StepResult> {
        match self {
            PendingStep::Publish { steps, .. } => Pin::new(steps).poll(cx).map(StepResult::Dispatched),
            PendingStep::PreviousWill { published, .. } => published.as_mut().poll(cx).map(StepResult::Committed),
            PendingStep::Subscribe { answers, .. } => Pin::new(answers).poll(cx).map(StepResult::SubscribeResults),
            PendingStep::PathChange { prepared, .. } => {
                prepared.as_mut().poll(cx).map(|()| StepResult::Committed(true))
            }
            PendingStep::Unsubscribe { committed, .. } => committed.as_mut().poll(cx).map(StepResult::Committed),
        }
    }
}

impl Engine {
    /// Executes a SUBSCRIBE. Returns `None` if the result arrives later.
    pub(crate) fn subscribe(
        &mut self,
        packet_id: NonZeroU16,
        subscription_id: Option<NonZeroU32>,
        user: &[(String, String)],
        filters: Vec<(RequestedSubscription, Option<ReasonCode>)>,
    ) -> Option<Event> {
        let subscribed = self.broker.subscriber.subscribe(self.outbound.connection()?, subscription_id, user, &filters);
        let filters = filters.into_iter().map(|(requested, _)| requested).collect();
        match subscribed {
            SubscribeProgress::Now(answers) => {
                Some(Event::Subscribed { packet_id, subscription_id, filters, results: answers })
            }
            SubscribeProgress::Later(answers) => {
                self.pending_step =
                    Some(Box::new(PendingStep::Subscribe { packet_id, subscription_id, filters, answers }));
                None
            }
        }
    }

    /// Completes an UNSUBSCRIBE. Returns `None` if the change must be committed first.
    pub(crate) fn complete_unsubscribe(
        &mut self,
        packet_id: NonZeroU16,
        answers: Vec<UnsubscribeResult>,
    ) -> Option<Event> {
        let Some(committed) = self.outbound.connection()?.wait_committed() else {
            return Some(Event::Unsubscribed { packet_id, results: answers });
        };
        self.pending_step = Some(Box::new(PendingStep::Unsubscribe { packet_id, answers, committed }));
        None
    }

    /// Converts the result of an asynchronous publish, subscribe or unsubscribe operation into the connection's next
    /// event.
    pub(crate) fn complete_pending_step(&mut self, done: StepResult) -> Option<Event> {
        match (*self.pending_step.take()?, done) {
            (PendingStep::Publish { message, receipt, .. }, StepResult::Dispatched(published)) => {
                self.handle_publish_result(&message, receipt, published)
            }
            (
                PendingStep::Subscribe { packet_id, subscription_id, filters, .. },
                StepResult::SubscribeResults(answers),
            ) => Some(Event::Subscribed { packet_id, subscription_id, filters, results: answers }),
            (PendingStep::Unsubscribe { packet_id, answers, .. }, StepResult::Committed(true)) => {
                Some(Event::Unsubscribed { packet_id, results: answers })
            }
            (PendingStep::PreviousWill { message, receipt, .. }, StepResult::Committed(true)) => {
                self.publish(&message, receipt)
            }
            (step @ PendingStep::PreviousWill { .. }, _) => {
                // `finish` fails the publish.
                self.pending_step = Some(Box::new(step));
                Some(Event::ConnectionLost)
            }
            (PendingStep::PathChange { packet_id, filters, user, .. }, _) => self.unsubscribe(packet_id, filters, user),
            (_, StepResult::Committed(_)) => Some(Event::Close(CloseReason::NodeLost)),
            // This case cannot occur, because the type of a result always matches the pending operation.
            (_, StepResult::SubscribeResults(_) | StepResult::Dispatched(_)) => None,
        }
    }
}

/// A guard that holds back newly published messages for a session, so that retained messages are sent first.
pub(crate) struct LiveMessageHold {
    broker: Arc<Broker>,
    connection: Arc<Connection>,
}

impl LiveMessageHold {
    pub(crate) fn new(broker: &Arc<Broker>, connection: &Arc<Connection>) -> Self {
        broker.retained.hold_live_messages(connection);
        LiveMessageHold { broker: broker.clone(), connection: connection.clone() }
    }
}

impl Drop for LiveMessageHold {
    fn drop(&mut self) {
        self.broker.retained.release_live_messages(&self.connection);
    }
}
