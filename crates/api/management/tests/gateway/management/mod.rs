//! Members and partitions, and who may change them.

pub(crate) mod access;
pub(crate) mod admin;
mod audit;
pub(crate) mod backups;
pub(crate) mod certificates;
pub(crate) mod clients;
mod connector_settings;
pub(crate) mod console;
mod diagnostics;
mod dry_runs;
mod fleets;
mod imports;
mod live_streams;
mod manifests;
pub(crate) mod messages;
mod rebalance;
pub(crate) mod resources;
mod scopes;
mod statistics;
mod visibility;

use crate::{
    fakes::{Call, GOOD, Running, basic, start},
    raw_http::Connection,
};
use rollcall_contracts::Role;

/// A gateway, and a connection to its management API in this role.
fn running_as(role: Role) -> (Running, Connection) {
    let running = start();
    *running.world.role.lock().unwrap() = role;
    let connection = running.connect_admin();
    (running, connection)
}

#[test]
fn a_viewer_reads_members_and_partitions() {
    let (_running, mut connection) = running_as(Role::Viewer);
    let nodes = connection.ask("GET", "/api/v1/nodes", GOOD);
    assert_eq!((nodes.status(), nodes.header("content-type")), (200, Some("application/json")));
    assert_eq!(
        nodes.body,
        r#"{"nodes":[{"id":4,"name":"n4","zone":"a","mesh":"n4:7400","alive":true,"incarnation":2,"leaving":false,"draining":false,"partitions":3,"votes":true}]}"#
    );

    let partitions = connection.ask("GET", "/api/v1/partitions", GOOD);
    assert_eq!(
        partitions.body,
        r#"{"partitions":[{"partition":0,"replicas":[4,1],"leader":null,"moving":true,"lags":[null,7]}]}"#
    );
    assert_eq!(connection.ask("DELETE", "/api/v1/nodes/n4", GOOD).status(), 403);

    let quota = connection.ask("GET", "/api/v1/quota", GOOD);
    let parts = concat!(
        r#"[{"node":"n4","id":4,"granted":980,"demand":2000},"#,
        r#"{"node":null,"id":5,"granted":10,"demand":0}]"#
    );

    let messages = r#"{"name":"messages_per_second","limit":1000,"granted":990,"demand":2000,"nodes":"#;
    let connections = concat!(
        r#"{"name":"connections","limit":0,"granted":0,"demand":7,"#,
        r#""nodes":[{"node":"n4","id":4,"granted":0,"demand":7}]}"#
    );
    assert_eq!(quota.body, format!("{{\"burst_percent\":10,\"limits\":[{messages}{parts}}},{connections}]}}"));
}

