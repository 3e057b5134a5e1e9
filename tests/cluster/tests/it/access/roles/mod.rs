//! A role or scope does what its name says, on every port.

mod isolation;
mod lockout;
mod permissions;
mod viewers;

use super::confinement::use_default_policy;
use crate::common::{call, json_of};
use rollcall_test_cluster::{
    Cluster, Options,
    config::ADMIN,
    http::{Response, basic},
};
use serde_json::{Value, json};

const PASSWORD: &str = "a long password";
const VIEWER: (&str, &str) = ("carol", PASSWORD);

#[track_caller]
fn change(cluster: &Cluster, method: &str, path: &str, body: &Value) -> Response {
    let response = call(cluster, (0, ADMIN), method, path, body);
    assert!(response.status < 300, "{method} {path}: {}", response.text());
    response
}

/// Returns the value of the new user's `Authorization` header.
fn add_user(cluster: &Cluster, name: &str, role: &str) -> String {
    change(cluster, "PUT", &format!("users/{name}"), &json!({"role": role, "password": PASSWORD}));
    basic(name, PASSWORD)
}

/// Returns the value of the new token's `Authorization` header.
fn add_token(cluster: &Cluster, token: &Value) -> String {
    format!("Bearer {}", json_of(&change(cluster, "POST", "tokens", token))["token"].as_str().unwrap())
}

/// Starts one node with the policies of a new cluster, and with [`VIEWER`].
fn cluster_with_default_policy() -> Cluster {
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    use_default_policy(&cluster);
    add_user(&cluster, VIEWER.0, "viewer");
    cluster
}
