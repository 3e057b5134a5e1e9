//! The cases for sinks.

use super::{KEYS, TIMEOUT, await_alarm, count_in_order, remove, with};
use crate::integration::systems::{RECORD_BYTES_MAX, Stored, Target};
use crate::integration::{await_sink, connect, get, http_target, take};
use crate::rules::client::Client;
use rollcall_test_cluster::Cluster;
use rollcall_test_cluster::mqtt::Publish;
use serde_json::json;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};

const BACKLOG_RECORDS: u64 = 300;
const RECORD_BYTES: usize = 8_000;
pub(super) const BACKLOG_BYTES: u64 = BACKLOG_RECORDS * RECORD_BYTES as u64;

/// The padding is random, so that compression does not hide the size.
fn message(key: &str, number: u64, bytes: usize) -> Publish {
    let random = RandomState::new();
    let padding = (0..bytes / 8).flat_map(|index| random.hash_one(index).to_le_bytes());
    Publish::new("out", format!("{key} {number} ").bytes().chain(padding).collect::<Vec<_>>()).at(1, 1)
}

/// Returns the records of the clients with this prefix. Each must name its own publisher.
fn read(target: &mut dyn Target, prefix: &str) -> Vec<(String, u64)> {
    let checked = |Stored { key, number, client_id, .. }| {
        assert!(Option::is_none_or(client_id, |id| id == key), "a record of {key} names another client");
        (key, number)
    };
    target.read().into_iter().filter(|record| record.key.starts_with(prefix)).map(checked).collect()
}

pub(super) fn an_undeliverable_record_becomes_a_dead_letter_and_blocks_no_other(
    cluster: &Cluster,
    target: &mut dyn Target,
) {
    connect(cluster, "out", r#"SELECT * FROM "out""#, &with(&target.sink(), &json!({})));
    let mut camera = Client::clean(cluster, 0, "camera");
    for (number, bytes) in [(0, 8), (1, RECORD_BYTES_MAX + 1_000), (2, 8)] {
        camera.publish(message("camera", number, bytes));
    }

    await_sink(cluster, "out", TIMEOUT, |status| status["delivered"] == 2 && status["dead"] == 1);
    assert_eq!(read(target, "camera"), [0, 2].map(|number| ("camera".to_owned(), number)));

    let letters = get(cluster, 0, "sinks/out/dead-letters");
    assert!(!letters["dead_letters"][0]["reason"].as_str().unwrap().is_empty());

    await_alarm(cluster, "sink_dead_letters", &["out"]);
}

pub(super) fn the_exported_status_equals_the_query(cluster: &Cluster, target: &mut dyn Target) {
    let sql = r#"SELECT CASE WHEN online THEN 1 ELSE 0 END AS bit
        FROM "$events/client_connected", "$events/client_disconnected" WHERE clientid LIKE 'car-%'"#;
    connect(cluster, "status", sql, &with(&target.event_sink(), &json!({"value": "${clientid} ${payload.bit}"})));

    let ids = ["car-left", "car-back", "car-taken-over"];
    ids[..2].iter().for_each(|id| Client::clean(cluster, 0, id).disconnect());

    let _connected = [ids[1], ids[2], ids[2]].map(|id| Client::clean(cluster, 0, id));
    await_sink(cluster, "status", TIMEOUT, |status| status["delivered"].as_u64() >= Some(8) && status["pending"] == 0);

    let last: BTreeMap<_, _> = read(target, "car-").into_iter().collect();
    ids.iter().for_each(|id| cluster.assert_online(&[0], id, last[*id] == 1));

    ["rules/status", "sinks/status"].iter().for_each(|path| remove(cluster, path));
}

pub(super) fn a_template_that_its_rule_cannot_fill_gets_a_warning(cluster: &Cluster, target: &dyn Target) {
    let sink = with(&target.sink(), &json!({"value": "${payload.temperature}", "enabled": false}));
    connect(cluster, "renamed", r#"SELECT payload.temperature AS t FROM "other""#, &sink);
    let stored = get(cluster, 0, "sinks/renamed");
    assert!(stored["warnings"].to_string().contains("temperature"), "{stored}");
    assert!(get(cluster, 0, "sinks/out")["warnings"].is_null());
}

pub(super) fn a_backlog_delays_no_other_sink(cluster: &Cluster) {
    let neighbour = http_target();
    connect(cluster, "neighbour", r#"SELECT * FROM "out""#, &json!({"type": "http", "url": neighbour.url()}));

    let keys = (0..KEYS).map(|index| format!("device-{index}"));
    let mut devices: Vec<_> = keys.map(|key| (Client::clean(cluster, 0, &key), key)).collect();
    for number in 0..BACKLOG_RECORDS / KEYS {
        devices.iter_mut().for_each(|(device, key)| device.publish(message(key, number, RECORD_BYTES)));
    }

    take(&neighbour, BACKLOG_RECORDS as usize);
    assert_eq!(get(cluster, 0, "sinks/out/status")["pending"], BACKLOG_RECORDS);

    ["rules/neighbour", "sinks/neighbour"].iter().for_each(|path| remove(cluster, path));
}

pub(super) fn the_backlog_drains_in_order_and_about_once(cluster: &Cluster, target: &mut dyn Target) {
    let status = await_sink(cluster, "out", TIMEOUT, |status| status["pending"] == 0);
    assert_eq!(status["dead"], 1, "the outage has made dead letters");
    assert_eq!(count_in_order(&read(target, "device-"), BACKLOG_RECORDS), BACKLOG_RECORDS);
}
