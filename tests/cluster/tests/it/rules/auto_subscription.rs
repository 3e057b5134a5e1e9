//! Subscriptions that the broker adds: by auto-subscription rules, and to offline sessions by the management API.

use super::client::{Client, number_of, reading};
use super::{HOT, add_subscription, api, assert_error, put_rule, subscriptions};
use crate::inboxes::devices::{WITHIN, persistent};
use rollcall_test_cluster::config::USER;
use rollcall_test_cluster::mqtt::{Version, user_connect};
use rollcall_test_cluster::{Cluster, deadline};
use serde_json::{Value, json};

/// No policy allows the usual account to subscribe to it.
const FORBIDDEN: &str = "$events/#";

/// Writes a rule for the client ids that start with `name` and a dash.
#[track_caller]
fn subscribe_automatically(cluster: &Cluster, name: &str, subscriptions: &Value) {
    let rule =
        json!({"condition": {"client_id": format!("{name}-*"), "username": "*"}, "subscriptions": subscriptions});
    put_rule(cluster, &format!("auto-subscription-rules/{name}"), &rule);
}

pub(super) fn permitted_subscriptions_exist_on_every_node_before_connack(cluster: &Cluster) {
    let listed = json!([
        {"filter": FORBIDDEN, "qos": 1},
        {"filter": "cars/${clientid}", "qos": 1},
        {"filter": "users/${username}/#", "qos": 0},
    ]);
    subscribe_automatically(cluster, "car", &listed);

    let mut publisher = Client::clean(cluster, 1, "fleet-manager");
    for connect in [
        user_connect(Version::V311, "car-1"),
        user_connect(Version::V5, "car-2"),
        persistent(Version::V311, "car-3"),
        persistent(Version::V5, "car-4"),
    ] {
        let mut car = Client::connect(cluster, 0, &connect);
        let own = format!("cars/{}", car.id);
        publisher.publish(reading(&own, 1, 0));
        publisher.publish(reading(&format!("users/{}/news", USER.0), 2, 0));
        car.assert_receives(&[1, 2]);

        let mut listed = subscriptions(cluster, 2, &car.id);
        assert!(listed.remove(FORBIDDEN).unwrap()["suspended"].is_string());

        let filters: Vec<_> = listed.into_keys().collect();
        assert_eq!(filters, [own, format!("users/{}/#", USER.0)]);
    }

    let _unmatched = Client::clean(cluster, 0, "van-1");
    assert!(subscriptions(cluster, 0, "van-1").is_empty());

    deadline::until("another node applies the rule", WITHIN, || {
        let car = Client::clean(cluster, 2, "car-5");
        let count = subscriptions(cluster, 2, "car-5").len();
        car.disconnect();
        if count == 3 { Ok(()) } else { Err(format!("{count} subscriptions")) }
    });
}

pub(super) fn retained_messages_that_pass_the_condition_follow_connack(cluster: &Cluster) {
    let mut publisher = Client::clean(cluster, 1, "forecaster");
    publisher.publish(reading("weather/cold", 1, 10).retained());
    publisher.publish(reading("weather/hot", 2, 40).retained());
    subscribe_automatically(cluster, "display", &json!([{"filter": "weather/+", "qos": 1, "where": HOT}]));

    for connect in [user_connect(Version::V311, "display-1"), persistent(Version::V5, "display-2")] {
        let messages = Client::connect(cluster, 0, &connect).take(1);
        assert_eq!(messages.iter().map(|one| (number_of(one), one.retain)).collect::<Vec<_>>(), [(2, true)]);
    }
}

pub(super) fn a_denied_subscription_starts_with_its_retained_message_once_it_is_allowed(cluster: &Cluster) {
    subscribe_automatically(cluster, "late", &json!([{"filter": "slip/+", "qos": 1}]));
    put_rule(cluster, "policies/slip", &json!({"effect": "deny", "actions": ["sub"], "resources": ["slip/#"]}));
    put_rule(cluster, "policies/slip/place", &json!({"place": 0}));

    let mut publisher = Client::clean(cluster, 0, "slip-writer");
    publisher.publish(reading("slip/config", 1, 0).retained());

    let mut devices = [user_connect(Version::V311, "late-1"), persistent(Version::V5, "late-2")]
        .map(|connect| Client::connect(cluster, 0, &connect));
    publisher.publish(reading("slip/denied", 2, 0));
    devices.iter_mut().for_each(|device| device.assert_receives(&[]));
    assert!(api(cluster, 0, "DELETE", "policies/slip", &Value::Null).status < 300);

    for device in &mut devices {
        assert_eq!(Vec::from_iter(device.take(1).iter().map(number_of)), [1]);
    }
}

pub(super) fn a_resumed_session_keeps_its_own_options(cluster: &Cluster) {
    Client::persistent(cluster, 0, "pump-1").subscribed("pumps/own", 2, &[HOT]).disconnect();
    let listed = json!([{"filter": "pumps/own", "qos": 0}, {"filter": "pumps/new", "qos": 1}]);
    subscribe_automatically(cluster, "pump", &listed);
    let _resumed = Client::persistent(cluster, 0, "pump-1");
    let held = subscriptions(cluster, 1, "pump-1");
    assert_eq!((held["pumps/own"]["qos"].as_u64(), held["pumps/own"]["where"].as_str()), (Some(2), Some(HOT)));
    assert_eq!(held["pumps/new"]["qos"], 1);
}

pub(super) fn an_operator_subscribes_an_offline_session_within_its_permissions(cluster: &Cluster) {
    let mut publisher = Client::clean(cluster, 2, "updater");
    publisher.publish(reading("updates/retained", 1, 60).retained());
    Client::persistent(cluster, 0, "sleeper").disconnect();
    let add = |id: &str, filter: &str, condition: &str| {
        add_subscription(cluster, 1, id, &json!({"filter": filter, "qos": 1, "where": condition}))
    };
    assert_error(&add("sleeper", FORBIDDEN, HOT), 409, "client_not_authorized");
    assert_error(&add("never-connected", "updates/#", HOT), 404, "no_session");

    assert_eq!(add("sleeper", "updates/#", HOT).status, 201);
    publisher.publish(reading("updates/live", 2, 40));
    publisher.publish(reading("updates/live", 3, 10));
    assert_eq!(add("sleeper", "updates/#", "payload.temp > 50").status, 200);
    publisher.publish(reading("updates/live", 4, 40));
    publisher.publish(reading("updates/live", 5, 60));
    assert_eq!(subscriptions(cluster, 2, "sleeper").into_keys().collect::<Vec<_>>(), ["updates/#"]);
    Client::persistent(cluster, 2, "sleeper").assert_receives(&[1, 2, 5]);
}
