//! Adds a subscription to the inbox of an offline client, for an operator.

use crate::{
    client_session::SessionIdentity,
    permissions::Permissions,
    subscribe::{SubscribeHandler, inbox::replaces_condition, request::share_key_of},
};
use rollcall_contracts::{CapacityLimit, ControlError};
use rollcall_inbox::{InboxMaintenance, OfflineSubscribe, Outcome, RetainedOffset, SessionView};
use rollcall_types::{QoS, Subscription, split_shared};
use tokio::time::timeout;

impl SubscribeHandler {
    /// Returns whether the subscription is new, or `None` if the session has changed since it was read. The permissions
    /// are those of the session's last connection. Retained messages are sent when the client reconnects.
    pub async fn subscribe_offline(
        &self,
        session: &SessionView,
        subscription: &Subscription,
    ) -> Result<Option<bool>, ControlError> {
        let log = self.inboxes.log().ok_or(ControlError::NotConnected)?;
        let Subscription { filter, qos, condition, .. } = subscription;
        let is_allowed = SessionIdentity::from_bytes(&session.username, &session.identity).is_some_and(|identity| {
            self.admission.account_exists(&identity.account)
                && self.admission.may_subscribe(&identity.account, &session.client_id, filter, *qos, identity.source)
        });

        if !is_allowed {
            return Err(ControlError::NotAuthorized);
        }

        let previous = session.subscriptions.iter().map(Subscription::from).find(|stored| stored.filter == *filter);
        self.limits.record_demand(CapacityLimit::Subscriptions, 1);

        if previous.is_none() && self.subscriptions.count() >= self.limits.local_subscriptions_max() {
            self.metrics.record_limit_hit("subscriptions");
            return Err(ControlError::LimitReached);
        }

        // The condition is part of a shared subscription's key, so with another condition the session joins another
        // shared subscription.
        let is_new_member = previous.as_ref().is_none_or(|previous| previous.condition != *condition);
        if let Some(key) = share_key_of(subscription)
            && is_new_member
        {
            self.share_cleanup.wait_for_offline_member(&session.username, key).await;
        }

        let old_condition = previous.as_ref().and_then(|previous| previous.condition.as_deref());
        if old_condition.is_some_and(|old| replaces_condition(subscription, old)) {
            // The inbox is about to forget the condition before the old one, which messages in flight may still need.
            timeout(self.inboxes.change_timeout(), self.flusher().flush_inbox(log.group_of(&session.client_id)))
                .await
                .map_err(|_| ControlError::Unavailable { may_have_happened: false })?;
        }

        // Catch up with the wills that are due, so that the new route does not receive an outdated one.
        let group = log.group_of(&session.client_id);
        let mut routes = self.new_routes.begin(&session.client_id, Some(group), [subscription], |_| true);
        if let Some(routes) = &mut routes
            && routes.catch_up().await.is_err()
        {
            return Err(ControlError::Unavailable { may_have_happened: false });
        }

        // The last connection may have ended before all nodes learned that the client has an inbox.
        let invalidation = self.store.invalidate_location(session.client_id.clone());
        if timeout(self.inboxes.change_timeout(), invalidation).await != Ok(true) {
            return Err(ControlError::Unavailable { may_have_happened: false });
        }

        // An offset makes the next connection copy the retained messages into the inbox.
        let retained = (*qos > QoS::AtMostOnce && split_shared(filter).is_none()).then(RetainedOffset::default);
        let maintenance = InboxMaintenance::Subscribe(Box::new(OfflineSubscribe {
            client_id: session.client_id.clone(),
            epoch: session.epoch,
            subscription: rollcall_inbox::Subscription::new(subscription, retained),
            subscriptions_max: u32::try_from(self.config.client_filters).unwrap_or(u32::MAX),
        }));

        match self.inboxes.propose_maintenance(&session.client_id, maintenance).await? {
            Outcome::Subscribed(index) => {
                if let Some(routes) = self.subscriptions.route_announcer()
                    && !routes.wait_for_inbox_routes(log.group_of(&session.client_id), index).await
                {
                    return Err(ControlError::Unavailable { may_have_happened: true });
                }
                Ok(Some(previous.is_none()))
            }
            Outcome::Full => {
                self.metrics.record_limit_hit("client_filters");
                Err(ControlError::LimitReached)
            }
            _ => Ok(None),
        }
    }
}
