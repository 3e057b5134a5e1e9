//! Adds subscriptions to a connection that sent no SUBSCRIBE, for an operator or an auto-subscription rule.

use crate::{
    connection::Connection,
    retained::Retained,
    subscribe::{SubscribeHandler, request::SubscribeRequest},
};
use rollcall_contracts::RetainedPosition;
use rollcall_session::{RetainHandling, SubscribeResult};
use rollcall_types::Subscription;
use std::sync::Arc;

pub(crate) struct ServerSubscriber {
    subscriber: Arc<SubscribeHandler>,
    retained: Arc<Retained>,
}

impl ServerSubscriber {
    pub(crate) fn new(subscriber: &Arc<SubscribeHandler>, retained: &Arc<Retained>) -> Arc<Self> {
        Arc::new(ServerSubscriber { subscriber: subscriber.clone(), retained: retained.clone() })
    }

    /// Adds the subscriptions as a SUBSCRIBE would, with their retained messages, but without charging the rate limit.
    pub(crate) async fn subscribe(
        &self,
        connection: &Arc<Connection>,
        subscriptions: Vec<Subscription>,
    ) -> Vec<SubscribeResult> {
        // Live messages must follow the retained ones. If this future is dropped, the hold ends by its timeout.
        self.retained.hold_live_messages(connection);

        let requests = subscriptions.iter().cloned().map(SubscribeRequest::from).collect();
        let results = self.subscriber.subscribe_admitted(connection, requests).results().await;

        for (Subscription { filter, qos, subscription_id, .. }, result) in subscriptions.into_iter().zip(&results) {
            if RetainHandling::AtSubscribe.sends_retained(&filter, result) {
                self.retained.send_for_filter(connection, filter, qos, subscription_id);
            }
        }

        self.retained.release_live_messages(connection);
        results
    }

    /// Adds subscriptions that a policy currently denies. They are suspended: they receive nothing until a policy
    /// allows them.
    pub(crate) async fn subscribe_suspended(
        &self,
        connection: &Arc<Connection>,
        subscriptions: Vec<Subscription>,
    ) -> Vec<SubscribeResult> {
        if subscriptions.is_empty() {
            return Vec::new();
        }

        // The request for a suspended subscription's retained messages stays queued until the subscription is resumed.
        // Request them only while the queue has spare capacity.
        let retain_handling =
            if self.retained.has_spare_capacity() { RetainHandling::AtSubscribe } else { RetainHandling::Never };
        let to_request = |subscription: Subscription| SubscribeRequest {
            retain_handling,
            may_suspend: true,
            ..SubscribeRequest::from(subscription)
        };
        let requests = subscriptions.iter().cloned().map(to_request).collect();
        let results = self.subscriber.subscribe_admitted(connection, requests).results().await;

        for (Subscription { filter, qos, subscription_id, .. }, result) in subscriptions.into_iter().zip(&results) {
            // The request starts at the beginning of the store, and is served once the subscription is no longer
            // suspended.
            if retain_handling.sends_retained(&filter, result) {
                self.retained.enqueue_request(connection, filter, qos, subscription_id, RetainedPosition::default());
            }
        }

        results
    }
}
