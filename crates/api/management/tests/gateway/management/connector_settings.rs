//! The warnings and the secrets of rules, sinks and sources.

use super::resources::with_format;
use crate::{
    fakes::{GOOD, Running},
    raw_http::{Connection, parsed},
};
use rollcall_cluster::ResourceKey;
use rollcall_contracts::Role;
use serde_json::{Value, json};

const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

fn put(connection: &mut Connection, path: &str, body: &Value) -> Value {
    parsed(&connection.put("PUT", &format!("/api/v1/{path}"), GOOD, &body.to_string()).body)
}

fn first(connection: &mut Connection, kind: &str) -> Value {
    parsed(&connection.ask("GET", &format!("/api/v1/{kind}"), GOOD).body)["items"][0].clone()
}

fn stored(running: &Running, kind: &str) -> Value {
    let state = running.world.cluster.lock().unwrap();
    parsed(&state.resources().get(&ResourceKey::new(kind, "a")).unwrap().content.body.0)
}

fn merged(mut base: Value, more: &Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

#[track_caller]
fn codes(resource: &Value) -> String {
    assert!(resource["revision"].is_u64(), "{resource}");
    resource["warnings"].as_array().into_iter().flatten().map(|warning| warning["code"].as_str().unwrap()).collect()
}

#[test]
fn a_template_that_does_not_fit_its_rule_is_reported_on_both_when_saved_and_listed() {
    let (_running, mut connection) = with_format(8);
    let http = |path: &str| json!({"type": "http", "url": format!("http://h/{path}")});
    let kafka = json!({"type": "kafka", "bootstrap_servers": ["h:1"], "topic": "${topic}"});
    for (sink, sql, code) in [
        (http("${payload.temp}"), "SELECT payload.temp AS t FROM 'a'", "empty_variable"),
        (http("${payload.t}"), "SELECT payload.temp AS t FROM 'a'", ""),
        (http("${payload.reason}"), "SELECT * FROM '$events/client_connected'", "empty_variable"),
        (http("${id}"), "SELECT payload.id AS id FROM 'a'", "ambiguous_name"),
        (kafka.clone(), "SELECT * FROM 'a/+'", "invalid_topic"),
        (kafka, "SELECT * FROM 'a'", ""),
    ] {
        put(&mut connection, "sinks/a", &sink);
        let saved = put(&mut connection, "rules/a", &json!({"sql": sql, "dialect": "rollcall", "sinks": ["a"]}));
        assert_eq!([codes(&saved), codes(&first(&mut connection, "sinks"))], [code, code], "{sql}");
        assert_eq!(first(&mut connection, "rules"), saved);
        assert_eq!(put(&mut connection, "rules/a", &saved), saved);
    }
}

#[test]
fn a_shared_client_id_or_consumer_group_is_reported_on_both() {
    let (_running, mut connection) = with_format(9);
    let mqtt = json!({"type": "mqtt", "url": "mqtt://h", "filters": ["a"], "client_id": "c-0"});
    let kafka = json!({"type": "kafka", "bootstrap_servers": ["h:1", "i:1"], "topics": ["t"], "group_id": "g"});
    let rocketmq = json!({"type": "rocketmq", "endpoint": "h:1", "topics": ["t"], "consumer_group": "g"});
    for (body, edit, code) in [
        (&kafka, json!({"bootstrap_servers": ["i:1"]}), "shared_group"),
        (&kafka, json!({"group_id": "other"}), ""),
        (&rocketmq, json!({}), "shared_group"),
        (&rocketmq, json!({"namespace": "other"}), ""),
        (&mqtt, json!({"url": "mqtt://H:1883"}), "shared_client_id"),
        (&mqtt, json!({"url": "mqtt://other"}), ""),
        (&mqtt, json!({"enabled": false}), ""),
    ] {
        put(&mut connection, "sources/a", body);
        let saved = put(&mut connection, "sources/b", &merged(body.clone(), &edit));
        assert_eq!([codes(&saved), codes(&first(&mut connection, "sources"))], [code, code], "{edit}");
    }

    // A sink appends a number to its client id.
    for (id, is_shared) in [("c", true), ("c-0", false)] {
        let saved = put(&mut connection, "sinks/a", &json!({"type": "mqtt", "url": "mqtt://h", "client_id": id}));
        assert_eq!(codes(&saved).contains("shared_client_id"), is_shared, "{saved}");
    }
}

#[test]
fn separate_sinks_for_connects_and_disconnects_get_a_warning() {
    let (_running, mut connection) = with_format(8);
    for (event, sink, code) in
        [("connected", "a", ""), ("disconnected", "b", "split_status"), ("disconnected", "a", "")]
    {
        put(&mut connection, &format!("sinks/{sink}"), &json!({"type": "http", "url": "http://h/"}));
        let sql = format!("SELECT * FROM '$events/client_{event}'");
        let rule = json!({"sql": sql, "dialect": "rollcall", "sinks": [sink]});
        let saved = put(&mut connection, &format!("rules/{event}"), &rule);
        assert_eq!([codes(&saved), codes(&first(&mut connection, "sinks"))], [code, code], "{rule}");
    }
}

#[test]
fn a_misleading_sink_is_stored_with_a_warning_that_quotes_no_secret() {
    let (_running, mut connection) = with_format(9);
    for (more, code) in [
        (json!({"value": r#"{"a": "${clientid}", "b": ${payload.b}}"#}), ""),
        (json!({"value": "[${clientid}] alarm"}), "invalid_json"),
        (json!({"headers": {"A": "${hunter2}"}}), "literal_placeholder"),
        (json!({"token": "${hunter2}"}), "literal_placeholder"),
        (json!({"url": "http://h/${clientid}", "mode": "batch"}), "small_batches"),
    ] {
        let sink = merged(json!({"type": "http", "url": "http://h/", "headers": null, "token": null}), &more);
        let saved = put(&mut connection, "sinks/a", &sink);
        assert!(codes(&saved) == code && !saved.to_string().contains("hunter2"), "{saved}");
    }
}

#[test]
fn a_viewer_reads_no_private_key_and_no_url_path_and_the_response_can_be_put_back() {
    let (running, mut connection) = with_format(9);
    let both = CERTIFICATE.replace("CERTIFICATE", "EC PRIVATE KEY").replace("AAAA", "hunter2") + CERTIFICATE;
    let tls = json!({"ca": both, "certificate": both, "key": both});
    for (kind, body) in [
        ("sinks", json!({"type": "http", "url": "https://h/hunter2?code=hunter2", "tls": tls})),
        ("sources", json!({"type": "mqtt", "url": "mqtts://h", "filters": ["a"], "tls": tls})),
    ] {
        let path = format!("{kind}/a");
        let edit = json!({"remark": "edited"});
        let saved = put(&mut connection, &path, &body);
        assert_eq!(saved["tls"], json!({"ca": CERTIFICATE, "certificate": CERTIFICATE}));
        assert_eq!(saved["url"], body["url"]);

        *running.world.role.lock().unwrap() = Role::Viewer;
        let shown = first(&mut connection, kind);
        let before = stored(&running, kind);
        assert!(!shown.to_string().contains("hunter2"), "{shown}");

        *running.world.role.lock().unwrap() = Role::Admin;
        put(&mut connection, &path, &merged(shown, &edit));
        assert_eq!(stored(&running, kind), merged(before, &edit));
    }

    let moved = put(&mut connection, "sinks/a", &json!({"type": "http", "url": "https://other/…"}));
    assert!(moved["detail"].as_str().unwrap().contains("give the whole URL"));
}

#[test]
fn a_stored_secret_is_kept_only_for_its_destination() {
    let (running, mut connection) = with_format(9);
    let http = json!({"type": "http", "url": "https://h/a", "token": "hunter2", "headers": {"A": "hunter2"}});
    let login = |body: Value| merged(body, &json!({"username": "u", "password": "hunter2"}));
    let mqtt = login(json!({"type": "mqtt", "url": "mqtt://h", "filters": ["a"]}));
    let kafka = login(json!({"type": "kafka", "bootstrap_servers": ["h:1", "i:1"], "topic": "t", "tls": {}}));

    let rocketmq =
        json!({"type": "rocketmq", "endpoint": "h:1", "topic": "t", "access_key": "u", "secret_key": "hunter2"});
    for (kind, body, edit, is_kept) in [
        ("sinks", &http, json!({"url": "https://H:443/b?c"}), true),
        ("sinks", &http, json!({"url": "https://other/a"}), false),
        ("sinks", &http, json!({"url": "https://h:8443/a"}), false),
        ("sinks", &http, json!({"url": "http://h:443/a"}), false),
        ("sources", &mqtt, json!({"url": "mqtt://h:1883"}), true),
        ("sources", &mqtt, json!({"url": "mqtts://h"}), true),
        ("sources", &mqtt, json!({"url": "mqtt://other"}), false),
        ("sinks", &kafka, json!({"bootstrap_servers": ["i:1"]}), true),
        ("sinks", &kafka, json!({"bootstrap_servers": ["h:1", "other:1"]}), false),
        ("sinks", &kafka, json!({"bootstrap_servers": ["i:1", "h:1"]}), true),
        ("sinks", &kafka, json!({"tls": null}), false),
        ("sinks", &rocketmq, json!({"endpoint": "other:1"}), false),
    ] {
        let path = format!("{kind}/a");
        let shown = put(&mut connection, &path, body);
        let before = stored(&running, kind);
        let response = put(&mut connection, &path, &merged(shown, &edit)).to_string();
        let after = stored(&running, kind);
        assert!(after.to_string().contains("hunter2") && (after != before) == is_kept, "{edit}: {response}");
        assert_eq!(response.contains("secrets are not kept"), !is_kept, "{edit}: {response}");

        assert_eq!(connection.ask("DELETE", &format!("/api/v1/{path}?confirm=records_discarded"), GOOD).status(), 204);
    }
}

#[test]
fn a_change_behind_an_unfinished_one_names_it_and_is_not_applied() {
    let (_running, mut connection) = with_format(9);
    let refusal = put(&mut connection, "sinks/moving", &json!({"type": "mqtt", "url": "mqtt://h"})).to_string();
    assert!(refusal.contains("change_pending") && refusal.contains("not applied"), "{refusal}");
    assert_eq!(first(&mut connection, "sinks"), Value::Null);
}
