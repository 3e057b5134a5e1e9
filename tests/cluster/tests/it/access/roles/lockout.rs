//! An operator cannot lock out an administrator, and no change locks out the last one.

use super::{add_token, add_user, change, cluster_with_default_policy};
use crate::common::{call_as, cli, json_of, outcome, parsed};
use rollcall_test_cluster::{
    Cluster, Options,
    config::{ADMIN, OPERATOR},
    http::{self, Response, basic},
};
use serde_json::{Value, json};

fn send(cluster: &Cluster, authorization: &str, method: &str, path: &str, body: &Value) -> Response {
    call_as(cluster, (0, authorization), method, path, &[], body)
}

#[track_caller]
fn assert_conflict(response: &Response, code: &str) {
    assert!(response.status == 409 && json_of(response)["code"] == code, "{} {}", response.status, response.text());
}

fn block_user(pattern: &str) -> Value {
    json!({"kind": "username", "include": pattern})
}

fn provider(role: &str) -> Value {
    json!({"issuer": "http://127.0.0.1:9", "audiences": ["a"], "rules": [{"claims": {"sub": "b"}, "role": role}]})
}

#[test]
fn an_operator_cannot_block_an_administrator() {
    let listeners = "trusted_proxies = [\"127.0.0.0/8\"]\n".to_owned();
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, listeners, ..Options::beside_others() });
    let operator = basic(OPERATOR.0, OPERATOR.1);
    let block = |rule: &Value| send(&cluster, &operator, "PUT", "block-rules/r", rule);

    let rejected = block(&block_user("adm*"));
    assert_conflict(&rejected, "blocks_administrator");
    assert!(rejected.text().contains(ADMIN.0), "{}", rejected.text());

    add_user(&cluster, "second", "admin");
    add_token(&cluster, &json!({"role": "admin"}));
    change(&cluster, "PUT", "access-keys/ci", &json!({"role": "admin", "secret_key": "0123456789abcdef"}));
    change(&cluster, "PUT", "sso-providers/staff", &provider("admin"));
    for pattern in ["second", "token:*", "key:c?", "sso:ada", "*bot"] {
        assert_conflict(&block(&block_user(pattern)), "blocks_administrator");
    }
    assert_eq!(parsed(&send(&cluster, &operator, "GET", "block-rules", &Value::Null)), json!({"block_rules": []}));

    assert_eq!(block(&json!({"kind": "username", "include": "*bot", "excludes": ["sso:*"]})).status, 201);
    assert_eq!(block(&json!({"kind": "address", "include": "192.0.2.0/24"})).status, 200);

    let from_blocked_address = |authorization: &str| {
        let headers = [("Authorization", authorization), ("X-Forwarded-For", "192.0.2.7")];
        http::request(cluster.nodes[0].addresses.admin, "GET", "/api/v1/users", &headers).unwrap().status
    };
    assert_eq!(from_blocked_address(&operator), 403);
    assert_eq!(from_blocked_address(&basic(ADMIN.0, ADMIN.1)), 200);
}

#[test]
fn no_change_locks_out_the_last_administrator() {
    let cluster = cluster_with_default_policy();
    let token = add_token(&cluster, &json!({"role": "admin"}));
    let request = |method, path, body: &Value| send(&cluster, &token, method, path, body);
    assert_conflict(&request("PUT", "block-rules/r", &block_user(ADMIN.0)), "last_admin");

    // An administrator may block another one, who then does not count.
    let second = add_user(&cluster, "second", "admin");
    change(&cluster, "PUT", "block-rules/second", &block_user("second"));
    assert_eq!(send(&cluster, &second, "GET", "users", &Value::Null).status, 403);

    for (method, path, body) in [
        ("PUT", "block-rules/r", block_user(ADMIN.0)),
        ("PUT", "users/admin0", json!({"role": "operator"})),
        ("DELETE", "users/admin0", Value::Null),
        ("DELETE", "dry-run/users/admin0", Value::Null),
        ("POST", "user-deletions", json!({"usernames": [ADMIN.0]})),
    ] {
        assert_conflict(&request(method, path, &body), "last_admin");
    }

    let folder = tempfile::tempdir().unwrap();
    let manifest = folder.path().join("manifest.toml");
    std::fs::write(&manifest, "fleets.new.client_ids = ['a']\nusers.admin0.role = 'viewer'\n").unwrap();
    let (code, text) = outcome(cli(&cluster, (0, ADMIN), &["apply", manifest.to_str().unwrap()]).output());
    assert!(code == Some(1) && text.contains("the last administrator"), "{text}");
    assert_eq!(request("GET", "fleets/new", &Value::Null).status, 404);

    // Policies do not apply to the management API, and block rules do not apply to the cluster secret.
    change(&cluster, "PUT", "policies/none", &json!({"effect": "deny", "actions": ["connect", "pub", "sub"]}));
    change(&cluster, "PUT", "block-rules/all", &json!({"kind": "username", "include": "*", "excludes": [ADMIN.0]}));
    let node = folder.path().join("node.toml");
    std::fs::write(&node, "[cluster]\nsecret = \"a secret of the scenarios\"\n").unwrap();
    let remove = ["block-rules", "remove", "all", "--as-node", node.to_str().unwrap()];
    let (code, text) = outcome(cli(&cluster, (0, ADMIN), &remove).output());
    assert_eq!(code, Some(0), "{text}");
}
