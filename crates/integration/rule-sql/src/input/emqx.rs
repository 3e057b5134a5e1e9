//! The fields of EMQX's messages and events.

use super::Input;
use crate::topics::Event;
use crate::value::Value;

const COMMON: &[&str] = &["clientid", "username", "event", "timestamp", "node", "metadata", "client_attrs"];
const USER_PROPERTY: &str = "User-Property";
/// The parts of EMQX 4's `headers` that a message has here.
pub(crate) const HEADERS: [&str; 3] = ["peerhost", "username", "properties"];

/// Returns the fields of `SELECT *`. `None` stands for a message.
pub(crate) fn fields(event: Option<Event>) -> impl Iterator<Item = &'static str> {
    let own: &[&str] = match event {
        None => &["id", "payload", "peerhost", "topic", "qos", "flags", "pub_props", "publish_received_at"],
        Some(Event::Connected) => &[
            "peername",
            "proto_name",
            "proto_ver",
            "connected_at",
            "keepalive",
            "clean_start",
            "expiry_interval",
            "mountpoint",
        ],
        Some(Event::Disconnected) => {
            &["peername", "proto_name", "proto_ver", "connected_at", "disconnected_at", "reason"]
        }
        Some(Event::Subscribed) => &["peerhost", "topic", "qos", "sub_props"],
        Some(Event::Unsubscribed) => &["peerhost", "topic", "qos", "unsub_props"],
    };

    own.iter().chain(COMMON).copied()
}

/// Returns the fields that EMQX has and Rollcall does not record.
pub(crate) fn unavailable_fields(event: Option<Event>) -> &'static [&'static str] {
    match event {
        None => &["peername", "headers"],
        Some(Event::Connected) => &["sockname", "is_bridge", "receive_maximum", "conn_props"],
        Some(Event::Disconnected) => &["sockname", "disconn_props"],
        Some(Event::Subscribed | Event::Unsubscribed) => &["peername"],
    }
}

/// Returns EMQX 5's spelling of a disconnect reason, if it is another.
pub(crate) fn reason(other: &str) -> Option<&'static str> {
    match other {
        "takeovered" => Some("takenover"),
        "connection_lost" | "ssl_closed" | "closed" => Some("tcp_closed"),
        _ => None,
    }
}

pub(crate) fn read(input: &Input<'_>, name: &str, rule: &str) -> Value {
    let event = input.event();
    match (name, event) {
        ("headers", None) => Value::object(HEADERS.map(|key| match key {
            "properties" => (key, read(input, "pub_props", rule)),
            _ => (key, input.envelope(key)),
        })),
        _ if fields(event).all(|field| field != name) => Value::Undefined,
        ("metadata", _) => Value::object([("rule_id", rule.into())]),
        ("client_attrs", _) => Value::object([]),
        ("event", _) => event.map_or("message.publish", Event::name).into(),
        (_, Some(_)) => event_field(input, name),
        ("id", None) => input.record.id.to_string().to_ascii_uppercase().into(),
        ("node", None) => input.node.into(),
        ("publish_received_at", None) => input.envelope("timestamp"),
        // EMQX clears DUP before it applies rules.
        ("flags", None) => Value::object([("dup", false.into()), ("retain", input.envelope("retain"))]),
        ("pub_props", None) => input.emqx_properties.get_or_init(|| publish_properties(input)).clone(),
        (_, None) => input.envelope(name),
    }
}

fn event_field(input: &Input<'_>, name: &str) -> Value {
    let value = input.json().field(name);
    match name {
        "proto_name" if input.json().field("proto_ver") == Value::Integer(3) => "MQIsdp".into(),
        "proto_name" => "MQTT".into(),
        "reason" => value.as_str().and_then(reason).map_or(value, Value::from),
        "sub_props" | "unsub_props" => input.emqx_properties.get_or_init(|| subscription_properties(&value)).clone(),
        _ => value.or_else(|| input.envelope(name)),
    }
}

fn publish_properties(input: &Input<'_>) -> Value {
    let properties = &input.record.message.properties;
    let user = properties.published_user().iter().map(|(key, one)| (key.as_str().into(), one.as_str().into()));
    let others = [
        ("Payload-Format-Indicator", properties.utf8_payload.then_some(1_i128).into()),
        ("Message-Expiry-Interval", properties.expiry_s.map(i128::from).into()),
        ("Content-Type", properties.content_type.as_deref().into()),
        ("Response-Topic", properties.response_topic.as_deref().into()),
        ("Correlation-Data", properties.correlation_data.as_deref().map(Value::binary).into()),
    ];

    with_user_properties(&others, &user.collect::<Vec<_>>())
}

fn subscription_properties(own: &Value) -> Value {
    let user = match own.field(USER_PROPERTY) {
        Value::Array(pairs) => pairs.iter().map(|pair| (pair.element(0), pair.element(1))).collect(),
        _ => Vec::new(),
    };
    with_user_properties(&["Subscription-Identifier"].map(|key| (key, own.field(key))), &user)
}

fn with_user_properties(others: &[(&str, Value)], user: &[(Value, Value)]) -> Value {
    let by_name = Value::object(user.iter().filter_map(|(key, value)| Some((key.as_str()?, value.clone()))));
    let pairs = user.iter().cloned().map(|(key, value)| Value::object([("key", key), ("value", value)]));
    let own =
        [(USER_PROPERTY, by_name), ("User-Property-Pairs", (!user.is_empty()).then(|| Value::array(pairs)).into())];
    Value::object(others.iter().cloned().chain(own).filter(|(_, value)| !value.is_undefined()))
}
