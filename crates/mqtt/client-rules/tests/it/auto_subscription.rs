//! Validation and evaluation of auto-subscription rules.

use crate::client;
use rollcall_client_rules::{AutoSubscriptionRule, AutoSubscriptionRules, AutoSubscriptions};
use rollcall_types::{QoS, Subscription};
use serde_json::{Value, json};

fn rule(json: Value) -> AutoSubscriptionRule {
    serde_json::from_value(json).unwrap()
}

fn compile<const N: usize>(rules: [Value; N]) -> AutoSubscriptionRules {
    AutoSubscriptionRules::compile(rules.map(|json| (String::new(), rule(json))))
}

/// Returns the filter that a template gives a client, or `None` if it is skipped.
fn filter_for(template: &str, client_id: &str) -> Option<String> {
    let rules = compile([json!({"subscriptions": [{"filter": template}]})]);
    let AutoSubscriptions { mut subscriptions, skipped } = rules.subscriptions_for(client(client_id, ""));
    assert_eq!(subscriptions.len() + skipped, 1, "{template}");
    subscriptions.pop().map(|subscription| subscription.filter)
}

#[test]
fn a_matching_client_gets_the_subscriptions_with_their_options() {
    let subscription =
        json!({"filter": "down/${clientid}/#", "qos": 2, "no_local": true, "retain_as_published": true, "where": "a"});
    let rules = compile([json!({"condition": {"clientId": "car-*"}, "subscriptions": [subscription]})]);
    let expected = Subscription {
        filter: "down/car-1/#".into(),
        qos: QoS::ExactlyOnce,
        no_local: true,
        retain_as_published: true,
        subscription_id: None,
        condition: Some("a".into()),
    };

    assert_eq!(rules.subscriptions_for(client("car-1", "")).subscriptions, [expected]);
    assert_eq!(rules.subscriptions_for(client("bus-1", "")), AutoSubscriptions::default());
}

#[test]
fn the_latest_enabled_rule_wins_a_filter() {
    let rules = compile([
        json!({"subscriptions": [{"filter": "a"}, {"filter": "c", "qos": 2}]}),
        json!({"subscriptions": [{"filter": "${clientid}", "qos": 1}]}),
        json!({"subscriptions": [{"filter": "c"}], "enabled": false}),
    ]);
    let result = rules.subscriptions_for(client("c", ""));
    let granted: Vec<_> = result.subscriptions.iter().map(|one| (one.filter.as_str(), one.qos)).collect();
    assert_eq!((granted, result.skipped), (vec![("a", QoS::AtMostOnce), ("c", QoS::AtLeastOnce)], 0));
}

#[test]
fn a_client_cannot_widen_a_filter_or_change_its_kind() {
    for (template, client_id) in [
        ("a/${username}", "c"),
        ("a/${Certificate.Subject.CommonName}", "c"),
        ("a/${clientid}", "#"),
        ("a/${clientid}", "+"),
        ("a/${clientid}", "c\n"),
        ("a/${clientid}", &"c".repeat(65_535)),
        ("${clientid}/#", "$SYS"),
        ("${clientid}/#", "$share/g"),
        ("$share/g/${clientid}/#", "$events"),
        ("$share/${clientid}/a", "g/other"),
    ] {
        assert_eq!(filter_for(template, client_id), None, "{template} {client_id:.20}");
    }

    assert_eq!(filter_for("$share/${clientid}/$events/#", "g").unwrap(), "$share/g/$events/#");
    assert_eq!(filter_for("$events/${clientid}", "$a/b").unwrap(), "$events/$a/b");
}

#[test]
fn an_invalid_rule_is_rejected_with_its_field() {
    for (subscriptions, expected) in [
        (json!([]), "subscriptions: must have at least one"),
        (json!(vec![json!({"filter": "a"}); 21]), "subscriptions: has 21 entries"),
        (json!([{"filter": "a"}, {"filter": ""}]), "subscriptions[1].filter: the topic filter is empty"),
        (json!([{"filter": "${clientid}+"}]), "subscriptions[0].filter: the wildcard +"),
        (json!([{"filter": "a/${traceid}"}]), "subscriptions[0].filter: at position 3: unknown variable"),
        (json!([{"filter": "$${username}/#"}]), "subscriptions[0].filter: a first level that starts with $"),
        (json!([{"filter": "a\t"}]), "subscriptions[0].filter: at position 2: U+0009"),
        (json!([{"filter": "a".repeat(1_025)}]), "subscriptions[0].filter: has 1025 bytes"),
        (json!([{"filter": "a", "qos": 3}]), "subscriptions[0].qos: must be 0, 1 or 2"),
        (json!([{"filter": "$share/g/a", "no_local": true}]), "subscriptions[0].no_local: "),
        (json!([{"filter": "a/%c"}]), "subscriptions[0].filter: %u and %c are not variables"),
        (json!([{"filter": "a", "where": "a = '${clientid}'"}]), "subscriptions[0].where: at position 6: a condition"),
        (json!([{"filter": "a", "where": "qos > "}]), "subscriptions[0].where: at position 7: expected a value"),
    ] {
        let error = rule(json!({"subscriptions": subscriptions})).validate().unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}
