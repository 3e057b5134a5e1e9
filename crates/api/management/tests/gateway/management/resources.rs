//! Replicated resources on the management API. Tests that loop over all kinds cover a new kind without an edit.

use super::running_as;
use crate::{
    fakes::{GOOD, Running},
    raw_http::{Connection, parsed},
};
use rollcall_cluster::{ClusterChange, ClusterCommand};
use rollcall_contracts::Role;
use rollcall_resources::RESOURCE_KINDS;
use rollcall_types::{LogIndex, NodeId};
use serde_json::{Value, json};

const RULE: &str = "/api/v1/enhancement-rules/a";
const BODY: &str = r#"{"actions":{"message_expiry_interval":60}}"#;

pub(super) fn with_format_7() -> (Running, Connection) {
    with_format(7)
}

pub(super) fn with_format(version: u8) -> (Running, Connection) {
    let (running, connection) = running_as(Role::Admin);
    let asked = || [NodeId(1)].into();
    for change in
        [ClusterChange::FoundInboxes { asked: asked() }, ClusterChange::AdoptFormat { version, asked: asked() }]
    {
        let mut state = running.world.cluster.lock().unwrap();
        let index = LogIndex(state.applied().0 + 1);
        let at = state.time();
        state.apply(index, ClusterCommand { at, change });
    }

    (running, connection)
}

/// Asserts that the schema has every field of the value, with a matching type.
fn assert_described(value: &Value, schema: &Value, path: &str) {
    let name = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };

    let mut variants = schema["oneOf"].as_array().into_iter().flatten();
    if let Some(variant) = variants.find(|one| one["title"].is_string() && one["title"] == value["type"]) {
        return assert_described(value, variant, path);
    }

    assert!(schema["type"].to_string().contains(name) || schema["oneOf"].is_array(), "{path}: {name} in {schema}");

    for (field, value) in value.as_object().into_iter().flatten().filter(|_| schema["properties"].is_object()) {
        assert_described(value, &schema["properties"][field], &format!("{path}.{field}"));
    }

    value.as_array().into_iter().flatten().for_each(|item| assert_described(item, &schema["items"], path));
}

#[test]
fn the_example_of_every_kind_is_valid_and_matches_its_schema() {
    for kind in RESOURCE_KINDS {
        let content = kind.validate(&(kind.example)()).unwrap();
        let stored = parsed(&content.body.0);
        assert_described(&stored, &(kind.schema)(), kind.path);
        assert!(stored.get("name").is_none() && stored.get("revision").is_none(), "{}: reserved field", kind.path);
        assert_eq!(kind.validate(&stored), Ok(content), "{}: a stored body must be valid as it is", kind.path);
    }
}

