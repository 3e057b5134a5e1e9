//! `$where` conditions, enhancement rules, auto-subscription rules, and subscriptions added to offline sessions.

mod auto_subscription;
pub(crate) mod client;
mod conditions;
mod enhancement;
mod expensive;

use crate::common::{json_of, parsed};
use crate::inboxes::devices::WITHIN;
use client::SENTINELS;
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::http::{self, Response, basic};
use rollcall_test_cluster::{Cluster, deadline};
use serde_json::Value;
use std::collections::BTreeMap;

pub(crate) const HOT: &str = "payload.temp > 30";
/// The SUBACK code for a condition that is invalid.
const IMPLEMENTATION_SPECIFIC_ERROR: u8 = 0x83;

/// Calls the management API as the admin, and retries while the node is unavailable. `Value::Null` is no body.
pub(crate) fn api(cluster: &Cluster, place: usize, method: &str, path: &str, body: &Value) -> Response {
    let admin = cluster.nodes[place].addresses.admin;
    let authorization = basic(ADMIN.0, ADMIN.1);
    let target = format!("/api/v1/{path}");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    deadline::until(&format!("{method} {path}"), WITHIN, || {
        let response = http::send_json(admin, method, &target, &[("Authorization", authorization.as_str())], &body)?;
        if response.status == 503 { Err(response.text()) } else { Ok(response) }
    })
}

/// Writes a rule on the first node, where it takes effect immediately.
#[track_caller]
pub(crate) fn put_rule(cluster: &Cluster, path: &str, rule: &Value) {
    let response = api(cluster, 0, "PUT", path, rule);
    assert!((200..300).contains(&response.status), "{path}: {} {}", response.status, response.text());
}

fn add_subscription(cluster: &Cluster, place: usize, client_id: &str, subscription: &Value) -> Response {
    api(cluster, place, "POST", &format!("clients/{client_id}/subscriptions"), subscription)
}

/// The subscriptions of a session by filter, without that of its sentinel.
fn subscriptions(cluster: &Cluster, place: usize, client_id: &str) -> BTreeMap<String, Value> {
    let listed = parsed(&api(cluster, place, "GET", &format!("clients/{client_id}/subscriptions"), &Value::Null));
    let all = listed["subscriptions"].as_array().unwrap().iter();
    let all = all.map(|one| (one["filter"].as_str().unwrap().to_owned(), one.clone()));
    all.filter(|(filter, _)| !filter.starts_with(SENTINELS)).collect()
}

#[track_caller]
pub(crate) fn assert_logged(cluster: &Cluster, text: &str) {
    deadline::until(&format!("a node logs {text:?}"), WITHIN, || {
        let has_text = cluster.nodes.iter().any(|node| std::fs::read_to_string(node.log()).unwrap().contains(text));
        if has_text { Ok(()) } else { Err("no such line".to_owned()) }
    });
}

#[track_caller]
pub(crate) fn assert_error(response: &Response, status: u16, text: &str) {
    assert!(response.status == status && response.text().contains(text), "{} {}", response.status, json_of(response));
}

#[test]
fn rules_enhance_messages_and_subscribe_clients() {
    let cluster = Cluster::beside_others();
    assert_logged(&cluster, "the cluster uses the newest stored format");

    enhancement::the_reference_example_enhances_every_kind_of_publish_once(&cluster);
    enhancement::the_lowest_priority_number_wins_and_user_properties_accumulate(&cluster);
    auto_subscription::permitted_subscriptions_exist_on_every_node_before_connack(&cluster);
    auto_subscription::retained_messages_that_pass_the_condition_follow_connack(&cluster);
    auto_subscription::a_denied_subscription_starts_with_its_retained_message_once_it_is_allowed(&cluster);
    auto_subscription::a_resumed_session_keeps_its_own_options(&cluster);
    auto_subscription::an_operator_subscribes_an_offline_session_within_its_permissions(&cluster);
}
