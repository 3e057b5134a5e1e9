//! A viewer affects no other client, and reads only the payloads that a policy gives it.

use super::{VIEWER, add_token, change, cluster_with_default_policy};
use crate::common::{account_connect, assert_hears, call, call_as, json_of, parsed};
use rollcall_test_cluster::{
    Cluster, Options,
    config::{ADMIN, OPERATOR},
    deadline,
    http::{self, basic},
    http_target::HttpTarget,
    mqtt::{Connection, Refused, Version, user_connect},
};
use serde_json::{Value, json};
use std::{net::Ipv4Addr, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(20);
const PAYLOAD: &str = "pin-4711";

fn allow_reading(cluster: &Cluster, username: &str, filter: &str) {
    let policy = json!({"effect": "allow", "actions": ["sub"], "username": username, "resources": [filter]});
    change(cluster, "PUT", &format!("policies/{}", username.replace(':', "-")), &policy);
}

/// Stores one message on `locks/1` in every place that keeps messages, and returns the paths that show it.
fn store_everywhere(cluster: &Cluster, targets: &[HttpTarget; 2]) -> Vec<String> {
    change(cluster, "PUT", "history/default", &json!({"filters": ["locks/#"]}));
    for (target, (name, status)) in targets.iter().zip([("rejecting", 400), ("failing", 500)]) {
        target.respond_with(move |_| Some(status));
        target.set_json_body(json!({"error": PAYLOAD}).to_string());
        change(cluster, "PUT", &format!("sinks/{name}"), &json!({"type": "http", "url": target.url()}));
    }
    change(cluster, "PUT", "rules/all", &json!({"sql": "SELECT * FROM 'locks/#'", "sinks": ["rejecting", "failing"]}));

    let mut sleeper = cluster.connect_as(0, &user_connect(Version::V311, "sleeper").persistent(false));
    sleeper.subscribe_at("locks/#", 1).unwrap();
    sleeper.disconnect().unwrap();

    let properties = json!({"user_properties": [{"name": "pin", "value": PAYLOAD}]});
    let message = json!({"topic": "locks/1", "payload": PAYLOAD, "qos": 1, "retain": true, "properties": properties});
    change(cluster, "POST", "messages", &message);

    let id = deadline::until("the message is in the history", TIMEOUT, || {
        let page = parsed(&call(cluster, (0, ADMIN), "GET", "messages", &Value::Null));
        page["messages"][0]["id"].as_str().map(str::to_owned).ok_or(page.to_string())
    });

    let paths = format!(
        "retained retained/locks%2F1 messages messages/{id} messages/{id}/trace sessions/sleeper/messages \
         clients/sleeper/details devices/sleeper clients/lock/will clients/lock/details \
         sinks/rejecting/dead-letters sinks/failing/blocking-records"
    );
    paths.split(' ').map(str::to_owned).collect()
}

#[test]
fn a_viewer_reads_a_stored_payload_only_where_a_policy_allows_it() {
    let cluster = cluster_with_default_policy();
    let targets = [(); 2].map(|()| HttpTarget::start(Ipv4Addr::LOCALHOST.into()));
    let _lock = cluster.connect_as(0, &user_connect(Version::V5, "lock").will("locks/1", PAYLOAD, 1, false));
    let paths = store_everywhere(&cluster, &targets);

    let get = |authorization: &str, path: &str| call_as(&cluster, (0, authorization), "GET", path, &[], &Value::Null);
    let operator = basic(OPERATOR.0, OPERATOR.1);
    for path in &paths {
        deadline::until(path, TIMEOUT, || {
            let text = get(&operator, path).text();
            if text.contains(&format!(r#""payload":"{PAYLOAD}""#)) { Ok(()) } else { Err(text) }
        });
    }

    let search = "messages?topic=locks/1&where=qos%3D1";
    let assert_hidden = |viewer: &str| {
        for path in &paths {
            let text = parsed(&get(viewer, path)).to_string();
            assert!(text.contains("locks/1") && text.contains(r#""payload_hidden":true"#), "{path}: {text}");
            assert!(!text.contains(PAYLOAD), "{path}: {text}");
        }
        assert!(!parsed(&get(viewer, "sinks/failing/status")).to_string().contains(PAYLOAD));
        assert_eq!(get(viewer, search).status, 403);
    };

    let token = add_token(&cluster, &json!({"role": "viewer"}));
    for viewer in [basic(VIEWER.0, VIEWER.1), token] {
        assert_hidden(&viewer);

        let name = json_of(&get(&viewer, "whoami"))["name"].as_str().unwrap().to_owned();
        allow_reading(&cluster, &name, "meters/#");
        assert_hidden(&viewer);

        allow_reading(&cluster, &name, "locks/#");
        for path in paths.iter().map(String::as_str).chain([search]) {
            let text = get(&viewer, path).text();
            assert!(text.contains(PAYLOAD) && !text.contains("payload_hidden"), "{path}: {text}");
        }
    }
}

#[test]
fn a_viewer_affects_no_other_client_although_a_policy_allows_everything() {
    let more = "[auth]\nbind_account = false\n".to_owned();
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, more, ..Options::beside_others() });
    let authorization = super::add_user(&cluster, VIEWER.0, "viewer");
    let addresses = cluster.nodes[0].addresses;
    let connect = |id| Connection::connect(addresses.mqtt, &account_connect(VIEWER, Version::V5, id));

    let mut lock = cluster.connect(0, "lock");
    lock.subscribe("locks/#").unwrap();
    cluster.connect(0, "offline").disconnect().unwrap();
    change(&cluster, "PUT", "device-identities/never-connected", &json!({"keyless": true}));
    super::add_user(&cluster, "meter-8", "client");
    for id in ["lock", "offline", "never-connected", "meter-8"] {
        assert_eq!(connect(id).err(), Some(Refused::Code(0x87)), "{id}");
    }

    let (mut viewer, _) = connect("carol-1").unwrap();
    assert_eq!(viewer.publish_acknowledged("locks/1", b"open", false), Ok(0x87));
    assert!(viewer.subscribe("$share/backend/locks/#").is_err());
    for target in ["/topics/locks%2F1", "/clients/lock/call?topic=locks/1", "/keep-alive?client-id=lock&interval=30"] {
        let response = http::post(addresses.http, target, &[("Authorization", &authorization)], b"open").unwrap();
        assert_eq!(response.status, 403, "{target}: {}", response.text());
    }

    change(&cluster, "POST", "messages", &json!({"topic": "locks/1", "payload": "close"}));
    assert_hears(&mut lock, "locks/1", b"close", TIMEOUT);
}

#[test]
fn a_viewer_receives_no_point_to_point_message_that_it_may_not_subscribe_to() {
    let cluster = cluster_with_default_policy();
    allow_reading(&cluster, VIEWER.0, "meters/#");
    let mut viewer = cluster.connect_as(0, &account_connect(VIEWER, Version::V5, "unused"));

    for topic in ["locks/p2p/unused", "meters/p2p/unused"] {
        change(&cluster, "POST", "messages", &json!({"topic": topic, "payload": PAYLOAD, "qos": 1}));
    }
    assert_hears(&mut viewer, "meters/p2p/unused", PAYLOAD.as_bytes(), TIMEOUT);
}
