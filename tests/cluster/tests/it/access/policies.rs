//! Policies that surprise an operator: Mosquitto's variables, and a list that allows nothing.

use crate::common::{call, cli, json_of, outcome};
use rollcall_test_cluster::Cluster;
use rollcall_test_cluster::config::{ADMIN, USER};
use rollcall_test_cluster::{deadline, event_stream::EventStream, http::basic};
use serde_json::{Value, json};

#[test]
fn mosquitto_variables_are_rejected_and_an_administrator_needs_no_policy_to_query() {
    let cluster = Cluster::beside_others();
    let manage = |method, path: &str, body: &Value| call(&cluster, (0, ADMIN), method, path, body);
    let rejected =
        manage("PUT", "policies/own", &json!({"effect": "deny", "actions": ["sub"], "resources": ["a/%u/#"]}));
    assert_eq!((rejected.status, &json_of(&rejected)["code"]), (422, &json!("invalid_policy")));
    assert!(rejected.text().contains("${Username} and ${ClientId}"), "{}", rejected.text());

    for policy in json_of(&manage("GET", "policies", &Value::Null))["policies"].as_array().unwrap() {
        let path = format!("policies/{}", policy["name"].as_str().unwrap());
        assert_eq!(manage("DELETE", &path, &Value::Null).status, 204);
    }

    let becomes = |status: u16, (name, password), method, target| {
        deadline::until(target, super::SOON, || {
            let response = cluster.request(0, method, target, &[("Authorization", &basic(name, password))])?;
            if response.status == status { Ok(()) } else { Err(response.text()) }
        });
    };
    becomes(403, USER, "GET", "/client-id/car/status");

    let (code, printed) = outcome(cli(&cluster, (0, ADMIN), &["status", "car"]).output());
    assert!(code == Some(0) && printed.contains("offline"), "{printed}");

    becomes(200, ADMIN, "GET", "/clients");
    assert_eq!(EventStream::open(cluster.nodes[0].addresses.http, "", None).err(), None);

    let deny = json!({"effect": "deny", "actions": ["connect"], "username": ADMIN.0});
    assert_eq!(manage("PUT", "policies/no-admin", &deny).status, 201);
    becomes(403, ADMIN, "GET", "/client-id/car/status");
}