#[test]
fn an_operator_removes_a_member_or_gets_the_rejection_reason() {
    let (_running, mut connection) = running_as(Role::Operator);
    let told = connection.ask("DELETE", "/api/v1/nodes/n4", GOOD);
    assert_eq!((told.status(), told.body.as_str()), (202, r#"{"leaving":true}"#));

    for (name, status, code) in
        [("x", 404, "unknown_node"), ("last", 409, "cannot_leave"), ("cut-off", 503, "no_quorum")]
    {
        let answer = connection.ask("DELETE", &format!("/api/v1/nodes/{name}"), GOOD);
        assert_eq!(answer.status(), status);
        assert!(answer.body.contains(&format!("\"code\":\"{code}\"")), "{}", answer.body);
    }
}

#[test]
fn an_operator_drains_a_member_and_undoes_the_drain() {
    let (running, mut connection) = running_as(Role::Operator);
    let told = connection.ask("POST", "/api/v1/nodes/n4/drain", GOOD);
    assert_eq!((told.status(), told.body.as_str()), (202, r#"{"draining":true}"#));

    let back = connection.ask("DELETE", "/api/v1/nodes/n4/drain", GOOD);
    assert_eq!((back.status(), back.body.as_str()), (202, r#"{"draining":false}"#));

    let drains = |call| matches!(call, Call::Drain(..)).then_some(call);
    let calls: Vec<Call> = running.world.calls().into_iter().filter_map(drains).collect();
    assert_eq!(calls, [Call::Drain("n4".into(), true), Call::Drain("n4".into(), false)]);

    for (name, status, code) in
        [("x", 404, "unknown_node"), ("last", 409, "cannot_drain"), ("cut-off", 503, "no_quorum")]
    {
        let answer = connection.ask("POST", &format!("/api/v1/nodes/{name}/drain"), GOOD);
        assert_eq!((answer.status(), answer.problem_code().as_str()), (status, code));
    }
    assert_eq!(connection.ask("GET", "/api/v1/nodes/n4/drain", GOOD).header("allow"), Some("POST, DELETE"));
}

#[test]
fn the_openapi_document_and_page_need_no_authentication() {
    let running = start();
    let mut connection = running.connect_admin();
    let description = connection.ask("GET", "/api/v1/openapi.json", "");
    assert_eq!((description.status(), description.header("content-type")), (200, Some("application/json")));

    let document: serde_json::Value = serde_json::from_str(&description.body).unwrap();
    assert!(document["paths"]["/api/v1/clients/{client_id}"]["delete"].is_object());

    let page = connection.ask("GET", "/api/v1/", "");
    assert_eq!((page.status(), page.header("content-type")), (200, Some("text/html; charset=utf-8")));
    assert_eq!(connection.ask("POST", "/api/v1/", "").header("allow"), Some("GET, HEAD"));
}

#[test]
fn unauthorized_callers_are_rejected() {
    let running = start();
    let mut connection = running.connect_admin();
    for path in ["/api/v1/nodes", "/api/v1/partitions", "/api/v1/quota"] {
        assert_eq!(connection.ask("GET", path, "").status(), 401);
        assert_eq!(connection.ask("GET", path, &basic("user0:wrong")).status(), 401);
        assert_eq!(connection.ask("GET", path, GOOD).status(), 403, "role client");
        assert_eq!(connection.ask("DELETE", path, GOOD).status(), 405);
    }

    for path in ["/api/v1", "/api/v1/nodes/", "/api/v1/nodes/a/b", "/api/v1/nothing"] {
        assert_eq!(connection.ask("GET", path, GOOD).status(), 404, "{path}");
    }
    assert_eq!(connection.ask("GET", "/api/v1/nodes/n4", GOOD).header("allow"), Some("DELETE"));
}

#[test]
fn an_operator_reads_and_changes_the_log_level() {
    let (running, mut connection) = running_as(Role::Viewer);
    assert_eq!(connection.ask("GET", "/api/v1/log-level", GOOD).body, r#"{"directives":"info"}"#);

    let debug = r#"{"directives":"info,rollcall_raft=debug"}"#;
    assert_eq!(connection.put("PUT", "/api/v1/log-level", GOOD, debug).status(), 403);

    *running.world.role.lock().unwrap() = Role::Operator;
    for (body, status) in [(r#"{"directives":"loud"}"#, 422), (r#"{"level":"info"}"#, 400), ("", 400)] {
        assert_eq!(connection.put("PUT", "/api/v1/log-level", GOOD, body).status(), status, "{body}");
    }

    let long = format!(r#"{{"directives":"{}"}}"#, "a,".repeat(600));
    assert_eq!(connection.put("PUT", "/api/v1/log-level", GOOD, &long).status(), 422);
    assert_eq!(connection.put("PUT", "/api/v1/log-level", GOOD, debug).body, debug);
    assert_eq!(connection.ask("GET", "/api/v1/log-level", GOOD).body, debug);

    let audit = connection.ask("GET", "/api/v1/audit?limit=1", GOOD).body;
    let recorded = r#""action":"set_log_level","object":"n4","detail":"info,rollcall_raft=debug""#;
    assert!(audit.contains(recorded), "{audit}");

    // It is wanted most when nobody can record it.
    *running.world.cut_off.lock().unwrap() = true;
    assert_eq!(connection.put("PUT", "/api/v1/log-level", GOOD, r#"{"directives":"warn"}"#).status(), 200);
}

#[test]
fn authenticators_are_listed_in_order_with_their_status() {
    let running = start();
    *running.world.role.lock().unwrap() = Role::Viewer;

    let shown = running.connect_admin().ask("GET", "/api/v1/authenticators", GOOD).body;
    let expected = serde_json::json!({"authenticators": [
        {"name": "jwks", "kind": "token", "state": "failing", "keys_age_s": 70,
         "last_error": {"detail": "the server answered 500", "age_s": 3}},
        {"name": "users", "kind": "password", "state": "ready", "keys_age_s": null, "last_error": null},
    ]});
    assert_eq!(serde_json::from_str::<serde_json::Value>(&shown).unwrap(), expected);
}

/// Every change either says in its description that it takes a condition, or refuses one.
#[test]
fn preconditions_are_never_ignored() {
    let (_running, mut connection) = running_as(Role::Admin);
    let description = connection.ask("GET", "/api/v1/openapi.json", "").body;
    let description: serde_json::Value = serde_json::from_str(&description).unwrap();
    let mut refused = 0;
    for (path, operations) in description["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap().iter().filter(|(method, _)| *method != "get") {
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let takes_one = parameters.into_iter().any(|parameter| parameter["name"] == "If-Match");

            let named = path.split('/').map(|part| if part.starts_with('{') { "x" } else { part });
            let target = named.collect::<Vec<_>>().join("/");
            let headers = format!("{GOOD}If-Match: \"00000000000000ff\"\r\n");
            let answer = connection.put(&method.to_uppercase(), &target, &headers, "");
            assert!(answer.status() >= 400, "{method} {path}: {answer:?}");
            assert_eq!(answer.problem_code() == "bad_precondition", !takes_one, "{method} {path}: {answer:?}");

            refused += usize::from(!takes_one);
        }
    }
    assert!(refused >= 10, "only {refused}");
}

#[test]
fn block_rules_apply_to_management_and_callers_cannot_block_themselves() {
    let (running, mut connection) = running_as(Role::Admin);
    for rule in [r#"{"kind":"address","include":"127.0.0.0/8"}"#, r#"{"kind":"username","include":"user?"}"#] {
        let answer = connection.put("PUT", "/api/v1/block-rules/b", GOOD, rule);
        assert_eq!((answer.status(), answer.problem_code().as_str()), (409, "blocks_its_maker"), "{rule}");
    }

    let spared = r#"{"kind":"username","include":"user?","excludes":["user0"]}"#;
    assert_eq!(connection.put("PUT", "/api/v1/block-rules/b", GOOD, spared).status(), 201);

    *running.world.blocked.lock().unwrap() = true;
    let answer = connection.ask("GET", "/api/v1/nodes", GOOD);
    assert_eq!((answer.status(), answer.problem_code().as_str()), (403, "blocked"));
}
