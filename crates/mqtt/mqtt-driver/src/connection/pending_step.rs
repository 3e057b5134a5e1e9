//! Asynchronous operations that must finish before the client's next packet is processed, to preserve packet order.

use crate::connection::pipeline::UnansweredSubscribe;
use rollcall_broker::{Broker, Connection, PendingSubscribeResults, PreDispatchFuture, PublishProgress};
use rollcall_session::{Event, Packet, Receipt, SubscribeResult, UserProperties};
use rollcall_types::Message;
use std::{
    collections::VecDeque,
    future::Future,
    num::NonZeroU16,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

/// An operation in progress. The client's later requests wait until it finishes.
pub(crate) enum PendingStep {
    /// A publish that needs a commit or a remote lookup before it is dispatched.
    Publish { message: Arc<Message>, receipt: Option<Receipt>, steps: PreDispatchFuture },
    /// A publish that must follow the will of the client's previous connection.
    PreviousWill {
        message: Arc<Message>,
        receipt: Option<Receipt>,
        published: Pin<Box<dyn Future<Output = bool> + Send>>,
    },
    /// A request that must follow the retained messages of the client's new subscriptions. The state machine has not
    /// seen it yet.
    Retained { packet: Packet, sent: Pin<Box<dyn Future<Output = ()> + Send>> },
    /// SUBSCRIBE packets that are being announced to the other nodes.
    Subscribe { packets: Vec<UnansweredSubscribe>, answers: PendingSubscribeResults },
    /// An UNSUBSCRIBE that waits until the nodes are prepared for a change of its delivery path.
    PathChange {
        packet_id: NonZeroU16,
        filters: Vec<String>,
        user: UserProperties,
        prepared: Pin<Box<dyn Future<Output = ()> + Send>>,
    },
    /// UNSUBSCRIBE packets that are being written to the inbox.
    Unsubscribe { responses: VecDeque<Event>, committed: Pin<Box<dyn Future<Output = bool> + Send>> },
    /// The remaining results of packets that were handled together. Never empty.
    Responses(VecDeque<Event>),
}

/// The result of an asynchronous publish, subscribe or unsubscribe operation ([`PendingStep`]).
pub(crate) enum StepResult {
    Dispatched(PublishProgress),
    SubscribeResults(Vec<SubscribeResult>),
    Committed(bool),
    /// Ends a [`PendingStep::Retained`] early, because the client has left or a takeover is overdue.
    WaitCancelled,
}

impl PendingStep {
    /// Returns true for a publish that has not reached the broker yet.
    #[inline]
    pub(crate) fn is_delayed_publish(&self) -> bool {
        matches!(self, PendingStep::PreviousWill { .. } | PendingStep::Retained { packet: Packet::Publish(_), .. })
    }

    #[inline]
    pub(crate) fn is_publish(&self) -> bool {
        matches!(self, PendingStep::Publish { .. }) || self.is_delayed_publish()
    }

    pub(crate) fn changes_subscriptions(&self) -> bool {
        matches!(self, PendingStep::Subscribe { .. } | PendingStep::PathChange { .. } | PendingStep::Unsubscribe { .. })
    }

    #[inline]
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<StepResult> {
        match self {
            PendingStep::Publish { steps, .. } => Pin::new(steps).poll(cx).map(StepResult::Dispatched),
            PendingStep::PreviousWill { published, .. } => published.as_mut().poll(cx).map(StepResult::Committed),
            PendingStep::Subscribe { answers, .. } => Pin::new(answers).poll(cx).map(StepResult::SubscribeResults),
            PendingStep::PathChange { prepared: ready, .. } | PendingStep::Retained { sent: ready, .. } => {
                ready.as_mut().poll(cx).map(|()| StepResult::Committed(true))
            }
            PendingStep::Unsubscribe { committed, .. } => committed.as_mut().poll(cx).map(StepResult::Committed),
            PendingStep::Responses(_) => Poll::Ready(StepResult::Committed(true)),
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
        broker.retained.hold_without_timeout(connection);
        LiveMessageHold { broker: broker.clone(), connection: connection.clone() }
    }

    /// Call it before the connection waits. Most SUBSCRIBEs are complete by then.
    pub(crate) fn start_timeout(&self) {
        self.broker.retained.start_hold_timeout(&self.connection);
    }
}

impl Drop for LiveMessageHold {
    fn drop(&mut self) {
        self.broker.retained.release_live_messages(&self.connection);
    }
}
