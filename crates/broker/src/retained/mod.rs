//! Retained messages: kept in the cluster's store when a client publishes with RETAIN, and sent to whoever subscribes.
//!
//! A new subscription leaves a request in a bounded queue, and live messages wait behind what it is to get, for a moment
//! (`held_back.rs`). Who serves it is `delivery.rs`.

pub(crate) mod copies;
pub(crate) mod delivery;
pub(crate) mod held_back;

use crate::{
    Broker, Connection,
    metrics::DropReason,
    publish::{backpressure::Slow, redispatch::not_here},
    retained::delivery::{Asked, RetainedRequest},
};
use parking_lot::Mutex;
use rollcall_contracts::{NodeDelivery, RetainError, RetainedPlace, RetainedStore, Unserved};
use rollcall_routing::hash_of_client;
use rollcall_session::{PublishVerdict, RequestedSubscription};
use rollcall_types::{ClientId, Message, QoS};
use std::{collections::BTreeSet, num::NonZeroU32, sync::Arc};
use tokio::sync::{Semaphore, mpsc};

/// Most subscriptions that wait for their retained messages; beyond it they are counted and get none.
const REQUESTS_MAX: usize = 262_144;

/// The store, and who waits for it.
pub(crate) struct Retained {
    pub(crate) store: Option<Arc<dyn RetainedStore>>,
    /// One for each subscription that waits.
    permits: Arc<Semaphore>,
    asked: mpsc::Sender<Asked>,
    pub(crate) waiting: Mutex<Option<mpsc::Receiver<Asked>>>,
}

impl Retained {
    pub(crate) fn new(store: Option<Arc<dyn RetainedStore>>) -> Self {
        let (asked, waiting) = mpsc::channel(REQUESTS_MAX);
        let permits = Arc::new(Semaphore::new(REQUESTS_MAX));
        Retained { store, permits, asked, waiting: Mutex::new(Some(waiting)) }
    }
}

impl Broker {
    /// Keeps the message, or says why the publish must be refused.
    pub(crate) async fn retain(&self, message: &Arc<Message>) -> Result<(), PublishVerdict> {
        let Some(store) = self.retained.store.as_ref() else { return Ok(()) };
        store.keep(message.clone()).await.map_err(|error| {
            let (reason, verdict) = refusal(error);
            self.metrics.dropped(reason);
            verdict
        })
    }

    /// Keeps the message of a publish that nobody acknowledges.
    pub(crate) fn retain_soon(&self, message: &Arc<Message>) {
        if let Some(store) = self.retained.store.as_ref()
            && let Err(error) = store.keep_soon(message.clone())
        {
            self.metrics.dropped(refusal(error).0);
        }
    }

    /// These subscriptions are to get what is retained.
    pub fn send_retained(
        &self,
        connection: &Arc<Connection>,
        subscription_id: Option<NonZeroU32>,
        filters: Vec<RequestedSubscription>,
    ) {
        for RequestedSubscription { filter, qos, .. } in filters {
            self.send_system_topics(connection, &filter, subscription_id);
            self.request_retained(connection, filter, qos, subscription_id, RetainedPlace::default());
        }
    }

    pub(crate) fn request_retained(
        &self,
        connection: &Arc<Connection>,
        filter: String,
        qos: QoS,
        subscription_id: Option<NonZeroU32>,
        from: RetainedPlace,
    ) {
        if self.retained.store.is_none() {
            return;
        }
        self.hold_back(connection);
        let permit = self.retained.permits.clone().try_acquire_owned().ok();
        let request =
            permit.map(|permit| RetainedRequest::new(connection.clone(), permit, filter, qos, subscription_id, from));
        if request
            .is_none_or(|request| self.retained.asked.try_send(Asked::RetainedRequest(Box::new(request))).is_err())
        {
            self.metrics.dropped(DropReason::RetainedUnavailable);
            self.let_go(connection);
        }
    }

    /// From here to [`Broker::let_go`] live messages of the connection's session wait: a subscription is being made, and
    /// what is retained comes first. They do not wait longer than a moment, whatever becomes of the subscription.
    pub fn hold_back(&self, connection: &Arc<Connection>) {
        if connection.session.hold_back() && self.retained.asked.try_send(Asked::HeldBack(connection.clone())).is_err()
        {
            // Nobody would end it in time.
            self.let_go(connection);
        }
    }

    /// See [`Broker::hold_back`].
    pub fn let_go(&self, connection: &Connection) {
        for _ in 0..connection.session.let_go(self.queue_limits(), self.lease.now()) {
            self.metrics.dropped(DropReason::QueueFull);
        }
    }

    /// A will is due: it goes to the plain subscribers of this node. `for_all`: this node is the one that keeps it, if it
    /// is to be retained, and that finds members of shared subscriptions for it.
    pub fn will_due(&self, client_id: &ClientId, message: &Arc<Message>, for_all: bool) {
        let client_hash = hash_of_client(client_id.as_str());
        // Every node delivers it by itself, and a client has one will at a time.
        let id = client_hash.max(1);
        if !for_all {
            self.deliver(message, None, &NodeDelivery { id, ..NodeDelivery::plain() }, &mut Slow::default());
            return;
        }
        if message.retain {
            self.retain_soon(message);
        }
        let spread = self.peers.spread(&message.topic, message.qos, client_hash).of_message(id);
        let unserved = self.deliver(message, None, &spread.here, &mut Slow::default()).unserved;
        for group in unserved {
            self.adopt(message, not_here(group, client_hash));
        }
        let peers = spread.peers.into_iter().filter(|(_, part)| !part.groups.is_empty());
        if message.qos == QoS::AtMostOnce {
            let shared = peers.map(|(node, part)| (node, NodeDelivery { plain: false, except: None, ..part }));
            return self.peers.publish_to_peers(message.clone(), shared.collect());
        }
        let in_inboxes = spread.inboxes.into_iter().flat_map(|(_, recipients)| recipients.shared);
        for group in peers.flat_map(|(_, part)| part.groups).chain(in_inboxes) {
            self.adopt(message, Unserved { group, tried: BTreeSet::new(), client_hash });
        }
    }
}

fn refusal(error: RetainError) -> (DropReason, PublishVerdict) {
    match error {
        RetainError::LimitReached | RetainError::TooLarge => (DropReason::RetainedLimit, PublishVerdict::RetainedLimit),
        RetainError::Busy => {
            (DropReason::RetainedUnavailable, PublishVerdict::Unavailable { may_have_happened: false })
        }
        RetainError::Unavailable | RetainError::NotServing => {
            (DropReason::RetainedUnavailable, PublishVerdict::Unavailable { may_have_happened: true })
        }
    }
}
