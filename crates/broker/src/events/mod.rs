//! Events under `$events/…`: to this node's subscribers, at the QoS that each asked for.
//!
//! Every node reads each feed entry itself: [`Broker::deliver_event`] hands it to the subscribers here,
//! and of a shared subscription every node chooses the same member for the client that the event is about. What only the
//! client's node knows, that a subscription came or went or a session ended, goes to the other nodes like a publish, in order, and by the same
//! choice. What does not belong here: reading feeds, and what an event looks like.

pub(crate) mod gaps;
pub(crate) mod system_topics;
mod taken;

use crate::publish::origin::WithoutConnection;
use crate::{
    Broker, Connection, client_session::ClientSession, metrics::DropReason, publish::backpressure::Slow,
    subscriptions::Granted,
};
use futures_util::FutureExt;
use parking_lot::Mutex;
use rollcall_contracts::{
    CertificateEvent, FanOut, PendingAcks, SessionEnded, SessionEvent, SubscriptionChange, Unserved,
};
use rollcall_inbox::EndedSession;
use rollcall_routing::hash_of_client;
use rollcall_types::{ClientId, Epoch, Home, Message, MessageProperties, QoS};
use std::{
    collections::BTreeSet,
    fmt,
    pin::Pin,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};
use tokio::{sync::mpsc, task::JoinSet};

/// Most session events that wait to be published; further ones count as dropped.
const WAITING_MAX: usize = 4096;
/// Most of them that other nodes have not answered for.
const UNANSWERED_MAX: usize = 64;

/// Resolves when the subscribers that an event met pressed have room again, or were waited for long enough.
pub type SubscribersEased = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Events of this node's sessions, in the order in which they came about.
pub(crate) struct SessionEvents {
    queue: mpsc::Sender<QueuedEvent>,
    waiting: Mutex<Option<mpsc::Receiver<QueuedEvent>>>,
}

struct QueuedEvent {
    about: ClientId,
    message: Arc<Message>,
}

impl Default for SessionEvents {
    fn default() -> Self {
        let (queue, waiting) = mpsc::channel(WAITING_MAX);
        SessionEvents { queue, waiting: Mutex::new(Some(waiting)) }
    }
}

impl fmt::Debug for SessionEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionEvents")
    }
}

impl Broker {
    /// Whether somebody on this node wants events under this topic.
    #[must_use]
    pub fn wants_event(&self, topic: &str) -> bool {
        self.subscriptions.has_match(topic)
    }

    /// Hands an event that every node learns of to the subscribers here. Whoever has more to hand over awaits what this
    /// returns first, so that no queue overflows whose client takes what it gets; it is bounded. What finds no room is
    /// counted as dropped.
    pub fn deliver_event(&self, topic: &str, about: &ClientId, json: String) -> Option<SubscribersEased> {
        let message = Arc::new(event(topic, json));
        let here = self.peers.spread_about(topic, about).here;
        let mut slow = Slow::of_all();
        let unserved = self.deliver(&message, None, &here, &mut slow).unserved;
        for group in unserved {
            self.adopt(
                &message,
                Unserved { group, tried: BTreeSet::from([Home::Here]), client_hash: hash_of_client(about.as_str()) },
            );
        }
        self.eased(slow)
    }

    /// A subscription of a session came or went. Never waits.
    pub(crate) fn subscription_changed(
        &self,
        connection: &Connection,
        change: SubscriptionChange,
        filter: &str,
        granted: Granted,
        user: &[(String, String)],
    ) {
        self.queue_event(change.topic(), &connection.client_id, |at_ms| {
            SessionEvent {
                change,
                client_id: &connection.client_id,
                username: &connection.account.username,
                peer_host: connection.source,
                node: &self.config.node_name,
                filter,
                qos: granted.qos,
                subscription_id: granted.subscription_id,
                user,
                epoch: connection.epoch,
                claim: self.store.claim_known(&connection.client_id, connection.epoch),
                at_ms,
            }
            .to_json()
        });
    }

