//! The messages that a republish sink makes of records.

use crate::integration::record;
use rollcall_resources::{ResourceKind, SinkKind};
use rollcall_types::{Message, QoS};
use serde_json::{Value, json};

fn render(mut sink: Value, output: &Value) -> Result<Message, String> {
    sink["type"] = "republish".into();
    let settings = serde_json::from_value(sink).unwrap();
    SinkKind::validate(&settings).map_err(|error| format!("invalid {}", error.field))?;
    let sinks = SinkKind::compile(vec![("out".into(), settings)]);
    sinks["out"].render(record("in/1", output.to_string())).map(|(_, _, sent)| Message::clone(&sent.message))
}

#[test]
fn a_payload_cannot_choose_a_special_topic() {
    let topic = |template: &str, to: &str| render(json!({"topic": template}), &json!({"to": to})).map(|one| one.topic);
    for to in ["$SYS/a", "$events/client_connected", "$share/g/a", "$aws/a", "a/p2p/car", "a/#", "+", "a\0", "a\n", ""]
    {
        assert!(topic("${payload.to}", to).unwrap_err().contains("cannot publish"), "{to:?}");
    }

    assert!(topic("a/${payload.to}", "p2p/car").is_err());
    assert_eq!(topic("a/p2p/${payload.to}", "car").unwrap(), "a/p2p/car");
    assert_eq!(topic("$aws/${payload.to}", "a/b").unwrap(), "$aws/a/b");

    for template in ["$SYS/${payload.to}", "$${payload.to}/a", "a/+"] {
        assert_eq!(topic(template, "SYS").unwrap_err(), "invalid topic");
    }
}

#[test]
fn a_missing_field_is_never_published_as_text() {
    let with = |value: &str| render(json!({"topic": "a", "value": value, "content_type": "${payload.x}"}), &json!({}));
    assert!(with("is ${payload.x}").unwrap_err().contains("has no value"));
    let message = with("[${payload.x}]").unwrap();
    assert_eq!((message.payload, message.properties.content_type), (b"[null]".to_vec(), None));
    assert!(render(json!({"topic": "a/${payload.x}"}), &json!({})).unwrap_err().contains("has no value"));
}

#[test]
fn flags_and_properties_come_from_templates() {
    let sink = json!({
        "topic": "a", "qos": "${payload.q}", "retain": "${payload.r}", "message_expiry_s": 9,
        "response_topic": "re/${clientid}", "user_properties": {"username": "${clientid}"},
        "user_properties_from": "${payload.more}",
    });

    let message = render(sink.clone(), &json!({"q": 2, "r": true, "more": {"n": 1, "rollcall-via": "x"}})).unwrap();
    assert_eq!((message.qos, message.retain, message.properties.expiry_s), (QoS::ExactlyOnce, true, Some(9)));
    assert_eq!(message.properties.response_topic.as_deref(), Some("re/car"));
    assert_eq!(json!(message.properties.user), json!([["n", "1"], ["username", "car"]]));
    assert_eq!(render(sink, &json!({"q": 3})).unwrap_err(), "the sink's qos must be 0, 1 or 2");
    assert_eq!(render(json!({"topic": "a", "qos": 3}), &json!({})).unwrap_err(), "invalid qos");
}

#[test]
fn a_payload_that_a_rule_has_wrapped_is_restored() {
    let payload = |value: &str, output: &Value| render(json!({"topic": "a", "value": value}), output).unwrap().payload;
    assert_eq!(payload("${payload.payload}", &json!({"payload": "/wA=", "payload_encoding": "base64"})), [255_u8, 0]);
    let text = json!({"payload": r#"{"t": 1}"#});
    assert_eq!(payload("${payload.payload}", &text), br#"{"t": 1}"#);
    assert_eq!(payload("[${payload.payload.t},${payload.payload}]", &text), br#"[1,{"t":1}]"#);
}

#[test]
fn a_text_that_starts_with_a_bracket_is_not_json() {
    let payload = |value: &str| render(json!({"topic": "a", "value": value}), &json!({"m": "hot"})).unwrap().payload;
    assert_eq!(payload("[${clientid}] ${payload.m}"), b"[car] hot");
    assert_eq!(payload("[${clientid}, ${payload.m}]"), br#"["car", "hot"]"#);
}
