//! Stores retained messages in the cluster and sends them to new subscriptions.
//!
//! A new subscription puts a request into a bounded queue, which `retained/delivery.rs` serves. The session's live
//! messages are held back briefly, so that the retained ones arrive first (`client_session/held_back.rs`).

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

/// Maximum number of subscriptions that wait for retained messages. Further requests are dropped and counted.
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

    /// Stores a retained message and waits for the commit. The error is the outcome to report to the publisher.
    pub(crate) async fn retain(&self, message: &Arc<Message>) -> Result<(), PublishVerdict> {
        let Some(store) = self.store.as_ref() else { return Ok(()) };
        store.keep(message.clone()).await.map_err(|error| {
            let (reason, verdict) = refusal(error);
            self.metrics.dropped(reason);
            verdict
        })
    }

    /// Stores a retained message without waiting for the commit, for a publish that is not acknowledged.
    pub(crate) fn retain_soon(&self, message: &Arc<Message>) {
        if let Some(store) = self.store.as_ref()
            && let Err(error) = store.keep_soon(message.clone())
        {
            self.metrics.dropped(refusal(error).0);
        }
    }

    /// Schedules the delivery of the retained and `$SYS` messages that match these new subscriptions.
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

    /// Holds back the session's live messages until [`Retained::let_go`], so that a new subscription receives its
    /// retained messages first. A short timeout releases them in any case.
    pub fn hold_back(&self, connection: &Arc<Connection>) {
        if connection.session.hold_back() && self.asked.try_send(Asked::HeldBack(connection.clone())).is_err() {
            // The scheduler did not get the command, so no timeout would release the messages.
            self.let_go(connection);
        }
    }

    /// Ends one hold that was started by [`Retained::hold_back`].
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