    /// A session ended and took so many subscriptions along. Never waits.
    pub(crate) fn subscriptions_ended(&self, session: &ClientSession, subscriptions: usize) {
        let (client_id, username) = (&session.client_id, &session.username);
        if subscriptions > 0 {
            self.session_ended(client_id, username, session.epoch(), subscriptions);
        }
    }

    /// The same of sessions that an inbox group has ended.
    pub fn sessions_ended(&self, sessions: Vec<EndedSession>) {
        for ended in sessions.iter().filter(|ended| ended.subscriptions > 0) {
            self.session_ended(&ended.client_id, &ended.username, ended.epoch, ended.subscriptions as usize);
        }
    }

    fn session_ended(&self, client_id: &ClientId, username: &str, epoch: Epoch, subscriptions: usize) {
        self.queue_event(SessionEnded::TOPIC, client_id, |at_ms| {
            SessionEnded { client_id, username, node: &self.config.node_name, subscriptions, epoch, at_ms }.to_json()
        });
    }

    /// A certificate was registered or rejected at a connect to this node. Never waits.
    pub fn publish_certificate_event(&self, event: &CertificateEvent<'_>) {
        let Ok(about) = ClientId::new(event.client_id) else { return };
        self.queue_event(event.outcome.topic(), &about, |at_ms| event.to_json(&self.config.node_name, at_ms));
    }

    /// Queues an event for whoever wants it, on any node; nothing is made of it where nobody does.
    pub(crate) fn queue_event(&self, topic: &str, about: &ClientId, json: impl FnOnce(u64) -> String) {
        let spread = self.peers.spread_about(topic, about);
        if spread.peers.is_empty() && spread.inboxes.is_empty() && !self.subscriptions.has_match(topic) {
            return;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let at_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let queued = QueuedEvent { about: about.clone(), message: Arc::new(event(topic, json(at_ms))) };
        if self.session_events.queue.try_send(queued).is_err() {
            self.metrics.dropped(DropReason::EventsFull);
        }
    }

    /// Publishes the events of this node's sessions, here and to the other nodes, for as long as it is polled. One caller at a
    /// time.
    pub async fn publish_session_events(self: Arc<Self>) {
        let Some(mut waiting) = self.session_events.waiting.lock().take() else { return };
        let mut unanswered = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = unanswered.join_next(), if !unanswered.is_empty() => {}
                queued = waiting.recv(), if unanswered.len() < UNANSWERED_MAX => {
                    let Some(QueuedEvent { about, message }) = queued else { return };
                    let mut spread = self.peers.spread_about(&message.topic, &about);
                    if let Some(incarnation) = self.lease.serving().filter(|_| !spread.inboxes.is_empty()) {
                        let from = WithoutConnection { incarnation, client_id: about.clone() };
                        let written = self.write_to_inboxes(&from, &message, 0, std::mem::take(&mut spread.inboxes));
                        unanswered.spawn(written.map(drop));
                    }
                    let charge = self.publish_session_event(&about, &message, spread).await;
                    if charge.nodes > 0 {
                        let broker = self.clone();
                        unanswered.spawn(async move {
                            for one in charge.taken.await.unserved {
                                broker.dispatch_again(&message, one).await;
                            }
                        });
                    }
                }
            }
        }
    }

    async fn publish_session_event(&self, about: &ClientId, message: &Arc<Message>, spread: FanOut) -> PendingAcks {
        let mut slow = Slow::of_all();
        let unserved = self.deliver(message, None, &spread.here, &mut slow).unserved;
        for group in unserved {
            self.adopt(
                message,
                Unserved { group, tried: BTreeSet::from([Home::Here]), client_hash: hash_of_client(about.as_str()) },
            );
        }
        let charge = self.peers.clone().publish(message.clone(), spread).await;
        if let Some(eased) = self.eased(slow) {
            eased.await;
        }
        charge
    }
}

/// At the highest QoS, so that each subscriber gets it at its own.
pub(crate) fn event(topic: &str, json: String) -> Message {
    Message {
        topic: topic.to_owned(),
        payload: json.into_bytes(),
        qos: QoS::ExactlyOnce,
        retain: false,
        properties: MessageProperties {
            utf8_payload: true,
            content_type: Some("application/json".to_owned()),
            ..MessageProperties::default()
        },
    }
}
