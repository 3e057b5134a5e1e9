//! Showing and removing devices on three nodes, under a rule that alerts after one second.

use super::{TIMEOUT, await_count, get, put, recorder::Recorder, three_nodes};
use crate::common::{account_connect, cli, outcome};
use rollcall_test_cluster::{
    Cluster,
    config::ADMIN,
    mqtt::{Connection, Version},
};
use serde_json::{Value, json};

const PASSWORD: &str = "a long device password";

fn run(cluster: &Cluster, command: &str, expected_code: i32) -> String {
    let arguments: Vec<&str> = command.split(' ').collect();
    let (code, text) = outcome(cli(cluster, (1, ADMIN), &arguments).output());
    assert_eq!(code, Some(expected_code), "{command}: {text}");
    text
}

fn add_user(cluster: &Cluster, name: &str, role: &str) {
    put(cluster, &format!("users/{name}"), &json!({"password": PASSWORD, "role": role}));
}

fn add_identity(cluster: &Cluster, client_id: &str, username: &str) {
    let body = json!({"keyless": true, "username": username, "properties": [{"name": "site", "value": "oslo"}]});
    put(cluster, &format!("device-identities/{client_id}"), &body);
}

fn connect(cluster: &Cluster, client_id: &str, username: &str) -> Connection {
    cluster.connect_as(0, &account_connect((username, PASSWORD), Version::V5, client_id).persistent(false))
}

fn watch_devices(cluster: &Cluster) -> Recorder {
    put(cluster, "fleets/all", &json!({"client_ids": ["d-*"]}));
    put(cluster, "alert-rules/down", &json!({"fleet": "all", "kind": "offline", "for_s": 1}));
    await_count(cluster, "all", "devices", 0);
    Recorder::start(cluster, "")
}

/// Raises a later alert, by which any alert about a removed device would be open too. Returns all alerted devices.
fn alerted_devices(cluster: &Cluster, recorder: &mut Recorder) -> Vec<String> {
    cluster.connect(0, "d-witness").disconnect().unwrap();
    await_count(cluster, "all", "devices", 1);
    await_count(cluster, "all", "alerts", 1);
    recorder.await_open(1);

    let mut client_ids: Vec<_> = recorder.alerts.values().map(|alert| alert.client_id.clone()).collect();
    client_ids.sort();
    client_ids
}

#[test]
fn decommissioning_removes_only_what_a_device_owns_and_raises_no_alert() {
    let cluster = three_nodes();
    let mut recorder = watch_devices(&cluster);
    for name in ["own", "dead", "new", "shared", "planned"] {
        add_user(&cluster, name, "client");
    }
    add_user(&cluster, "boss", "operator");

    add_identity(&cluster, "d-online", "own");
    add_identity(&cluster, "d-new", "new");
    add_identity(&cluster, "spare", "planned");
    let _other = connect(&cluster, "other", "shared");
    let connections = [("d-online", "own"), ("d-shared", "shared"), ("d-planned", "planned"), ("d-boss", "boss")]
        .map(|(client_id, username)| connect(&cluster, client_id, username));
    connect(&cluster, "d-dead", "dead").disconnect().unwrap();
    recorder.await_open(1);

    let shown: Value = serde_json::from_str(&run(&cluster, "devices show d-new --json", 0)).unwrap();
    assert_eq!((&shown["enabled"], &shown["device"]["state"]), (&json!(true), &json!("never_connected")));
    assert_eq!(shown["device"]["credential"]["role"], "client");

    let shown = run(&cluster, "devices show d-dead", 0);
    for part in ["offline since", "user dead (role client)", "Open alerts"] {
        assert!(shown.contains(part), "{shown}");
    }
    assert!(run(&cluster, "devices show d-unknown", 1).contains("404: there is no device with the client id"));

    assert!(run(&cluster, "devices decommission d-online", 1).contains("add --yes"));
    assert!(run(&cluster, "devices decommission d-online --dry-run", 0).contains("its user \"own\" is removed"));
    assert_eq!(get(&cluster, 2, "devices/d-online")["fleets"], json!(["all"]));

    for (client_id, about_user) in [
        ("d-online", "\"own\" is removed"),
        ("d-dead", "\"dead\" is removed"),
        ("d-new", "\"new\" is removed"),
        ("d-shared", "other devices use it (\"other\")"),
        ("d-planned", "other devices use it (\"spare\")"),
        ("d-boss", "its role is operator"),
    ] {
        let command = format!("devices decommission {client_id} --yes");
        let text = run(&cluster, &command, 0);
        let conclusion = if about_user.ends_with("is removed") { "is decommissioned" } else { "can still log in" };
        assert!(text.contains(about_user) && text.contains(conclusion), "{text}");
        assert!(run(&cluster, &command, 0).contains("nothing was removed"));

        let device = get(&cluster, 2, &format!("devices/{client_id}"));
        assert!(device["state"] == "no_record" && device["details"]["session"].is_null(), "{device}");
    }

    for mut connection in connections {
        connection.to_the_end(TIMEOUT).unwrap();
    }

    for (name, code) in [("own", 1), ("dead", 1), ("new", 1), ("shared", 0), ("planned", 0), ("boss", 0)] {
        run(&cluster, &format!("users show {name}"), code);
    }

    assert_eq!(get(&cluster, 1, "audit").to_string().matches("decommission_device").count(), 6);
    assert_eq!(alerted_devices(&cluster, &mut recorder), ["d-dead", "d-witness"]);
}

#[test]
fn a_user_named_like_its_device_is_protected_by_another_client_even_if_that_is_offline() {
    let cluster = three_nodes();
    let _recorder = watch_devices(&cluster);
    add_user(&cluster, "d-1", "client");
    add_identity(&cluster, "d-1", "d-1");

    let connection = connect(&cluster, "d-wrong", "d-1");
    let shown = run(&cluster, "devices show d-1", 0);
    assert!(shown.contains("is connected as \"d-wrong\""), "{shown}");

    let preview = run(&cluster, "devices decommission d-1 --dry-run", 0);
    assert!(preview.contains("`rollcall users remove d-1`"), "{preview}");

    connection.disconnect().unwrap();
    await_count(&cluster, "all", "offline", 1);

    let text = run(&cluster, "devices decommission d-1 --yes", 0);
    assert!(text.contains("other devices use it (\"d-wrong\")") && text.contains("only partly"), "{text}");
    run(&cluster, "users show d-1", 0);
}

#[test]
fn removing_the_identity_after_the_user_retires_a_device_but_removing_a_user_never_does() {
    let cluster = three_nodes();
    let mut recorder = watch_devices(&cluster);
    let _connections = ["d-1", "d-2"].map(|name| {
        add_user(&cluster, name, "client");
        add_identity(&cluster, name, name);
        connect(&cluster, name, name)
    });

    // With only its user or its identity removed, each device is one that should be online.
    run(&cluster, "users remove d-1", 0);
    run(&cluster, "devices remove d-2", 0);
    recorder.await_open(2);
    assert_eq!(get(&cluster, 1, "devices/d-1")["details"]["findings"][0]["cause"], "user_removed");

    run(&cluster, "devices remove d-1", 0);
    run(&cluster, "users remove d-2", 0);
    await_count(&cluster, "all", "devices", 1);

    let device = get(&cluster, 1, "devices/d-2");
    assert_eq!(device["fleets"], json!(["all"]));
    assert!(device["details"]["findings"].to_string().contains("rollcall devices decommission"), "{device}");

    run(&cluster, "devices decommission d-2 --yes", 0);
    assert_eq!(alerted_devices(&cluster, &mut recorder), ["d-1", "d-2", "d-witness"]);
}
