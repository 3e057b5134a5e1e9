//! Publish and subscribe permission checks, built on the `Admission` trait.

use crate::client_session::SessionIdentity;
pub(crate) use rollcall_cluster::target_client;
use rollcall_contracts::{Account, Admission, PermissionRequest, Role};
use rollcall_inbox::SessionView;
use rollcall_types::{ClientId, Message, QoS, Subscription};
use std::net::IpAddr;

/// Topic roots that clients may not publish to: the broker's own topics, and `$share`, which no subscription can match
/// (MQTT 5.0, 4.8.2).
const RESERVED_ROOTS: [&str; 4] = ["$events", "$rollcall-alerts", "$SYS", "$share"];

/// Returns true if the topic is a reserved root or lies below one.
pub(crate) fn is_reserved(topic: &str) -> bool {
    RESERVED_ROOTS
        .iter()
        .any(|root| topic.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}

pub(crate) trait Permissions: Admission {
    fn may_publish(&self, account: &Account, client_id: &str, message: &Message, source: IpAddr) -> bool {
        let asked = PermissionRequest {
            qos: message.qos,
            retain: message.retain,
            payload_bytes: message.payload.len(),
            ..PermissionRequest::publish(client_id, &message.topic, source)
        };
        !is_reserved(&message.topic) && self.is_action_allowed(account, &asked)
    }

    fn may_subscribe(&self, account: &Account, client_id: &ClientId, filter: &str, qos: QoS, source: IpAddr) -> bool {
        self.is_action_allowed(
            account,
            &PermissionRequest { qos, ..PermissionRequest::subscribe(client_id.as_str(), filter, source) },
        )
    }

    /// Returns true if a session without a connection may have this subscription.
    fn allows_offline(&self, identity: &SessionIdentity, client_id: &ClientId, subscription: &Subscription) -> bool {
        self.may_subscribe(&identity.account, client_id, &subscription.filter, subscription.qos, identity.source)
    }

    /// Returns true if a permitted subscription could deliver a message with this topic at this QoS.
    fn may_read(&self, account: &Account, client_id: &ClientId, topic: &str, qos: QoS, source: IpAddr) -> bool {
        let request = PermissionRequest::subscribe(client_id.as_str(), topic, source);
        let mut levels =
            [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce].into_iter().filter(|level| *level >= qos);
        levels.any(|qos| self.is_action_allowed(account, &PermissionRequest { qos, ..request }))
            // A point-to-point message needs no subscription. A viewer could choose the client id to read it.
            || (account.role != Role::Viewer && target_client(topic) == Some(client_id.as_str()))
    }

    fn belongs_to_deleted_user(&self, session: &SessionView) -> bool {
        let identity = SessionIdentity::from_bytes(&session.username, &session.identity);
        identity.is_some_and(|identity| self.is_deleted(&identity.account))
    }
}

impl Permissions for dyn Admission {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_broker_topics_and_unreadable_topics_are_reserved() {
        for reserved in
            ["$events", "$events/client_connected", "$rollcall-alerts/raised", "$SYS/x", "$SYS/", "$share/g/a"]
        {
            assert!(is_reserved(reserved), "{reserved}");
        }

        for free in ["events", "$eventsx", "$SYSTEM/x", "$shared/x", "a/$SYS/x", "$sys/x", "/$SYS"] {
            assert!(!is_reserved(free), "{free}");
        }
    }
}
