//! Asynchronous operations that must finish before the client's next packet is processed, to preserve packet order.

use crate::connection::Engine;
use rollcall_broker::{BeforeDelivery, Broker, Connection, LaterAnswers, Published, Subscribed};
use rollcall_session::{Event, Order, ReasonCode, Receipt, RequestedSubscription, SubscribeAnswer, UnsubscribeAnswer};
use rollcall_types::Message;
use std::{
    future::Future,
    num::{NonZeroU16, NonZeroU32},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

/// An operation in progress. Reading from the client pauses until it finishes.
pub(crate) enum PendingStep {
    /// A publish that needs a commit or a remote lookup before it is dispatched.
    Publish { message: Arc<Message>, receipt: Option<Receipt>, steps: BeforeDelivery },
    /// A SUBSCRIBE that is being announced to the other nodes.
    Subscribe {
        packet_id: NonZeroU16,
        subscription_id: Option<NonZeroU32>,
        filters: Vec<RequestedSubscription>,
        answers: LaterAnswers,
    },
    /// An UNSUBSCRIBE that is being written to the inbox.
    Unsubscribe {
        packet_id: NonZeroU16,
        answers: Vec<UnsubscribeAnswer>,
        committed: Pin<Box<dyn Future<Output = bool>>>,
    },
}

/// The result of a [`PendingStep`].
pub(crate) enum Done {
    HandedOn(Published),
    Answered(Vec<SubscribeAnswer>),
    Committed(bool),
}

impl PendingStep {
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Done> {
        match self {
            PendingStep::Publish { steps, .. } => Pin::new(steps).poll(cx).map(Done::HandedOn),
            PendingStep::Subscribe { answers, .. } => Pin::new(answers).poll(cx).map(Done::Answered),
            PendingStep::Unsubscribe { committed, .. } => committed.as_mut().poll(cx).map(Done::Committed),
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
            Subscribed::Now(answers) => Some(Event::Subscribed { packet_id, subscription_id, filters, answers }),
            Subscribed::Later(answers) => {
                self.first = Some(Box::new(PendingStep::Subscribe { packet_id, subscription_id, filters, answers }));
                None
            }
        }
    }

    /// Completes an UNSUBSCRIBE. Returns `None` if the change must be committed first.
    pub(crate) fn unsubscribed(&mut self, packet_id: NonZeroU16, answers: Vec<UnsubscribeAnswer>) -> Option<Event> {
        let Some(committed) = self.outbound.connection()?.committed() else {
            return Some(Event::Unsubscribed { packet_id, answers });
        };
        self.first = Some(Box::new(PendingStep::Unsubscribe { packet_id, answers, committed }));
        None
    }

    /// Turns the result of the pending step into the next event.
    pub(crate) fn first_is_done(&mut self, done: Done) -> Option<Event> {
        match (*self.first.take()?, done) {
            (PendingStep::Publish { message, receipt, .. }, Done::HandedOn(published)) => {
                self.published(&message, receipt, published)
            }
            (PendingStep::Subscribe { packet_id, subscription_id, filters, .. }, Done::Answered(answers)) => {
                Some(Event::Subscribed { packet_id, subscription_id, filters, answers })
            }
            (PendingStep::Unsubscribe { packet_id, answers, .. }, Done::Committed(true)) => {
                Some(Event::Unsubscribed { packet_id, answers })
            }
            (_, Done::Committed(_)) => Some(Event::Order(Order::NodeLost)),
            // Unreachable: each kind of step produces its own kind of result.
            (_, Done::Answered(_) | Done::HandedOn(_)) => None,
        }
    }
}

/// A guard that holds back a session's live messages, so that retained messages are sent first.
pub(crate) struct HoldingBack {
    broker: Arc<Broker>,
    connection: Arc<Connection>,
}

impl HoldingBack {
    pub(crate) fn new(broker: &Arc<Broker>, connection: &Arc<Connection>) -> Self {
        broker.retained.hold_back(connection);
        HoldingBack { broker: broker.clone(), connection: connection.clone() }
    }
}

impl Drop for HoldingBack {
    fn drop(&mut self) {
        self.broker.retained.let_go(&self.connection);
    }
}
