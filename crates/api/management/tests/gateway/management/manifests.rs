//! The manifest endpoints: roles, audit, repeated requests and concurrent edits.

use super::{fleets::adopt_format_8, resources::with_format_7, running_as};
use crate::{
    fakes::{GOOD, Running},
    raw_http::{Answer, Connection, parsed},
};
use rollcall_contracts::Role;
use serde_json::{Value, json};

fn post(admin: &mut Connection, path: &str, body: &Value) -> Answer {
    admin.put("POST", &format!("/api/v1/manifest/{path}"), GOOD, &body.to_string())
}

fn start() -> (Running, Connection) {
    let (running, admin) = with_format_7();
    adopt_format_8(&running, 0);
    (running, admin)
}

fn audit(running: &Running) -> Vec<String> {
    running.world.cluster.lock().unwrap().access().audit().iter().map(|record| record.action.clone()).collect()
}

/// Plans a manifest of one entry, and returns the request that applies it.
fn planned(admin: &mut Connection, section: &str, fields: Value) -> Value {
    let entry = json!({"section": section, "name": "a", "fields": fields, "references": ["token"]});
    let mut given = json!({"manifest": {"sections": [], "entries": [entry]}});
    given["planned"] = json!([parsed(&post(admin, "plan", &given).body)["changes"][0]["target"]]);
    given
}

#[test]
fn only_administrators_use_manifests() {
    let (_running, mut operator) = running_as(Role::Operator);
    assert_eq!(operator.ask("GET", "/api/v1/manifest", GOOD).status(), 403);
    for path in ["plan", "settings", "password-checks", "users"] {
        assert_eq!(post(&mut operator, path, &json!({})).status(), 403, "{path}");
    }
}

#[test]
fn settings_can_be_sent_again_but_do_not_overwrite_a_concurrent_edit() {
    let (running, mut admin) = start();
    let policies = ["allow", "deny"].map(|effect| json!({"effect": effect, "actions": ["pub"]}));
    let sinks = ["one", "two"].map(|token| json!({"type": "http", "url": "http://127.0.0.1:9/", "token": token}));
    for (section, versions) in [("policies", policies), ("sinks", sinks)] {
        let [first, second] = versions.map(|fields| planned(&mut admin, section, fields));
        assert_eq!([&first, &first].map(|body| post(&mut admin, "settings", body).status()), [204, 204]);
        assert_eq!(post(&mut admin, "settings", &second).problem_code(), "concurrent_change");
    }
    assert_eq!(audit(&running), ["replace_policies", "change_resources", "compare_secrets", "compare_secrets"]);
}

#[test]
fn users_can_be_sent_again_and_every_comparison_is_audited() {
    let (running, mut admin) = start();
    let create = |password: &str| json!({"users": [{"username": "a", "role": "client", "password": password}]});
    assert_eq!(
        ["x", "x", "other"].map(|password| post(&mut admin, "users", &create(password)).status()),
        [204, 204, 409]
    );

    let [right, wrong] = ["a", "root"].map(|name| json!({"username": name, "password": "x"}));
    assert_eq!(post(&mut admin, "password-checks", &json!({"users": [right, right]})).status(), 422);
    let checked = parsed(&post(&mut admin, "password-checks", &json!({"users": [right, wrong]})).body);
    assert_eq!((checked["checked"].as_u64(), checked["different"][0]["name"].as_str()), (Some(2), Some("root")));
    let deletion = json!({"username": "root", "version": checked["different"][0]["version"], "delete": true});
    assert_eq!(post(&mut admin, "users", &json!({"users": [deletion]})).problem_code(), "last_admin");
    assert_eq!(audit(&running), ["change_users", "compare_secrets", "compare_secrets", "compare_secrets"]);
}
