//! AWS IoT's topics and lifecycle events.

use super::Input;
use crate::error::Evaluated;
use crate::topics::{AWS_INGEST, Event};
use crate::value::Value;
use std::borrow::Cow;

/// Rollcall's disconnect reasons, and AWS's for them.
pub(crate) const REASONS: [(&str, &str); 12] = [
    ("normal", "CLIENT_INITIATED_DISCONNECT"),
    ("takeovered", "DUPLICATE_CLIENTID"),
    ("discarded", "DUPLICATE_CLIENTID"),
    ("kicked", "API_INITIATED_DISCONNECT"),
    ("keepalive_timeout", "MQTT_KEEP_ALIVE_TIMEOUT"),
    ("connection_lost", "CONNECTION_LOST"),
    ("protocol_error", "CLIENT_ERROR"),
    ("not_authorized", "AUTH_ERROR"),
    ("authentication_expired", "CUSTOMAUTH_TTL_EXPIRATION"),
    ("quota_exceeded", "THROTTLED"),
    ("server_shutdown", "SERVER_INITIATED_DISCONNECT"),
    ("node_lost", "SERVER_ERROR"),
];

/// Returns the result of `topic()`, which omits the prefix of Basic Ingest.
pub(crate) fn topic<'a>(input: &Input<'a>) -> Cow<'a, str> {
    match (input.event(), input.topic().strip_prefix(AWS_INGEST)) {
        (Some(event), _) => event.aws_topic(input.record.client_id.as_str()).into(),
        (None, Some(rest)) => rest.split_once('/').unwrap_or_default().1.into(),
        (None, None) => input.topic().into(),
    }
}

/// Returns the JSON whose fields the statement reads.
pub(crate) fn document<'a>(input: &'a Input<'_>) -> Evaluated<&'a Value> {
    match input.event() {
        Some(event) => Ok(input.aws_event.get_or_init(|| lifecycle_event(input, event))),
        None => input.checked_json(),
    }
}

fn lifecycle_event(input: &Input<'_>, event: Event) -> Value {
    let field = |name: &str| input.json().field(name).or_else(|| input.envelope(name));
    let session = match field("epoch") {
        Value::Integer(epoch) => format!("{}:{epoch}", input.record.client_id.as_str()).into(),
        _ => Value::Undefined,
    };

    let mut fields = vec![
        ("clientId", field("clientid")),
        ("timestamp", field("timestamp")),
        ("eventType", event.action().into()),
        ("sessionIdentifier", session),
        ("principalIdentifier", field("username")),
    ];

    match event {
        Event::Connected => fields.extend([("versionNumber", field("epoch")), ("ipAddress", field("peerhost"))]),
        Event::Disconnected => {
            let reason = field("reason");
            let translated = REASONS.into_iter().find(|(own, _)| reason.as_str() == Some(own));
            fields.extend([
                ("versionNumber", field("epoch")),
                ("clientInitiatedDisconnect", (reason.as_str() == Some("normal")).into()),
                ("disconnectReason", translated.map(|(_, theirs)| theirs).into()),
            ]);
        }
        Event::Subscribed | Event::Unsubscribed => fields.push(("topics", Value::array([field("topic")]))),
    }

    Value::object(fields)
}
