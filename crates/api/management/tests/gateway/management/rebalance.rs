//! Starting, reading and cancelling a rebalance.

use super::running_as;
use crate::{fakes::GOOD, raw_http::parsed};
use rollcall_contracts::Role;
use serde_json::json;

const PATH: &str = "/api/v1/rebalance";

#[test]
fn an_operator_starts_one_rebalance_at_a_time() {
    let (_running, mut connection) = running_as(Role::Operator);
    let started = connection.put("POST", PATH, GOOD, "{}");
    let expected = json!({
        "state": "running", "reason": null, "started_at": 1, "coordinator": "n4", "rate": 100,
        "include_clean_sessions": false, "disconnected": 3, "reconnected": 2,
    });

    assert_eq!((started.status(), &parsed(&started.body)["rebalance"]), (202, &expected), "{}", started.body);
    assert_eq!(connection.put("POST", PATH, GOOD, "{}").problem_code(), "rebalance_running");
    assert_eq!(connection.ask("DELETE", PATH, GOOD).status(), 200);
    assert_eq!(connection.put("POST", PATH, GOOD, r#"{"rate":1000}"#).status(), 202);
}

#[test]
fn bad_bodies_and_viewers_start_nothing() {
    let (running, mut connection) = running_as(Role::Operator);
    for body in [r#"{"rate":0}"#, r#"{"rate":1001}"#, r#"{"rate":-1}"#, r#"{"rat":1}"#] {
        assert_eq!(connection.put("POST", PATH, GOOD, body).status(), 400, "{body}");
    }

    *running.world.role.lock().unwrap() = Role::Viewer;
    assert_eq!(connection.put("POST", PATH, GOOD, "{}").status(), 403);
    assert_eq!(connection.ask("DELETE", PATH, GOOD).status(), 403);
    assert_eq!(connection.ask("GET", PATH, GOOD).body, r#"{"rebalance":null,"nodes":[],"unanswered":[]}"#);
}
