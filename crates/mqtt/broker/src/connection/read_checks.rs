//! Checks the client's permission for each message, for `auth.filter_at_delivery` and for logins at a backend.
//!
//! The check that counts happens when a message leaves the session's queue, because every message passes there and the
//! policies may have changed since it was queued. Earlier checks only keep forbidden messages out of the queues.

use crate::{
    client_session::ClientSession,
    connection::Connection,
    metrics::DropReason,
    permissions::{Permissions, target_client},
};
use rollcall_contracts::{Admission, LossReason, filter_matches};
use rollcall_session::{Delivery, OutgoingPublish};
use rollcall_types::{QoS, Subscription, split_shared};
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadCheckScope {
    /// Each topic needs permission, whatever the subscription.
    EveryTopic,
    /// A backend does not report when it revokes a permission, so a resumed queue may hold later messages. The
    /// subscriptions that queued them may be gone.
    ResumedLogin,
    /// The same check, once a refresh has changed the login.
    NewLogin,
    /// A point-to-point message arrives without a subscription, so the check at SUBSCRIBE does not cover it.
    PointToPoint,
}

type ListSubscriptions = Box<dyn Fn(&Arc<ClientSession>) -> Vec<Subscription> + Send + Sync>;

/// What the connections of a node need to check each message.
pub(crate) struct ReadChecks {
    pub(crate) admission: Arc<dyn Admission>,
    pub(crate) scope: ReadCheckScope,
    /// True if non-shared subscriptions need no permission. False on a node without the option, which checks only
    /// because an inbox may hold messages from a node with it.
    pub(crate) grants_any_filter: bool,
    /// Offers the message of a shared subscription to the members again.
    pub(crate) redispatch: Box<dyn Fn(&Delivery) + Send + Sync>,
    pub(crate) subscriptions: ListSubscriptions,
}

impl Connection {
    pub(crate) fn with_read_checks(self, read_checks: Option<Arc<ReadChecks>>) -> Self {
        Connection { read_checks, ..self }
    }

    /// Returns true if the client may have this subscription. A shared one always needs permission for its whole
    /// filter, because a member would otherwise take messages that it cannot receive.
    pub(crate) fn may_subscribe(&self, admission: &Arc<dyn Admission>, filter: &str, qos: QoS) -> bool {
        let grants_any_filter = self.read_checks.as_ref().is_some_and(|checks| checks.grants_any_filter);
        (grants_any_filter && split_shared(filter).is_none())
            || self
                .is_allowed_from(|source| admission.may_subscribe(&self.account, &self.client_id, filter, qos, source))
    }

    /// Returns a value that changes whenever the client's permissions may have changed.
    pub(crate) fn access_version(&self, admission: &dyn Admission) -> (u64, u64) {
        (admission.access_version(), self.account.login.as_ref().map_or(0, |login| login.version()))
    }

    /// Returns false, and counts the message as dropped, if every topic is checked and this one is forbidden.
    pub(crate) fn passes_read_check(&self, topic: &str, qos: QoS) -> bool {
        let checks = self.read_checks.as_deref().filter(|checks| checks.scope == ReadCheckScope::EveryTopic);
        let passes = checks.is_none_or(|checks| self.check_read(checks, topic, qos));
        if !passes {
            self.metrics.record_dropped(DropReason::Filtered);
        }
        passes
    }

    fn check_read(&self, checks: &ReadChecks, topic: &str, qos: QoS) -> bool {
        let ReadChecks { admission, scope, subscriptions: list_subscriptions, .. } = checks;

        // A rule such as `eq t/#` allows a filter, but none of its topics. So unless every topic is checked, it is
        // enough that an allowed subscription matches the topic.
        let is_allowed_match = |subscription: &Subscription| {
            let topic_filter =
                split_shared(&subscription.filter).map_or(subscription.filter.as_str(), |(_, filter)| filter);
            filter_matches(topic_filter, topic) && self.may_subscribe(admission, &subscription.filter, subscription.qos)
        };

        self.is_allowed_from(|source| admission.may_read(&self.account, &self.client_id, topic, qos, source))
            || (*scope != ReadCheckScope::EveryTopic && list_subscriptions(&self.session).iter().any(is_allowed_match))
    }

    /// Returns true if the message is forbidden. It is then removed from the session and must not be sent.
    pub(super) fn withhold_if_forbidden(&self, publish: &OutgoingPublish) -> bool {
        let Some(checks) = &self.read_checks else { return false };
        let delivery = &publish.delivery;

        // A new login needs no check until a refresh has changed it.
        let is_login_unchanged = || self.account.login.as_ref().is_none_or(|login| login.version() == 0);
        if (checks.scope == ReadCheckScope::NewLogin && is_login_unchanged())
            || (checks.scope == ReadCheckScope::PointToPoint && target_client(&delivery.message.topic).is_none())
            || self.check_read(checks, &delivery.message.topic, delivery.qos)
        {
            return false;
        }

        self.with_session(|session| session.map(|session| session.withhold(publish)));
        let reason =
            if checks.scope == ReadCheckScope::EveryTopic { LossReason::Filtered } else { LossReason::ReadDenied };
        let mut loss = self.session.loss(reason, delivery.qos);

        // Another member gets the message of a shared subscription.
        loss.is_guaranteed &= delivery.group.is_none();
        self.metrics.record_loss(loss, 1);

        // Offer a shared subscription's message to the other members, unless it is a resent QoS 2 message. This client
        // may already have that one (MQTT-4.8.2-5).
        if !(publish.dup && delivery.qos == QoS::ExactlyOnce) {
            (checks.redispatch)(delivery);
        }

        true
    }
}
