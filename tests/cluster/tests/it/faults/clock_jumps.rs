//! A jump of the wall clock neither shortens nor extends a duration.

use super::downtime::FAKETIME;
use crate::common::{call, call_as, json_of, looked_up, next_publish, total};
use crate::inboxes::devices::{WITHIN, next_packet};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::mqtt::properties::{self, MESSAGE_EXPIRY, interval};
use rollcall_test_cluster::mqtt::{Publish, Version};
use rollcall_test_cluster::{Cluster, Options, deadline, tools};
use serde_json::{Value, json};
use std::path::Path;

const JUMP_S: i64 = 5 * 86_400;

fn write(cluster: &Cluster, method: &str, path: &str, body: Value) -> Value {
    let response = call(cluster, (0, ADMIN), method, path, &body);
    assert!(response.status < 300, "{path}: {}", response.text());
    json_of(&response)
}

fn status_of(cluster: &Cluster, path: &str) -> u16 {
    call(cluster, (0, ADMIN), "GET", path, &Value::Null).status
}

/// Returns once the cluster's timestamps show the jump.
fn jump(cluster: &Cluster, file: &Path, offset_s: i64) {
    let wall_ms =
        || write(cluster, "POST", "tokens", json!({"role": "viewer", "expires_in_s": 2}))["created_at"].as_i64();
    let before = wall_ms().unwrap();

    std::fs::write(file.with_extension("new"), format!("{offset_s:+}")).unwrap();
    std::fs::rename(file.with_extension("new"), file).unwrap();
    deadline::until("the cluster notices the jump", WITHIN, || {
        ((wall_ms().unwrap() - before).abs() > JUMP_S * 500).then_some(()).ok_or_else(String::new)
    });
}

fn await_alert(cluster: &Cluster, client_id: &str, muted: bool) {
    deadline::until(&format!("the alert of {client_id} has muted = {muted}"), WITHIN, || {
        let alerts = looked_up(cluster, 0, &format!("/alerts?client_id={client_id}"));
        (alerts["alerts"][0]["muted"] == muted).then_some(()).ok_or(alerts.to_string())
    });
}

#[test]
fn mutes_blocks_tokens_spooled_messages_and_the_history_ignore_jumps() {
    if !tools::available("jumps of the wall clock", "libfaketime", Path::new(FAKETIME).exists()) {
        return;
    }
    let mut cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("offset");
    std::fs::write(&file, "+0").unwrap();
    let node = &mut cluster.nodes[0];
    node.kill();
    node.set_variable("LD_PRELOAD", FAKETIME);
    node.set_variable("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    node.set_variable("FAKETIME_CACHE_DURATION", "1");
    node.set_variable("FAKETIME_TIMESTAMP_FILE", file.to_str().unwrap());
    cluster.start_all();

    let put = |path: &str, body| write(&cluster, "PUT", path, body);
    let mute_and_block = |expires_in_s: u32| {
        put("alert-mutes/m", json!({"fleet": "cars", "expires_in_s": expires_in_s}));
        put("block-rules/b", json!({"kind": "client_id", "include": "bad", "expires_in_s": expires_in_s}));
    };

    put("fleets/cars", json!({"client_ids": ["car"]}));
    put("alert-rules/down", json!({"fleet": "cars", "kind": "offline", "for_s": 1}));
    put("history/default", json!({"filters": ["in"]}));
    put("sinks/again", json!({"type": "republish", "topic": "out", "enabled": false}));
    put("rules/again", json!({"sql": "SELECT * FROM 'in'", "dialect": "rollcall", "sinks": ["again"]}));
    mute_and_block(600);

    let token = write(&cluster, "POST", "tokens", json!({"role": "viewer", "expires_in_s": 600}));
    let mut car = cluster.connect(0, "car");
    car.send(&Publish::new("in", "reading").at(1, 1).with(&interval(MESSAGE_EXPIRY, 600)).bytes(Version::V5)).unwrap();
    assert!(next_packet(&mut car).acknowledgement().is_some());

    jump(&cluster, &file, JUMP_S);
    car.subscribe("out").unwrap();
    put("sinks/again", json!({"type": "republish", "topic": "out"}));

    let remaining_s = properties::number(properties::of(&next_publish(&mut car, WITHIN)), MESSAGE_EXPIRY);
    assert!(remaining_s > Some(500), "{remaining_s:?}");

    car.disconnect().unwrap();
    await_alert(&cluster, "car", true);

    for path in ["block-rules/b", "alert-mutes/m"] {
        put(path, write(&cluster, "GET", path, Value::Null));
    }

    let bearer = format!("Bearer {}", token["token"].as_str().unwrap());
    let history = call_as(&cluster, (0, &bearer), "GET", "messages", &[], &Value::Null).text();
    assert!(history.contains("reading"), "{history}");

    let history_bytes = || total(&cluster, 0, "rollcall_history_bytes", "messages");
    assert!(history_bytes() > 0.0);

    mute_and_block(5);
    jump(&cluster, &file, -JUMP_S);
    put("history/default", json!({"filters": ["in"], "age_s": 1}));
    await_alert(&cluster, "car", false);
    deadline::until("the block ends and the history is deleted", WITHIN, || {
        let found = (status_of(&cluster, "block-rules/b"), history_bytes());
        (found == (404, 0.0)).then_some(()).ok_or(format!("{found:?}"))
    });
}
