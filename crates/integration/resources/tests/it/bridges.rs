//! The settings with which an MQTT sink and source form a bridge.

use rollcall_resources::{ResourceKind as _, ResourceWrite, SinkKind, SourceKind, integration::SourceRecord};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn mqtt<T: DeserializeOwned>(mut body: Value) -> T {
    body["type"] = "mqtt".into();
    body["url"] = "mqtt://hub".into();
    serde_json::from_value(body).unwrap()
}

#[test]
fn a_source_replaces_the_first_matching_prefix_and_checks_the_result() {
    let prefixes = json!([
        {"filter": "site/a/#", "remove": "site/a/", "add": "first/"},
        {"filter": "site/#", "remove": "site/"},
        {"filter": "$aws/#", "remove": "$aws", "add": "$aws"},
    ]);

    let body = json!({"filters": ["#"], "prefixes": prefixes, "drop_point_to_point": true});
    let sources = SourceKind::compile(vec![("s".into(), mqtt(body))]);
    let convert = |topic: &str| sources["s"].message(SourceRecord { topic: topic.into(), ..Default::default() });
    for (remote, local) in [("site/a/x", "first/x"), ("site/b", "b"), ("a/p2p", "a/p2p"), ("$aws/x", "$aws/x")] {
        assert_eq!(convert(remote).unwrap().topic, local);
    }

    for remote in ["site/", "site/$events/gap", "site/news/p2p/lock"] {
        assert!(convert(remote).is_err(), "{remote}");
    }

    let reserved = json!({"filters": ["#"], "prefixes": [{"filter": "#", "add": "$SYS/"}]});
    assert_eq!(SourceKind::validate(&mqtt(reserved)).unwrap_err().field, "prefixes");
}

#[test]
fn a_field_that_implies_a_single_connection_overrides_the_stored_setting() {
    let stored = json!({"single_connection": false});
    let write = ResourceWrite { name: "up", cluster_id: "c", now_ms: 0, stored: stored.as_object().unwrap() };
    for (given, expected) in [(json!({"source": "down"}), true), (json!({"resend_retained": false}), false)] {
        let mut body = mqtt(given);
        SinkKind::complete(&mut body, &write);
        assert_eq!(body["single_connection"], expected);
    }
}

#[test]
fn only_a_new_sink_defaults_to_a_single_connection() {
    for (stored, expected) in
        [(json!({}), Some(true)), (json!({"type": "mqtt"}), None), (json!({"single_connection": true}), Some(true))]
    {
        let mut body = mqtt(json!({}));
        let write = ResourceWrite { name: "up", cluster_id: "c", now_ms: 0, stored: stored.as_object().unwrap() };
        SinkKind::complete(&mut body, &write);
        assert_eq!(body.get("single_connection").and_then(Value::as_bool), expected);
    }
}

#[test]
fn contradictory_sink_settings_are_rejected() {
    for (body, field) in [
        (json!({"exact_client_id": true, "single_connection": false}), "single_connection"),
        (json!({"fallback_urls": ["mqtts://other"]}), "fallback_urls[0]"),
        (json!({"notification": {"topic": "state"}}), "notification"),
        (json!({"prefixes": [{"filter": "a/#", "remove": "b/"}]}), "prefixes[0].remove"),
    ] {
        assert_eq!(SinkKind::validate(&mqtt(body)).unwrap_err().field, field);
    }
}

#[test]
fn via_users_limits_whose_loop_marker_a_sink_trusts() {
    for (kind, stored, is_trusted) in [
        ("http", json!({"via_users": []}), false),
        ("http", json!({}), false),
        ("http", json!({"type": "http"}), false),
        ("http", json!({"via_users": ["*"]}), true),
        ("mqtt", json!({}), false),
        ("mqtt", json!({"via_users": ["hub"]}), false),
        ("mqtt", json!({"via_users": ["device"]}), true),
    ] {
        let mut body = json!({"type": kind, "url": format!("{kind}://hub")});
        let write = ResourceWrite { name: "up", cluster_id: "c", now_ms: 0, stored: stored.as_object().unwrap() };
        SinkKind::complete(body.as_object_mut().unwrap(), &write);
        let sinks = SinkKind::compile(vec![("up".into(), serde_json::from_value(body).unwrap())]);
        assert_eq!(sinks["up"].trusts_via_from("device"), is_trusted, "{kind} {stored}");
    }
}
