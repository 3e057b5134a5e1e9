//! Validation and application of enhancement rules.

use crate::client;
use rollcall_client_rules::{ClientInfo, EnhancementRule, EnhancementRules};
use rollcall_types::MessageProperties;
use serde_json::{Value, json};

fn rule(json: Value) -> EnhancementRule {
    serde_json::from_value(json).unwrap()
}

fn compile<const N: usize>(rules: [(&str, Value); N]) -> EnhancementRules {
    EnhancementRules::compile(rules.map(|(name, json)| (name.to_owned(), rule(json))))
}

fn apply(rules: &EnhancementRules, client: ClientInfo<'_>, properties: &MessageProperties) -> MessageProperties {
    rules.apply(client, "t", properties, &mut || panic!("no action needs a trace id")).unwrap()
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn tdmq_example() -> Value {
    json!({
        "condition": {"clientId": "*", "username": "*", "topic": "*"},
        "actions": {
            "messageExpiryInterval": 360,
            "responseTopic": "replies/devices/${clientid}",
            "correlationData": "${traceid}",
            "userProperty": [{"key": "trace-id", "value": "${traceid}"}],
        },
    })
}

#[test]
fn the_documented_example_of_tdmq_sets_all_properties_with_one_trace_id() {
    let published = MessageProperties {
        utf8_payload: true,
        expiry_s: Some(5),
        content_type: Some("text/plain".into()),
        response_topic: Some("own".into()),
        correlation_data: Some(vec![1]),
        user: pairs(&[("trace-id", "own")]),
    };

    let mut calls = 0;
    let enhanced = compile([("r", tdmq_example())]).apply(client("c1", ""), "$custom/a", &published, &mut || {
        calls += 1;
        format!("id{calls}")
    });

    let expected = MessageProperties {
        expiry_s: Some(360),
        response_topic: Some("replies/devices/c1".into()),
        correlation_data: Some(b"id1".to_vec()),
        user: pairs(&[("trace-id", "own"), ("trace-id", "id1")]),
        ..published
    };
    assert_eq!((enhanced, calls), (Some(expected), 1));
}

#[test]
fn a_rule_survives_json_and_binary_encoding() {
    for rule in [rule(tdmq_example()), rule(json!({"actions": {"response_topic": "a"}}))] {
        assert_eq!(serde_json::from_value::<EnhancementRule>(json!(rule)).unwrap(), rule);
        assert_eq!(postcard::from_bytes::<EnhancementRule>(&postcard::to_vec(&rule).unwrap()).unwrap(), rule);
    }
    assert!(serde_json::from_value::<EnhancementRule>(json!({"actions": {"expiry": 1}})).is_err());
}

#[test]
fn all_patterns_must_match_and_a_miss_does_not_allocate() {
    let condition = json!({"client_id": "car-*", "username": "fleet", "topic": "up/+/${clientid}/#"});
    let rules = compile([("r", json!({"condition": condition, "actions": {"response_topic": "a"}}))]);
    let none = MessageProperties::default();
    let matches = |id, user, topic| rules.apply(client(id, user), topic, &none, &mut String::new).is_some();
    assert!(matches("car-1", "fleet", "up/eu/car-1/speed"));

    let counted = allocation_counter::measure(|| {
        assert!(!matches("bus-1", "fleet", "up/eu/bus-1"));
        assert!(!matches("car-1", "guest", "up/eu/car-1"));
        assert!(!matches("car-1", "fleet", "up/eu/car-2"));
    });
    assert_eq!(counted.count_total, 0);
}

#[test]
fn the_lowest_priority_number_and_then_the_first_name_wins() {
    let setting = |priority: u32, expiry: u32, tag: &str| {
        let actions = json!({"message_expiry_interval": expiry, "user_property": [{"key": "k", "value": tag}]});
        json!({"priority": priority, "actions": actions})
    };
    let rules = compile([("a", setting(2, 10, "a")), ("c", setting(1, 30, "c")), ("b", setting(1, 20, "b"))]);
    let enhanced = apply(&rules, client("c", ""), &MessageProperties::default());
    assert_eq!((enhanced.expiry_s, enhanced.user), (Some(20), pairs(&[("k", "a"), ("k", "c"), ("k", "b")])));
}

#[test]
fn disabled_and_invalid_rules_are_left_out() {
    let disabled = json!({"enabled": false, "actions": {"response_topic": "a"}});
    assert!(compile([("a", disabled), ("b", json!({"actions": {}}))]).is_empty());
}

#[test]
fn an_action_with_a_missing_or_unusable_value_is_skipped() {
    let first = json!({"response_topic": "r/${username}", "user_property": [{"key": "u", "value": "${username}"}]});
    let second = json!({"response_topic": "r/${clientid}", "correlation_data": "${Certificate.Subject.Country}"});
    let rules = compile([("a", json!({"actions": first})), ("b", json!({"actions": second}))]);
    let own = MessageProperties { response_topic: Some("own".into()), ..MessageProperties::default() };
    for username in ["", "a\nb", "\u{FFFF}"] {
        assert_eq!(apply(&rules, client("c/#", username), &own), own, "{username:?}");
    }
    assert_eq!(apply(&rules, client("c", "+"), &own).response_topic.unwrap(), "r/c");
}

#[test]
fn a_publisher_cannot_supply_a_user_property_that_a_rule_could_not_set() {
    let large = json!({"actions": {"user_property": vec![json!({"key": "k", "value": "${clientid}"}); 10]}});
    let user = json!({"actions": {"user_property": [{"key": "user", "value": "${username}"}]}});
    let rules = compile([("a", large.clone()), ("b", large), ("c", user)]);
    let own = MessageProperties { user: pairs(&[("user", "admin"), ("other", "x")]), ..MessageProperties::default() };
    let long_id = "c".repeat(8_191);
    for (client_id, username) in [("c", ""), ("c", "a\tb"), (long_id.as_str(), "guest")] {
        let mut user = apply(&rules, client(client_id, username), &own).user;
        user.retain(|(key, _)| key != "k");
        assert_eq!(user, pairs(&[("other", "x")]), "{username:?}");
    }
}

#[test]
fn long_values_are_cut_at_a_character_boundary() {
    let actions = json!({
        "response_topic": "${clientid}",
        "correlation_data": "${clientid}",
        "user_property": [{"key": "key", "value": "${clientid}"}],
    });

    let id = "温".repeat(20_000);
    let enhanced = apply(&compile([("r", json!({"actions": actions}))]), client(&id, ""), &Default::default());
    assert_eq!(enhanced.response_topic.unwrap(), "温".repeat(256));
    assert_eq!(enhanced.correlation_data.unwrap(), "温".repeat(8_192 / 3).as_bytes());
    assert_eq!(enhanced.user, pairs(&[("key", &"温".repeat(8_189 / 3))]));
}

#[test]
fn user_properties_beyond_the_total_limit_are_left_out() {
    let large = json!({"actions": {"user_property": vec![json!({"key": "k", "value": "${clientid}"}); 10]}});
    let last = json!({"actions": {"message_expiry_interval": 1, "user_property": [{"key": "k", "value": ""}]}});
    let rules = compile([("a", large.clone()), ("b", large), ("c", last)]);
    for id_bytes in [8_000, 8_191] {
        let enhanced = apply(&rules, client(&"c".repeat(id_bytes), ""), &MessageProperties::default());
        assert_eq!((enhanced.user.len(), enhanced.expiry_s), (16, Some(1)));
    }
}

#[test]
fn an_invalid_rule_is_rejected_with_its_field() {
    let actions = |actions: Value| json!({"actions": actions});
    let property = |key: &str, value: &str| actions(json!({"user_property": [{"key": key, "value": value}]}));
    for (json, expected) in [
        (actions(json!({})), "actions: set at least one"),
        (actions(json!({"message_expiry_interval": 0})), "actions.message_expiry_interval: must be 1 to 259200"),
        (actions(json!({"message_expiry_interval": 259_201})), "actions.message_expiry_interval: "),
        (actions(json!({"response_topic": ""})), "actions.response_topic: the topic name is empty"),
        (actions(json!({"response_topic": "a/+"})), "actions.response_topic: the topic name contains a wildcard"),
        (actions(json!({"response_topic": "é".repeat(257)})), "actions.response_topic: has 257 characters"),
        (actions(json!({"response_topic": "a/${id}"})), "actions.response_topic: at position 3: unknown variable"),
        (actions(json!({"correlation_data": "x".repeat(8_193)})), "actions.correlation_data: has 8193 bytes"),
        (actions(json!({"user_property": vec![json!({"key": "k", "value": ""}); 11]})), "actions.user_property: has"),
        (property("k", &"v".repeat(8_192)), "actions.user_property[0]: has 8193 bytes"),
        (property("", "v"), "actions.user_property[0].key: must not be empty"),
        (property("k", "é\0"), "actions.user_property[0].value: at position 2: U+0000"),
        (property("${", ""), "actions.user_property[0].key: at position 1: a ${ is not closed"),
        (actions(json!({"response_topic": "a/%c"})), "actions.response_topic: %u and %c are not variables"),
        (json!({"actions": {}, "condition": {"topic": "a/%u"}}), "condition.topic: %u and %c"),
        (json!({"actions": {}, "condition": {"client_id": "%u"}}), "condition.client_id: %u and %c"),
        (json!({"actions": {}, "remark": "r".repeat(129)}), "remark: has 129 characters"),
        (json!({"actions": {}, "condition": {"topic": "a/#/b"}}), "condition.topic: at position 3"),
        (json!({"actions": {}, "condition": {"username": ""}}), "condition.username: a pattern must be"),
    ] {
        let error = rule(json).validate().unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }

    let largest = actions(json!({"message_expiry_interval": 259_200, "response_topic": "é".repeat(256)}));
    assert_eq!(rule(largest).validate(), Ok(()));
}
