//! Adds the subscriptions that the auto-subscription rules give a client, before its CONNACK.

use crate::{
    config::BrokerConfig, connection::Connection, metrics::Metrics, resources::Resources,
    subscribe::server_side::ServerSubscriber, subscriptions::Subscriptions,
};
use rollcall_client_rules::{AutoSubscriptions, ClientInfo};
use rollcall_resources::{AutoSubscriptionRuleKind, CompiledResource};
use rollcall_session::{ConnectRefusal, ReasonCode, SubscribeResult};
use rollcall_types::{Subscription, topic_levels};
use std::sync::Arc;

pub(crate) struct AutoSubscriber {
    rules: CompiledResource<AutoSubscriptionRuleKind>,
    config: Arc<BrokerConfig>,
    subscriptions: Arc<Subscriptions>,
    subscriber: Arc<ServerSubscriber>,
}

impl AutoSubscriber {
    pub(crate) fn new(
        resources: &Resources,
        rules: CompiledResource<AutoSubscriptionRuleKind>,
        subscriber: &Arc<ServerSubscriber>,
    ) -> Arc<Self> {
        Arc::new(AutoSubscriber {
            rules,
            config: resources.config.clone(),
            subscriptions: resources.subscriptions.clone(),
            subscriber: subscriber.clone(),
        })
    }

    /// Adds the client's auto-subscriptions. A denied one is added as suspended, and one that exceeds a limit is
    /// skipped. Fails if the cluster cannot store a subscription, so that the client retries instead of waiting for
    /// messages that never come.
    pub(super) async fn subscribe(&self, connection: &Arc<Connection>) -> Result<(), ConnectRefusal> {
        let missing = self.missing_subscriptions(connection);
        if missing.is_empty() {
            return Ok(());
        }

        // Boxed, so that a CONNECT without rules has a smaller future.
        let results = Box::pin(self.subscriber.subscribe(connection, missing.clone())).await;
        let mut denied = Vec::new();
        for (subscription, result) in missing.into_iter().zip(results) {
            let outcome = match result {
                SubscribeResult::Granted { .. } => "granted",
                SubscribeResult::Refused(ReasonCode::NotAuthorized) => "not_authorized",
                SubscribeResult::Refused(ReasonCode::QuotaExceeded) => "limit_reached",
                SubscribeResult::InvalidCondition { .. } => "invalid",
                SubscribeResult::Refused(_) => return Err(ConnectRefusal::Unavailable),
            };

            Metrics::record_auto_subscriptions(outcome, 1);
            if result == SubscribeResult::Refused(ReasonCode::NotAuthorized) {
                denied.push(subscription);
            } else if outcome != "granted" {
                let client_id = connection.client_id.as_str();
                let filter = subscription.filter;
                tracing::debug!(?client_id, ?filter, reason = outcome, "skipped an auto-subscription");
            }
        }

        // Add the denied subscriptions as suspended. They come last, so that they do not use up a limit that an allowed
        // subscription needs.
        let results = Box::pin(self.subscriber.subscribe_suspended(connection, denied)).await;
        if results.contains(&SubscribeResult::Refused(ReasonCode::UnspecifiedError)) {
            return Err(ConnectRefusal::Unavailable);
        }
        Ok(())
    }

    /// Returns the subscriptions that the rules give this client and its session lacks. A filter that a resumed session
    /// already has is left alone, because the client may have chosen its options.
    fn missing_subscriptions(&self, connection: &Connection) -> Vec<Subscription> {
        let rules = self.rules.load();
        if rules.is_empty() {
            return Vec::new();
        }
        let AutoSubscriptions { mut subscriptions, skipped } = rules.subscriptions_for(ClientInfo {
            client_id: connection.client_id.as_str(),
            username: &connection.account.username,
            certificate: connection.account.certificate.as_deref(),
        });

        // Remove the filters that exceed the topic limits. `skipped` counts those that the rules have already left out.
        let oversized_count =
            subscriptions.extract_if(.., |subscription| !self.fits_topic_limits(&subscription.filter)).count();
        Metrics::record_auto_subscriptions("invalid", skipped + oversized_count);
        if skipped + oversized_count > 0 {
            let client_id = connection.client_id.as_str();
            let count = skipped + oversized_count;
            tracing::debug!(?client_id, count, "skipped auto-subscriptions whose filter is invalid for this client");
        }

        subscriptions.retain(|subscription| !self.subscriptions.contains(&connection.session, &subscription.filter));
        subscriptions
    }

    fn fits_topic_limits(&self, filter: &str) -> bool {
        let fits = |size, max| max == 0 || size <= max;
        fits(filter.len(), self.config.topic_bytes_max) && fits(topic_levels(filter), self.config.topic_levels_max)
    }
}
