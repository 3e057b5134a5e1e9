//! Adds a subscription to the inbox of an offline client, for an operator.

use crate::{
    client_session::SessionIdentity,
    permissions::Permissions,
    subscribe::{SubscribeHandler, request::share_key_of},
};
use rollcall_contracts::{CapacityLimit, ControlError};
use rollcall_inbox::{InboxMaintenance, OfflineSubscribe, Outcome, RetainedOffset, SessionView};
use rollcall_types::{InboxGroup, QoS, Subscription, split_shared};

const UNCONFIRMED: ControlError = ControlError::Unavailable { may_have_happened: true };

impl SubscribeHandler {
    /// Returns whether the subscription is new, or `None` if the session has changed since it was read. The permissions
    /// are those of the session's last connection. Retained messages are sent when the client reconnects.
    pub(crate) async fn subscribe_offline(
        &self,
        session: &SessionView,
        subscription: &Subscription,
    ) -> Result<Option<bool>, ControlError> {
        let log = self.inboxes.bootstrapped_log().filter(|log| log.has_format_7()).ok_or(ControlError::NotConnected)?;
        let Subscription { filter, qos, condition, .. } = subscription;
        let is_allowed = SessionIdentity::from_bytes(&session.username, &session.identity).is_some_and(|identity| {
            self.admission.account_exists(&identity.account)
                && self.admission.may_subscribe(&identity.account, &session.client_id, filter, *qos, identity.source)
        });
        if !is_allowed {
            return Err(ControlError::NotAuthorized);
        }
        let previous = session.subscriptions.iter().map(Subscription::from).find(|one| one.filter == *filter);
        self.limits.record_demand(CapacityLimit::Subscriptions, 1);
        if previous.is_none() && self.subscriptions.count() >= self.limits.local_subscriptions_max() {
            self.metrics.record_limit_hit("subscriptions");
            return Err(ControlError::LimitReached);
        }
        let keeps_condition = previous.as_ref().map(|previous| previous.condition == *condition);
        if let Some(key) = share_key_of(subscription).filter(|_| keeps_condition != Some(true)) {
            self.share_cleanup.wait_for_offline_member(&session.username, key).await;
        }
        let group = log.group_of(&session.client_id);
        let is_shared = split_shared(filter).is_some();
        let retained = (*qos > QoS::AtMostOnce && !is_shared).then(RetainedOffset::default);
        if !self.write_offline(group, session, subscription, retained).await? {
            return Ok(None);
        }
        if keeps_condition == Some(false) && condition.is_some() && !is_shared {
            // The second write ends the replaced condition, as in `path_change.rs`.
            self.flush_path_to_inbox(group).await;
            if !self.write_offline(group, session, subscription, None).await? {
                return Ok(None);
            }
        }
        Ok(Some(previous.is_none()))
    }

    /// Commits the subscription and waits until every node knows its route. Returns false if the client has connected.
    async fn write_offline(
        &self,
        group: InboxGroup,
        session: &SessionView,
        subscription: &Subscription,
        retained: Option<RetainedOffset>,
    ) -> Result<bool, ControlError> {
        let step = InboxMaintenance::Subscribe(Box::new(OfflineSubscribe {
            client_id: session.client_id.clone(),
            epoch: session.epoch,
            subscription: rollcall_inbox::Subscription::new(subscription, retained),
            subscriptions_max: u32::try_from(self.config.client_filters).unwrap_or(u32::MAX),
        }));
        match self.inboxes.propose_maintenance(&session.client_id, step).await? {
            Outcome::Subscribed(index) => match self.subscriptions.route_announcer() {
                Some(routes) => routes.wait_for_inbox_routes(group, index).await.then_some(true).ok_or(UNCONFIRMED),
                None => Ok(true),
            },
            Outcome::Full => {
                self.metrics.record_limit_hit("client_filters");
                Err(ControlError::LimitReached)
            }
            _ => Ok(false),
        }
    }
}
