//! `rollcall limits` changes the limits of a running cluster.

use super::devices::{WITHIN, arrive, assert_gets, persistent, publish, resume, subscribed};
use crate::common::{ALL, cli, json_of, outcome, total};
use crate::rules::api;
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::mqtt::{Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};

/// Runs `rollcall limits`, checks its exit code, and returns its output.
#[track_caller]
fn limits(cluster: &Cluster, node: usize, line: &str, exit_code: i32) -> String {
    let arguments: Vec<&str> = ["limits"].into_iter().chain(line.split(' ')).collect();
    let (code, output) = outcome(cli(cluster, (node, ADMIN), &arguments).output());
    assert_eq!(code, Some(exit_code), "{line}: {output}");
    output
}

fn get(cluster: &Cluster, node: usize, path: &str) -> Value {
    json_of(&api(cluster, node, "GET", path, &Value::Null))
}

fn wait_for(cluster: &Cluster, node: usize, path: &str, is_expected: impl Fn(&Value) -> bool) {
    deadline::until(path, WITHIN, || {
        let body = get(cluster, node, path);
        if is_expected(&body) { Ok(()) } else { Err(body.to_string()) }
    });
}

/// Publishes to the offline session until it queues one more message. The group's leader applies a change shortly
/// after the command has returned.
fn publish_until_queued(cluster: &Cluster, number: u16) {
    deadline::until("the queue takes a message", WITHIN, || {
        publish(cluster, 1, "t", 1, number..number + 1);
        let session = get(cluster, 1, "sessions/sleepy");
        if session["queued_messages"] == number + 1 { Ok(()) } else { Err(session.to_string()) }
    });
}

#[test]
fn a_raised_limit_stops_the_drops_on_all_nodes_and_survives_a_restart() {
    let mut cluster = Cluster::start(Options {
        limits: &[("client_queue_messages", 10)],
        variables: &[("ROLLCALL_LIMITS__QUEUE_FULL", "drop_newest")],
        ..Options::beside_others()
    });
    let device = persistent(Version::V5, "sleepy");
    subscribed(&cluster, 0, &device, "t", 1).disconnect().unwrap();
    let mut slow = subscribed(&cluster, 2, &user_connect(Version::V311, "slow"), "u", 1);

    publish(&cluster, 1, "t", 1, 0..13);
    assert_eq!(get(&cluster, 2, "sessions/sleepy")["dropped_messages"], 3);

    limits(&cluster, 0, "set client_queue_messages=200", 0);
    limits(&cluster, 1, "set inbox_bytes=1GiB", 0);
    assert!(get(&cluster, 1, "audit").to_string().contains("\"set inbox_bytes=1073741824\""));
    publish_until_queued(&cluster, 10);
    publish(&cluster, 2, "t", 1, 11..40);

    // The queue in memory of a client that was already connected, on a third node.
    wait_for(&cluster, 2, "limits/default", |body| body["inbox_bytes"] == 1 << 30);
    publish(&cluster, 1, "u", 1, 0..90);
    assert_gets(&mut slow, 0..90);

    for node in ALL {
        cluster.nodes[node].kill();
    }
    cluster.start_all();

    publish(&cluster, 0, "t", 1, 40..70);
    assert_gets(&mut resume(&cluster, 2, &device), 0..70);

    let listed = limits(&cluster, 1, "list", 0);
    let is_shown = |line: &str| line.split_whitespace().eq(["client_queue_messages", "200", "cluster"]);
    assert!(listed.lines().any(is_shown), "{listed}");

    let output = limits(&cluster, 2, "remove client_queue_messages", 0);
    assert!(output.contains("the configured 10 applies again") && output.contains("falls from 200 to 10"), "{output}");
    assert_eq!(get(&cluster, 2, "limits/default"), json!({"name": "default", "revision": 3, "inbox_bytes": 1 << 30}));
}

#[test]
fn a_raised_expiry_extends_the_sessions_of_offline_and_connected_clients() {
    let cluster = Cluster::start(Options { limits: &[("session_expiry_max_s", 600)], ..Options::beside_others() });
    let expires_after =
        |body: &Value, seconds: u64| body["expires_in_ms"].as_u64().is_some_and(|ms| ms > seconds * 1000);

    subscribed(&cluster, 0, &persistent(Version::V311, "offline"), "t", 1).disconnect().unwrap();
    let connected = subscribed(&cluster, 1, &persistent(Version::V5, "connected"), "t", 1);
    wait_for(&cluster, 2, "sessions/offline", |body| expires_after(body, 0) && !expires_after(body, 600));

    limits(&cluster, 1, "set session_expiry_max_s=30m", 0);
    wait_for(&cluster, 2, "sessions/offline", |body| expires_after(body, 600));

    connected.disconnect().unwrap();
    arrive(&cluster, 1, &persistent(Version::V5, "new")).0.disconnect().unwrap();
    for path in ["sessions/connected", "sessions/new"] {
        wait_for(&cluster, 2, path, |body| expires_after(body, 600) && !expires_after(body, 1800));
    }
}

#[test]
fn the_quota_follows_its_overrides_and_no_node_reports_a_violation() {
    let cluster = Cluster::start(Options::beside_others());
    let granted = |body: &Value, name: &str| {
        let limit = body["limits"].as_array().unwrap().iter().find(|limit| limit["name"] == name).unwrap();
        (limit["limit"].as_u64().unwrap(), limit["granted"].as_u64().unwrap())
    };

    assert!(limits(&cluster, 0, "set connections=2", 1).contains("too low to divide among 3 nodes"));
    assert!(limits(&cluster, 0, "set connections=3 --dry-run", 0).contains("nothing was changed"));
    assert_eq!(get(&cluster, 0, "limits")["items"], json!([]));

    limits(&cluster, 0, "set messages_per_second=900 connects_per_second=300 connections=3", 0);
    for node in ALL {
        wait_for(&cluster, node, "quota", |body| {
            let expected = [("messages_per_second", 900), ("connects_per_second", 300), ("connections", 3)];
            expected.iter().all(|(name, limit)| granted(body, name).0 == *limit && granted(body, name).1 <= *limit)
        });
    }

    let _three = ALL.map(|node| arrive(&cluster, node, &user_connect(Version::V5, &format!("device{node}"))));
    assert!(cluster.try_connect(1, "fourth").is_err());

    limits(&cluster, 2, "remove connections", 0);
    arrive(&cluster, 1, &user_connect(Version::V5, "fourth"));

    for node in ALL {
        assert_eq!(total(&cluster, node, "rollcall_invariant_violations_total", "quota_is_never_exceeded"), 0.0);
    }
}
