//! Enhancement rules, which set properties on published messages and wills.

use super::client::{Client, number_of, payload, reading};
use super::{api, put_rule};
use crate::common::ALL;
use crate::inboxes::devices::WITHIN;
use rollcall_client::mqtt::text;
use rollcall_test_cluster::config::USER;
use rollcall_test_cluster::http::{self, basic};
use rollcall_test_cluster::mqtt::properties::{self, CORRELATION_DATA, MESSAGE_EXPIRY, RESPONSE_TOPIC, user};
use rollcall_test_cluster::mqtt::{Publish, Version, user_connect};
use rollcall_test_cluster::{Cluster, deadline};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The publisher of the message with each number.
const PUBLISHERS: [&str; 5] = ["mqtt-3", "mqtt-5", "over-http", "with-will", "retaining"];

/// Waits until every node enhances the messages on this topic.
fn await_enhancement(cluster: &Cluster, topic: &str) {
    for place in ALL {
        let mut probe = Client::clean(cluster, place, "enhancement-probe").subscribed(topic, 1, &[]);
        deadline::until("the node applies the rule", WITHIN, || {
            probe.publish(reading(topic, 0, 0));
            if probe.take(1)[0].properties.is_empty() { Err("no properties".to_owned()) } else { Ok(()) }
        });
        probe.disconnect();
    }
}

/// Asserts that the reference example was applied once, and returns the trace id.
#[track_caller]
fn assert_enhanced(message: &Publish) -> String {
    let list = &message.properties;
    let publisher = PUBLISHERS[number_of(message) as usize];
    let expiry = properties::number(list, MESSAGE_EXPIRY);
    assert!(expiry.is_some_and(|seconds| (240..=360).contains(&seconds)), "{publisher}: {expiry:?}");
    assert_eq!(properties::string(list, RESPONSE_TOPIC), Some(format!("replies/devices/{publisher}").as_str()));

    let trace_id = properties::string(list, CORRELATION_DATA).unwrap_or_default();
    assert!(trace_id.len() == 32 && trace_id.bytes().all(|byte| byte.is_ascii_hexdigit()), "{publisher}: {trace_id}");

    let own = (publisher == "mqtt-5").then_some(("own", "first"));
    assert_eq!(properties::user_pairs(list), own.into_iter().chain([("trace-id", trace_id)]).collect::<Vec<_>>());

    trace_id.to_owned()
}

pub(super) fn the_reference_example_enhances_every_kind_of_publish_once(cluster: &Cluster) {
    let rule = json!({
        "condition": {"client_id": "*", "username": "*", "topic": "devices/*"},
        "actions": {
            "message_expiry_interval": 360,
            "response_topic": "replies/devices/${clientid}",
            "correlation_data": "${traceid}",
            "user_property": [{"key": "trace-id", "value": "${traceid}"}],
        },
    });
    put_rule(cluster, "enhancement-rules/example", &rule);
    await_enhancement(cluster, "devices/probe");
    let subscribers = Client::pair(cluster, "enhanced", "devices/a", &[]);

    Client::connect(cluster, 0, &user_connect(Version::V311, PUBLISHERS[0])).publish(reading("devices/a", 0, 0));
    let own = [vec![RESPONSE_TOPIC], text(b"replaced"), user("own", "first")].concat();
    Client::persistent(cluster, 1, PUBLISHERS[1]).publish(reading("devices/a", 1, 0).at(2, 1).with(&own));
    let target = format!("/topics/devices%2Fa?qos=1&client_id={}", PUBLISHERS[2]);
    let authorization = basic(USER.0, USER.1);
    let headers = [("Authorization", authorization.as_str())];
    let response = http::post(cluster.nodes[1].addresses.http, &target, &headers, payload(2, 0).as_bytes()).unwrap();
    assert_eq!(response.status, 200, "{}", response.text());
    let with_will = user_connect(Version::V311, PUBLISHERS[3]).will("devices/a", &payload(3, 0), 1, false);
    drop(Client::connect(cluster, 0, &with_will));
    Client::clean(cluster, 2, PUBLISHERS[4]).publish(reading("devices/a", 4, 0).retained());

    let [clean, persistent] = subscribers.map(|mut subscriber| {
        let mut messages = subscriber.take(PUBLISHERS.len());
        messages.sort_by_key(number_of);
        assert_eq!(messages.iter().map(number_of).collect::<Vec<_>>(), [0, 1, 2, 3, 4], "{}", subscriber.id);
        messages.iter().map(assert_enhanced).collect::<Vec<_>>()
    });
    assert_eq!(clean, persistent, "all subscribers see the same trace id");
    assert_eq!(response.header("x-message-id"), Some(clean[2].as_str()));
    assert_eq!(clean.iter().collect::<BTreeSet<_>>().len(), PUBLISHERS.len(), "each message has its own trace id");
    let retained = Client::clean(cluster, 1, "enhanced-later").subscribed("devices/a", 1, &[]).take(1);
    assert_eq!(retained.iter().map(assert_enhanced).collect::<Vec<_>>(), [clean[4].as_str()]);
}

pub(super) fn the_lowest_priority_number_wins_and_user_properties_accumulate(cluster: &Cluster) {
    // Neither the order of the names nor that of the writes is the order of the priorities.
    for (name, priority, username, enabled) in [
        ("a-low", 3, "*", true),
        ("c-high", 1, USER.0, true),
        ("b-middle", 2, "*", true),
        ("disabled", 0, "*", false),
        ("other-user", 0, "other", true),
    ] {
        let rule = json!({
            "condition": {"client_id": "*", "username": username, "topic": "ranked"},
            "actions": {"response_topic": name, "user_property": [{"key": "rule", "value": name}]},
            "priority": priority,
            "enabled": enabled,
        });
        put_rule(cluster, &format!("enhancement-rules/{name}"), &rule);
    }

    let mut client = Client::clean(cluster, 0, "ranked").subscribed("ranked/#", 1, &[]);
    let mut assert_applied = |topic: &str, rules: &[&str]| {
        client.publish(reading(topic, 0, 0));
        let list = client.take(1).remove(0).properties;
        assert_eq!(properties::string(&list, RESPONSE_TOPIC), rules.first().copied());
        assert_eq!(properties::user_pairs(&list), rules.iter().rev().map(|name| ("rule", *name)).collect::<Vec<_>>());
    };
    assert_applied("ranked", &["c-high", "b-middle", "a-low"]);
    assert_applied("ranked/unmatched", &[]);

    let deleted = api(cluster, 0, "DELETE", "enhancement-rules/c-high", &Value::Null);
    assert!((200..300).contains(&deleted.status), "{}", deleted.text());
    assert_applied("ranked", &["b-middle", "a-low"]);
}
