//! A device with topics of its own cannot watch or call other devices, but a backend can.

use super::{PASSWORD, add_user, change, cluster_with_default_policy};
use crate::common::account_connect;
use rollcall_test_cluster::{
    config::USER,
    http::{self, basic},
    mqtt::Version,
};
use serde_json::json;

#[test]
fn a_policy_with_a_variable_isolates_its_devices_but_no_backend() {
    let cluster = cluster_with_default_policy();
    let [meter, _, backend] = ["meter-1", "meter-2", "backend"].map(|name| add_user(&cluster, name, "client"));
    let _connections =
        ["meter-1", "meter-2"].map(|id| cluster.connect_as(0, &account_connect((id, PASSWORD), Version::V5, id)));

    let allow = |name: &str, username: &str, topic: &str| {
        let actions = ["connect", "pub", "sub"];
        let policy = json!({"effect": "allow", "username": username, "actions": actions, "resources": [topic]});
        change(&cluster, "PUT", &format!("policies/{name}?confirm=clients_affected"), &policy);
    };
    allow("meters", "meter-*", "meters/${Username}/#");
    allow("backend", "backend", "meters/#");

    let status = |authorization: &str, method: &str, target: &str| {
        let to = cluster.nodes[0].addresses.http;
        http::request(to, method, target, &[("Authorization", authorization)]).unwrap().status
    };
    let call = "/clients/meter-2/call?topic=meters/meter-1/ping&until=ack";
    let other_status = "/client-id/meter-2/status";
    for (method, target) in [
        ("GET", other_status),
        ("GET", "/client-id/meter-2/status?wait=1&for=online"),
        ("GET", "/clients/meter-2/presence"),
        ("POST", "/keep-alive?client-id=meter-2&interval=30"),
        ("POST", call),
    ] {
        assert_eq!(status(&meter, method, target), 404, "{target}");
    }

    assert_eq!(status(&meter, "GET", "/client-id/meter-1/status"), 200);
    assert_eq!(status(&meter, "POST", "/topics/meters%2Fmeter-1%2Fvolts?client_id=never-connected"), 200);
    assert_eq!(status(&backend, "GET", other_status), 200);
    assert_eq!(status(&backend, "POST", call), 409, "the device has no subscription");
    assert_eq!(status(&basic(USER.0, USER.1), "GET", other_status), 200, "no policy names this user");

    allow("events", "meter-1", "$events/#");
    assert_eq!(status(&meter, "GET", other_status), 200);
}
