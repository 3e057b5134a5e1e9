//! Checks the client's permission for each message, for `auth.filter_at_delivery`.
//!
//! The check that counts happens when a message leaves the session's queue, because every message passes there and the
//! policies may have changed since it was queued. Earlier checks only keep forbidden messages out of the queues.

use crate::{connection::Connection, metrics::DropReason, permissions::Permissions};
use rollcall_contracts::Admission;
use rollcall_session::{Delivery, OutgoingPublish};
use rollcall_types::{QoS, split_shared};
use std::sync::Arc;

/// What the connections of a node need to check each message.
pub(crate) struct ReadChecks {
    pub(crate) admission: Arc<dyn Admission>,
    /// True if non-shared subscriptions need no permission. False on a node without the option, which checks only
    /// because an inbox may hold messages from a node with it.
    pub(crate) grants_any_filter: bool,
    /// Offers the message of a shared subscription to the members again.
    pub(crate) redispatch: Box<dyn Fn(&Delivery) + Send + Sync>,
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

    /// Returns false, and counts the message as dropped, if messages are checked and this one is forbidden.
    pub(crate) fn passes_read_check(&self, topic: &str, qos: QoS) -> bool {
        let Some(ReadChecks { admission, .. }) = self.read_checks.as_deref() else { return true };
        let passes =
            self.is_allowed_from(|source| admission.may_read(&self.account, &self.client_id, topic, qos, source));
        if !passes {
            self.metrics.record_dropped(DropReason::Filtered);
        }
        passes
    }

    /// Returns true if the message is forbidden. It is then removed from the session and must not be sent.
    pub(super) fn withhold_if_forbidden(&self, publish: &OutgoingPublish) -> bool {
        let (Some(checks), delivery) = (&self.read_checks, &publish.delivery) else { return false };
        if self.passes_read_check(&delivery.message.topic, delivery.qos) {
            return false;
        }
        self.with_session(|session| session.map(|session| session.withhold(publish)));
        // The client may already have a QoS 2 message that is resent (MQTT-4.8.2-5).
        if !(publish.dup && delivery.qos == QoS::ExactlyOnce) {
            (checks.redispatch)(delivery);
        }
        true
    }
}
