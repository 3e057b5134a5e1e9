//! The topics, names and fields of all events, against which rules and topic filters are checked.

use crate::AlarmKind;
use rollcall_cluster::CertificateState;
use std::collections::BTreeSet;

pub struct EventSchema {
    pub topic: &'static str,
    /// The value of the field `event`.
    pub name: &'static str,
    field_groups: &'static [&'static str],
}

const SESSION: &str = "clientid username timestamp epoch";
const CONNECTION: &str = "connected_at partition online synthetic";
const CLIENT: &str = "peername proto_ver clean_start keepalive expiry_interval prev_epoch index ordinal resync";
const SUBSCRIPTION: &str = "peerhost topic qos";
const CERTIFICATE: &str = "clientid timestamp certificate serial common_name authority state";
const ALARM: &str = "name subject severity message not_ready since timestamp";

pub static EVENTS: [EventSchema; 11] = [
    event("$events/client_connected", "client.connected", &[SESSION, CONNECTION, CLIENT]),
    event(
        "$events/client_disconnected",
        "client.disconnected",
        &[SESSION, CONNECTION, CLIENT, "reason disconnected_at"],
    ),
    event("$events/session_subscribed", "session.subscribed", &[SESSION, CONNECTION, SUBSCRIPTION, "sub_props"]),
    event("$events/session_unsubscribed", "session.unsubscribed", &[SESSION, CONNECTION, SUBSCRIPTION, "unsub_props"]),
    event("$events/session_ended", "session.ended", &[SESSION, "subscriptions"]),
    event("$events/session_queue_full", "session.queue_full", &[SESSION, "dropped_messages"]),
    event("$events/gap", "events.gap", &["partition from to"]),
    event("$events/certificate_registered", "certificate.registered", &[CERTIFICATE]),
    event("$events/certificate_rejected", "certificate.rejected", &[CERTIFICATE]),
    event("$events/alarm_raised", "alarm.raised", &[ALARM]),
    event("$events/alarm_cleared", "alarm.cleared", &[ALARM]),
];

/// The values of the field `reason`.
pub const DISCONNECT_REASONS: &[&str] = &[
    "normal",
    "takeovered",
    "discarded",
    "kicked",
    "keepalive_timeout",
    "connection_lost",
    "protocol_error",
    "not_authorized",
    "authentication_expired",
    "quota_exceeded",
    "server_shutdown",
    "node_lost",
];

/// Returns the values of an enumerated field of alarm and certificate events.
pub fn values_of(field: &str) -> Option<BTreeSet<&'static str>> {
    use CertificateState::{Active, Inactive, PendingActivation, Revoked};
    match field {
        "name" => Some(AlarmKind::ALL.map(AlarmKind::name).into()),
        "severity" => Some(AlarmKind::ALL.map(AlarmKind::severity).into()),
        "state" => Some([Active, Inactive, PendingActivation, Revoked].map(CertificateState::name).into()),
        _ => None,
    }
}

const fn event(topic: &'static str, name: &'static str, field_groups: &'static [&'static str]) -> EventSchema {
    EventSchema { topic, name, field_groups }
}

impl EventSchema {
    pub fn fields(&self) -> impl Iterator<Item = &'static str> {
        ["event", "node"].into_iter().chain(self.field_groups.iter().copied().flat_map(str::split_whitespace))
    }
}

pub fn is_subscription_event(topic: &str) -> bool {
    matches!(topic, "$events/session_subscribed" | "$events/session_unsubscribed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::DisconnectReason;

    #[test]
    fn every_disconnect_reason_is_listed() {
        let variants = (0..u8::MAX).map_while(|index| postcard::from_bytes::<DisconnectReason>(&[index]).ok());
        let names: BTreeSet<_> = variants.map(DisconnectReason::name).collect();
        assert_eq!(names, DISCONNECT_REASONS.iter().copied().collect::<BTreeSet<_>>());
    }
}
