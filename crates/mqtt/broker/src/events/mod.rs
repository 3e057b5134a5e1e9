//! Delivers the events under `$events/…` and `$rollcall-alerts/…` to subscribers, at the QoS of each subscription.
//!
//! Every node reads each feed entry itself, and [`Events::deliver`] delivers it to that node's subscribers. For a
//! shared subscription, all nodes choose the same member based on the client that the event is about.
//!
//! Only a client's own node sees its subscription changes and the end of its session. That node sends these events to
//! the others like a publish, in order and with the same choice of member.

pub(crate) mod gaps;
pub(crate) mod ingest;

use crate::{
    client_session::backpressure::Backpressure,
    conditions::{ConditionEvaluator, if_complete},
    config::BrokerConfig,
    delivery::{
        LocalDelivery,
        shared::{SharedDispatcher, unserved_locally},
    },
    publish::{inbox_writer::InboxWriter, origin::ConnectionlessOrigin},
    resources::Resources,
    session_events::{QueuedEvent, SessionEvents, event_message},
    subscriptions::Subscriptions,
};
use futures_util::FutureExt;
use rollcall_contracts::{FanOut, LeaseGate, MessageFields, NodeDelivery, PeerPublisher};
use rollcall_inbox::MemberChoice;
use rollcall_routing::hash_of_client;
use rollcall_types::{ClientId, Message};
use std::{pin::Pin, sync::Arc};
use tokio::task::JoinSet;

/// Maximum number of session event sends that other nodes and inbox groups have not acknowledged yet.
const UNACKNOWLEDGED_MAX: usize = 64;

/// Resolves when the congested subscribers of an event have capacity again, or after a timeout.
pub type EventBackpressure = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Delivers events to subscribers.
pub struct Events {
    config: Arc<BrokerConfig>,
    lease: Arc<dyn LeaseGate>,
    peers: Arc<dyn PeerPublisher>,
    subscriptions: Arc<Subscriptions>,
    session_events: Arc<SessionEvents>,
    delivery: Arc<LocalDelivery>,
    shared: Arc<SharedDispatcher>,
    inbox_writer: Arc<InboxWriter>,
    evaluator: Arc<ConditionEvaluator>,
}

impl Events {
    pub(crate) fn new(
        resources: &Resources,
        session_events: &Arc<SessionEvents>,
        delivery: &Arc<LocalDelivery>,
        shared: &Arc<SharedDispatcher>,
        inbox_writer: &Arc<InboxWriter>,
    ) -> Arc<Self> {
        Arc::new(Events {
            config: resources.config.clone(),
            lease: resources.lease.clone(),
            peers: resources.peers.clone(),
            subscriptions: resources.subscriptions.clone(),
            session_events: session_events.clone(),
            delivery: delivery.clone(),
            shared: shared.clone(),
            inbox_writer: inbox_writer.clone(),
            evaluator: resources.evaluator.clone(),
        })
    }

    /// Returns true if a subscription on this node matches the topic.
    #[must_use]
    pub fn has_subscribers(&self, topic: &str) -> bool {
        self.subscriptions.has_match(topic)
    }

    /// Delivers an event from a feed to this node's subscribers. The caller awaits the returned future before it
    /// delivers more events, so that a client that keeps reading loses none. That wait has a timeout. An event that
    /// does not fit into a queue is counted as dropped.
    pub async fn deliver(&self, topic: &str, about: &ClientId, json: String) -> Option<EventBackpressure> {
        let message = Arc::new(event_message(topic, json));
        self.deliver_locally(about, &message, &self.plan(about, &message, None).await.local)
    }

    /// Chooses the nodes and inbox groups for an event about a client, or for its will.
    async fn plan(&self, about: &ClientId, message: &Arc<Message>, publisher: Option<&ClientId>) -> FanOut {
        let plan = |fields: &MessageFields<'_>| {
            if_complete(fields, self.peers.plan_event_fan_out(&message.topic, about, fields))
        };
        self.evaluator.run(message, publisher, plan).await
    }

    fn deliver_locally(
        &self,
        about: &ClientId,
        event: &Arc<Message>,
        here: &NodeDelivery,
    ) -> Option<EventBackpressure> {
        let mut slow = Backpressure::for_events();
        for group in self.delivery.deliver(event, &MessageFields::inline(event, None), None, here, &mut slow).unserved {
            self.shared.enqueue_orphan(event, unserved_locally(group, hash_of_client(about.as_str())));
        }
        self.delivery.deferral_backpressure(None).or_else(|| self.delivery.backpressure_wait(slow))
    }

    /// Publishes the events of this node's sessions to the whole cluster for as long as it is polled. Only the first
    /// call has any effect.
    pub async fn run(self: Arc<Self>) {
        let Some(mut waiting) = self.session_events.receiver.lock().take() else { return };
        let mut unanswered = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = unanswered.join_next(), if !unanswered.is_empty() => {}
                queued = waiting.recv(), if unanswered.len() < UNACKNOWLEDGED_MAX => {
                    let Some(QueuedEvent { client_id: about, message }) = queued else { return };
                    let mut spread = self.plan(&about, &message, None).await;
                    if let Some(incarnation) = self.lease.current().filter(|_| !spread.inboxes.is_empty()) {
                        let from = ConnectionlessOrigin { incarnation, client_id: about.clone(), will: None };
                        let written = self.inbox_writer.write_message(&from, &message, 0, std::mem::take(&mut spread.inboxes));
                        unanswered.spawn(written.map(drop));
                    }

                    let backpressure = self.deliver_locally(&about, &message, &spread.local);
                    let charge = self.peers.clone().publish(message.clone(), spread).await;
                    if let Some(backpressure) = backpressure {
                        backpressure.await;
                    }

                    if charge.nodes > 0 {
                        let this = self.clone();
                        unanswered.spawn(async move {
                            for one in charge.acks.await.unserved {
                                this.shared.redispatch(&message, one, MemberChoice::Overflow).await;
                            }
                        });
                    }
                }
            }
        }
    }
}
