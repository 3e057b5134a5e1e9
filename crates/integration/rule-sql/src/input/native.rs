//! The names of Rollcall's dialect.

use super::Input;
use crate::topics::{Event, is_event_topic};
use crate::value::Value;
use rollcall_expression::Segment;

/// The names that stand for the envelope and the MQTT fields.
pub const NAMES: [&str; 9] =
    ["id", "clientid", "username", "peerhost", "topic", "qos", "retain", "timestamp", "payload"];
pub const USER_PROPERTIES: &str = "user_properties";

#[must_use]
pub fn is_built_in(name: &str) -> bool {
    NAMES.contains(&name) || name == USER_PROPERTIES
}

/// Translates a disconnect reason that EMQX spells differently.
#[must_use]
pub fn own_reason(emqx_reason: &str) -> Option<&'static str> {
    match emqx_reason {
        "takenover" => Some("takeovered"),
        "tcp_closed" | "ssl_closed" => Some("connection_lost"),
        _ => None,
    }
}

pub(crate) fn read(input: &Input<'_>, path: &[Segment], topic_is_filter: bool) -> Value {
    let [Segment::Key(first), rest @ ..] = path else { return Value::Undefined };
    let is_subscription = || input.event().is_some_and(Event::is_subscription);
    match (&**first, rest) {
        ("payload", [_, ..]) => input.json().at(rest),
        ("qos", []) if is_subscription() => input.json().at(path),
        ("topic", []) if topic_is_filter && is_subscription() => input.json().at(path),
        (USER_PROPERTIES, []) => input.user_properties().clone(),
        (USER_PROPERTIES, _) => user_property(input, rest),
        // Never a user property, which the publisher could forge.
        (name, []) if is_built_in(name) => input.envelope(name),
        (name, _) if !is_built_in(name) && is_event_topic(input.topic()) => input.json().at(path),
        _ => user_property(input, path),
    }
}

fn user_property(input: &Input<'_>, path: &[Segment]) -> Value {
    let keys = path.iter().map(|segment| if let Segment::Key(key) = segment { Some(&**key) } else { None });
    keys.collect::<Option<Vec<_>>>().map(|keys| input.user_properties().field(&keys.join("."))).into()
}