#[test]
fn every_kind_is_listed_and_reads_as_empty() {
    let (_running, mut connection) = running_as(Role::Admin);
    let listed = parsed(&connection.ask("GET", "/api/v1/resource-kinds", GOOD).body);
    for (at, kind) in RESOURCE_KINDS.iter().enumerate() {
        assert_eq!((&listed["kinds"][at]["kind"], &listed["kinds"][at]["count"]), (&json!(kind.path), &json!(0)));
        assert_eq!(connection.ask("GET", &format!("/api/v1/{}", kind.path), GOOD).body, r#"{"items":[]}"#);
    }
}

#[test]
fn a_resource_is_created_with_its_defaults_read_put_back_unchanged_and_deleted() {
    let (_running, mut connection) = with_format_7();
    let path = "/api/v1/enhancement-rules/%E8%A7%84%E5%88%99.1";
    let created = connection.put("PUT", path, GOOD, &format!("\u{feff}{BODY}"));
    let rule = parsed(&created.body);
    assert_eq!((created.status(), &rule["name"], &rule["enabled"]), (201, &json!("规则.1"), &json!(true)));

    let read = connection.ask("GET", path, GOOD);
    let again = connection.put("PUT", path, GOOD, &read.body);
    assert_eq!((again.status(), again.header("etag"), &again.body), (200, created.header("etag"), &created.body));
    assert_eq!(parsed(&connection.ask("GET", "/api/v1/enhancement-rules", GOOD).body), json!({"items": [rule]}));
    assert_eq!(connection.ask("DELETE", path, GOOD).status(), 204);

    for method in ["GET", "DELETE"] {
        let gone = connection.ask(method, path, GOOD);
        assert_eq!((gone.status(), gone.problem_code().as_str()), (404, "unknown_resource"));
    }

    let audit = parsed(&connection.ask("GET", "/api/v1/audit", GOOD).body);
    let actions: Vec<_> = audit["audit"].as_array().unwrap().iter().map(|record| &record["action"]).collect();
    assert_eq!(actions, ["delete_resource", "put_resource"]);
}

#[test]
fn a_stale_etag_fails_a_write() {
    let (_running, mut connection) = with_format_7();
    let only_new = format!("{GOOD}If-None-Match: *\r\n");
    let created = connection.put("PUT", RULE, &only_new, BODY);
    assert_eq!(connection.put("PUT", RULE, &only_new, BODY).status(), 412);

    let first = format!("{GOOD}If-Match: {}\r\n", created.header("etag").unwrap());
    assert_eq!(connection.put("PUT", RULE, &first, &BODY.replace("60", "61")).status(), 200);
    assert_eq!(connection.put("PUT", RULE, &first, BODY).status(), 412);
    assert_eq!(connection.ask("DELETE", RULE, &first).status(), 412);
}

#[test]
fn a_viewer_reads_rules_and_only_an_admin_writes_them() {
    let (running, mut connection) = with_format_7();
    assert_eq!(connection.put("PUT", RULE, GOOD, BODY).status(), 201);
    *running.world.role.lock().unwrap() = Role::Viewer;
    assert_eq!(connection.ask("GET", RULE, GOOD).status(), 200);
    *running.world.role.lock().unwrap() = Role::Operator;
    assert_eq!(connection.put("PUT", RULE, GOOD, BODY).status(), 403);
    assert_eq!(connection.ask("DELETE", RULE, GOOD).status(), 403);
}

#[test]
fn an_error_names_the_field_the_problem_and_the_position() {
    let (_running, mut connection) = with_format_7();
    let long_field = format!(r#"{{"{}":1}}"#, "规".repeat(5_000));
    let nested = "[".repeat(10_000);
    let condition = r#"{"subscriptions":[{"filter":"a","where":"qos = = 1"}]}"#;
    let cases: [(&str, &str, u16, &[&str]); 13] = [
        (RULE, "{\n  \"actions\": ,\n}", 400, &["not valid JSON", "line 2 column 14"]),
        (RULE, r#"{"actions":{"a":1,"a":2}}"#, 400, &["duplicate key at line 1 column 21"]),
        (RULE, "", 400, &["not valid JSON"]),
        (RULE, &nested, 400, &["not valid JSON"]),
        (RULE, "[]", 422, &["body: expected a JSON object"]),
        (RULE, "{}", 422, &["actions: this field is required"]),
        (
            RULE,
            r#"{"actions":{"user_property":[{"key":1}]}}"#,
            422,
            &["actions.user_property[0].key: expected a string"],
        ),
        (RULE, r#"{"actions":{"response_topic":"a/${nope}"}}"#, 422, &["actions.response_topic: ", "position"]),
        (RULE, r#"{"name":"b"}"#, 422, &[r#"name: must be "a""#]),
        (RULE, &long_field, 422, &["…", "unknown field"]),
        ("/api/v1/enhancement-rules/a%20b", BODY, 422, &["name: must not contain ' '"]),
        ("/api/v1/enhancement-rules/%2E%2E", BODY, 422, &["name: must not consist only of dots"]),
        ("/api/v1/auto-subscription-rules/a", condition, 422, &["subscriptions[0].where: ", "position"]),
    ];

    for (path, body, status, parts) in cases {
        let response = connection.put("PUT", path, GOOD, body);
        let code = if status == 400 { "bad_json" } else { "invalid_resource" };
        assert_eq!((response.status(), response.problem_code().as_str()), (status, code), "{response:?}");
        let problem = parsed(&response.body);
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.len() <= 1024 && parts.iter().all(|part| detail.contains(part)), "{detail}");
    }
}

#[test]
fn the_largest_enhancement_rule_fits_and_a_larger_request_names_the_limit() {
    let (_running, mut connection) = with_format_7();
    let property = json!({"key": "k", "value": "\"".repeat(8 * 1024 - 1)});
    let actions = json!({"correlation_data": "\"".repeat(8 * 1024), "user_property": vec![property; 10]});
    assert_eq!(connection.put("PUT", RULE, GOOD, &json!({ "actions": actions }).to_string()).status(), 201);
    connection.send(format!("PUT {RULE} HTTP/1.1\r\nHost: x\r\n{GOOD}Content-Length: 1000000\r\n\r\n"));
    let refused = connection.answer();
    assert!(refused.status() == 413 && refused.body.contains("larger than 393216 bytes"), "{refused:?}");
}

#[test]
fn a_ca_bundle_fits_in_an_older_format_and_a_larger_one_names_the_limit_and_the_field() {
    let certificate = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", "A".repeat(1_000));
    for (path, mut body) in [
        ("/api/v1/sinks/a", json!({"type": "http", "url": "https://127.0.0.1:9080/"})),
        ("/api/v1/sources/a", json!({"type": "mqtt", "url": "mqtts://127.0.0.1:1884", "filters": ["plant/#"]})),
    ] {
        let (_running, mut connection) = with_format_7();
        body["tls"] = json!({"ca": certificate.repeat(300)});
        let stored = connection.put("PUT", path, GOOD, &body.to_string());
        assert_eq!(stored.status(), 201, "{:.300}", stored.body);
        assert_eq!(parsed(&stored.body)["tls"], body["tls"]);

        body["tls"] = json!({"ca": certificate.repeat(600)});
        let invalid = connection.put("PUT", path, GOOD, &body.to_string());
        connection.send(format!("PUT {path} HTTP/1.1\r\nHost: x\r\n{GOOD}Content-Length: 2000000\r\n\r\n"));
        for (response, status, limit) in [(invalid, 422, "524288"), (connection.answer(), 413, "1048576")] {
            assert_eq!(response.status(), status);
            assert!(response.body.contains(limit) && response.body.contains("tls.ca"), "{response:?}");
        }
    }
}
