//! Retained messages: kept in the cluster's store when a client publishes with RETAIN, and sent to whoever subscribes.
//!
//! A new subscription leaves a request in a bounded queue, and live messages wait behind what it is to get, for a moment
//! (`held_back.rs`). Who serves it is `delivery.rs`.

pub(crate) mod copies;
pub(crate) mod delivery;

use crate::{
    config::BrokerConfig,
    connection::Connection,
    delivery::LocalDelivery,
    metrics::{DropReason, Metrics},
    resources::Resources,
    retained::delivery::{Asked, RetainedRequest},
    subscriptions::Subscriptions,
    system_topics::SystemTopics,
};
use parking_lot::Mutex;
use rollcall_contracts::{LeaseGate, RetainError, RetainedPlace, RetainedStore};
use rollcall_session::{PublishVerdict, RequestedSubscription};
use rollcall_types::{Message, QoS};
use std::{num::NonZeroU32, sync::Arc};
use tokio::sync::{Semaphore, mpsc};

/// Most subscriptions that wait for their retained messages; beyond it they are counted and get none.
const REQUESTS_MAX: usize = 262_144;

/// Stores retained messages and sends them to new subscriptions.
pub struct Retained {
    config: Arc<BrokerConfig>,
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    subscriptions: Arc<Subscriptions>,
    delivery: Arc<LocalDelivery>,
    system_topics: Arc<SystemTopics>,
    store: Option<Arc<dyn RetainedStore>>,
    /// One permit for each waiting subscription.
    permits: Arc<Semaphore>,
    asked: mpsc::Sender<Asked>,
    waiting: Mutex<Option<mpsc::Receiver<Asked>>>,
}

impl Retained {
    pub(crate) fn new(
        resources: &Resources,
        delivery: &Arc<LocalDelivery>,
        system_topics: &Arc<SystemTopics>,
        retained_store: Option<Arc<dyn RetainedStore>>,
    ) -> Arc<Self> {
        let (asked, waiting) = mpsc::channel(REQUESTS_MAX);
        Arc::new(Retained {
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            subscriptions: resources.subscriptions.clone(),
            delivery: delivery.clone(),
            system_topics: system_topics.clone(),
            store: retained_store,
            permits: Arc::new(Semaphore::new(REQUESTS_MAX)),
            asked,
            waiting: Mutex::new(Some(waiting)),
        })
    }

    /// Keeps the message, or says why the publish must be refused.
    pub(crate) async fn retain(&self, message: &Arc<Message>) -> Result<(), PublishVerdict> {
        let Some(store) = self.store.as_ref() else { return Ok(()) };
        store.keep(message.clone()).await.map_err(|error| {
            let (reason, verdict) = refusal(error);
            self.metrics.dropped(reason);
            verdict
        })
    }

    /// Keeps the message of a publish that nobody acknowledges.
    pub(crate) fn retain_soon(&self, message: &Arc<Message>) {
        if let Some(store) = self.store.as_ref()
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
            self.system_topics.send_system_topics(connection, &filter, subscription_id);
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
        if self.store.is_none() {
            return;
        }
        self.hold_back(connection);
        let permit = self.permits.clone().try_acquire_owned().ok();
        let request =
            permit.map(|permit| RetainedRequest::new(connection.clone(), permit, filter, qos, subscription_id, from));
        if request.is_none_or(|request| self.asked.try_send(Asked::RetainedRequest(Box::new(request))).is_err()) {
            self.metrics.dropped(DropReason::RetainedUnavailable);
            self.let_go(connection);
        }
    }

    /// From here to [`Retained::let_go`] live messages of the connection's session wait: a subscription is being made, and
    /// what is retained comes first. They do not wait longer than a moment, whatever becomes of the subscription.
    pub fn hold_back(&self, connection: &Arc<Connection>) {
        if connection.session.hold_back() && self.asked.try_send(Asked::HeldBack(connection.clone())).is_err() {
            // Nobody would end it in time.
            self.let_go(connection);
        }
    }

    /// See [`Retained::hold_back`].
    pub fn let_go(&self, connection: &Connection) {
        for _ in 0..connection.session.let_go(self.config.queue_limits(), self.lease.now()) {
            self.metrics.dropped(DropReason::QueueFull);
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
