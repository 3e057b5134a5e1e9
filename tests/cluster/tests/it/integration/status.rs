//! The status that a sink ends with equals the status query, also after events were lost or reordered.

use super::{await_sink, connect, get, http_target, put, start};
use crate::common::{cli, json_of, outcome};
use crate::inboxes::devices::WITHIN;
use rollcall_test_cluster::config::{ADMIN, USER};
use rollcall_test_cluster::http_target::HttpTarget;
use rollcall_test_cluster::mqtt::{Connection, Version, properties, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline, http};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(super) const STATUS_SQL: &str =
    r#"SELECT online, timestamp, reason, node, epoch FROM "$events/client_connected", "$events/client_disconnected""#;

/// The last record of each client id.
pub(super) type Statuses = BTreeMap<String, Value>;

/// Compares with the status query, and returns the number of online clients.
pub(super) fn compare(cluster: &Cluster, place: usize, exported: &Statuses) -> Result<usize, String> {
    let address = cluster.nodes[place].addresses.http;
    let authorization = http::basic(USER.0, USER.1);
    for ids in exported.keys().collect::<Vec<_>>().chunks(1_000) {
        let body = json!({"client_ids": ids}).to_string();
        let response = http::post_json(address, "/client-ids/status", &[("Authorization", &authorization)], &body)?;
        let results = json_of(&response);
        for (id, queried) in ids.iter().zip(results["results"].as_array().ok_or_else(|| response.text())?) {
            let record = &exported[*id];
            if ["online", "epoch"].into_iter().any(|field| record[field] != queried[field]) {
                return Err(format!("exported {record}, queried {queried}"));
            }
        }
    }

    Ok(exported.values().filter(|record| record["online"] == true).count())
}

#[track_caller]
pub(super) fn run(cluster: &Cluster, place: usize, arguments: &[&str]) {
    let (code, text) = outcome(cli(cluster, (place, ADMIN), arguments).output());
    assert_eq!(code, Some(0), "{arguments:?}: {text}");
}

/// Waits until the cluster has adopted the format that resyncs need.
struct Consumer {
    target: HttpTarget,
    statuses: Statuses,
}

impl Consumer {
    fn sink(&self, enabled: bool) -> Value {
        json!({"type": "http", "url": self.target.url(), "spool_bytes_max": 65_536, "when_full": "drop", "enabled": enabled})
    }

    fn compare(&mut self, cluster: &Cluster) -> Result<usize, String> {
        for request in self.target.take_accepted() {
            let record = serde_json::from_slice(&request.body).unwrap();
            self.statuses.insert(request.headers["ce-partitionkey"].clone(), record);
        }
        compare(cluster, 0, &self.statuses)
    }

    #[track_caller]
    fn await_equal(&mut self, cluster: &Cluster, online: usize) {
        await_sink(cluster, "status", WITHIN, |status| status["pending"] == 0);
        deadline::until("the exported statuses equal the query", WITHIN, || {
            let found = self.compare(cluster)?;
            if found == online { Ok(()) } else { Err(format!("{found} clients are online")) }
        });
    }
}

fn one_node() -> Options {
    Options { nodes: 1, replicas: 1, ..Options::beside_others() }
}

fn start_with_consumer() -> (Cluster, Consumer) {
    let cluster = start(one_node());
    let consumer = Consumer { target: http_target(), statuses: Statuses::new() };
    connect(&cluster, "status", &format!("{STATUS_SQL} WHERE clientid <> 'format-probe'"), &consumer.sink(true));
    (cluster, consumer)
}

fn devices(cluster: &Cluster, prefix: &str) -> Vec<Connection> {
    (0..10).map(|number| cluster.connect(0, &format!("{prefix}{number}"))).collect()
}

#[test]
fn retried_and_dropped_events_are_followed_by_the_current_status() {
    let (cluster, mut consumer) = start_with_consumer();
    consumer.target.respond_with(|_| Some(400));
    let mut early = devices(&cluster, "early");
    await_sink(&cluster, "status", WITHIN, |status| status["dead"] == 10);
    consumer.target.respond_with(|_| Some(200));
    early.truncate(4);
    // Resyncs of the dead letters follow the six disconnects.
    deadline::until("the disconnects have arrived", WITHIN, || {
        let online = consumer.compare(&cluster)?;
        if consumer.statuses.len() - online == 6 { Ok(()) } else { Err(format!("{:?}", consumer.statuses)) }
    });
    run(&cluster, 0, &["sinks", "retry-dead-letters", "status"]);
    await_sink(&cluster, "status", WITHIN, |status| status["pending"] == 0);
    assert_eq!(consumer.compare(&cluster), Ok(4), "nothing is pending, so the target must be current");

    // One large record fills the spool beyond what events may exceed it by.
    put(&cluster, "sinks/status", &consumer.sink(false));
    put(&cluster, "rules/filler", &json!({"sql": "SELECT * FROM \"filler\"", "sinks": ["status"]}));
    await_sink(&cluster, "status", WITHIN, |status| status["state"] == "disabled");
    consumer.target.respond_with(|_| Some(503));

    let filler = json!({"filler": "x".repeat(100_000)}).to_string();
    assert_eq!(early[0].publish_acknowledged("filler", filler.as_bytes(), false), Ok(0));

    let _late = devices(&cluster, "late");
    drop(early);

    let status = await_sink(&cluster, "status", WITHIN, |status| {
        status["dropped"]["spool_full"].as_u64().unwrap() + status["pending"].as_u64().unwrap() >= 15
    });
    assert_ne!(status["dropped"]["spool_full"], 0);

    consumer.target.respond_with(|_| Some(200));
    put(&cluster, "sinks/status", &consumer.sink(true));
    consumer.await_equal(&cluster, 10);
}

#[test]
fn dropped_wills_are_followed_by_a_gap_notice_and_the_wills_of_offline_clients() {
    let cluster = start(one_node());
    let consumer = Consumer { target: http_target(), statuses: Statuses::new() };
    consumer.target.respond_with(|_| Some(503));
    connect(&cluster, "wills", r#"SELECT topic FROM "gone/#", "$events/gap""#, &consumer.sink(true));
    put(&cluster, "rules/filler", &json!({"sql": "SELECT * FROM \"filler\"", "sinks": ["wills"]}));

    let filler = json!({"filler": "x".repeat(100_000)}).to_string();
    assert_eq!(cluster.connect(0, "filler").publish_acknowledged("filler", filler.as_bytes(), false), Ok(0));
    await_sink(&cluster, "wills", WITHIN, |status| status["pending"] == 1);

    let device = |id: &str| {
        let connect = user_connect(Version::V5, id).will(&format!("gone/{id}"), "", 1, false);
        Connection::connect(cluster.nodes[0].addresses.mqtt, &connect).unwrap()
    };
    drop(["lost", "returned"].map(device));
    await_sink(&cluster, "wills", WITHIN, |status| status["dropped"]["spool_full"] == 2);

    let _returned = device("returned");
    consumer.target.respond_with(|_| Some(200));

    let mut topics = Vec::new();
    deadline::until("the will", WITHIN, || {
        let records = consumer.target.take_accepted().into_iter().map(|one| serde_json::from_slice::<Value>(&one.body));
        topics.extend(records.filter_map(|record| Some(record.ok()?["topic"].as_str()?.to_owned())));

        let has = |topic: &str| topics.iter().any(|one| one == topic);
        if has("gone/lost") && has("$events/gap") { Ok(()) } else { Err(format!("{topics:?}")) }
    });
    assert!(!topics.contains(&"gone/returned".to_owned()), "{topics:?}");
}

#[test]
fn dead_letters_and_a_disabled_rule_leave_no_outdated_status() {
    let (cluster, mut consumer) = start_with_consumer();
    consumer.target.respond_with(|_| Some(400));
    let mut early = devices(&cluster, "early");
    await_sink(&cluster, "status", WITHIN, |status| status["dead"] == 10);
    consumer.target.respond_with(|_| Some(200));
    run(&cluster, 0, &["sinks", "remove-dead-letters", "status"]);
    consumer.await_equal(&cluster, 10);

    let sql = format!("{STATUS_SQL} WHERE clientid <> 'format-probe'");
    let rule = |enabled: bool| json!({"sql": sql, "sinks": ["status"], "enabled": enabled});
    put(&cluster, "rules/status", &rule(false));
    early.truncate(4);
    // A new sink connects at the next check of the settings. After two checks, the leaders have seen the disabled rule.
    for name in ["first", "second", "third"] {
        put(&cluster, &format!("sinks/{name}"), &consumer.sink(true));
        await_sink(&cluster, name, WITHIN, |status| status["state"] == "connected");
    }
    put(&cluster, "rules/status", &rule(true));
    consumer.await_equal(&cluster, 4);
}

#[test]
fn a_sink_with_only_connects_gets_the_online_clients_on_request() {
    let (cluster, mut consumer) = start_with_consumer();
    let mut early = devices(&cluster, "early");
    consumer.await_equal(&cluster, 10);
    early.truncate(4);
    consumer.await_equal(&cluster, 4);
    consumer.statuses.clear();

    let sql = "SELECT online, epoch FROM '$events/client_connected' WHERE clientid LIKE 'early%'";
    connect(&cluster, "connects", sql, &consumer.sink(true));
    run(&cluster, 0, &["sinks", "resync", "connects"]);
    consumer.await_equal(&cluster, 4);
}

#[test]
fn an_initial_load_runs_when_it_is_turned_on_and_for_a_new_rule_or_target() {
    let (cluster, mut consumer) = start_with_consumer();
    let _devices = (devices(&cluster, "a"), devices(&cluster, "b"));
    consumer.await_equal(&cluster, 20);

    let sink = |target: &HttpTarget| json!({"type": "http", "url": target.url(), "initial_load": true});
    let assert_loads = |consumer: &mut Consumer, path: &str, body: Value, clients: usize| {
        consumer.statuses.clear();
        put(&cluster, path, &body);
        await_sink(&cluster, "status", WITHIN, |status| status["loading"] == false && status["pending"] == 0);
        assert_eq!(consumer.compare(&cluster), Ok(clients), "{body}");
    };

    let mut other = Consumer { target: http_target(), statuses: Statuses::new() };
    let first = sink(&consumer.target);
    let second = sink(&other.target);

    let rule = json!({"sql": format!("{STATUS_SQL} WHERE clientid LIKE 'a%'"), "sinks": ["status"]});
    assert_loads(&mut consumer, "sinks/status", first.clone(), 20);
    assert_loads(&mut consumer, "sinks/status", first, 0);
    assert_loads(&mut consumer, "rules/status", rule, 10);
    assert_loads(&mut other, "sinks/status", second, 10);

    put(&cluster, "rules/status", &json!({"sql": "SELECT payload FROM 'data'", "sinks": ["status"]}));
    assert!(get(&cluster, 0, "sinks/status")["warnings"].to_string().contains("nothing_to_load"));
}

#[test]
fn a_restored_copy_sends_nothing_until_its_sink_is_enabled_and_then_corrects_every_status() {
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup").display().to_string();
    let (cluster, mut consumer) = start_with_consumer();
    drop(devices(&cluster, "returning"));
    let _steady = devices(&cluster, "steady");
    consumer.await_equal(&cluster, 10);
    run(&cluster, 0, &["backup", "--output", &backup]);
    let _after_backup = (devices(&cluster, "returning"), cluster.connect(0, "new"));
    consumer.await_equal(&cluster, 21);
    drop(cluster);

    let mut copy = Cluster::awaiting_restore(one_node());
    run(&copy, 0, &["restore", &backup, "--disable-integrations"]);
    copy.wait_ready();
    let status = await_sink(&copy, "status", WITHIN, |status| status["pending"] != 0);
    assert!(status["state"] == "disabled" && consumer.target.take_accepted().is_empty(), "{status}");
    let _back = copy.connect(0, "steady3");
    put(&copy, "sinks/status", &consumer.sink(true));
    // The backup does not know this client.
    run(&copy, 0, &["sinks", "resync", "status", "new"]);
    consumer.await_equal(&copy, 1);
}

#[test]
fn a_will_whose_records_exceed_a_log_entry_does_not_stop_later_events() {
    let (cluster, mut consumer) = start_with_consumer();
    put(&cluster, "sinks/wills", &json!({"type": "http", "url": consumer.target.url()}));

    let outputs = ["a", "b", "c", "d", "e"].map(|name| format!("user_properties AS {name}")).join(", ");
    put(&cluster, "rules/wills", &json!({"sql": format!("SELECT {outputs} FROM \"gone\""), "sinks": ["wills"]}));

    // JSON needs six bytes for each of these characters.
    let value = "\u{1}".repeat(60_000);
    let large: Vec<u8> = (0..15).flat_map(|number| properties::user(&format!("p{number}"), &value)).collect();
    drop(cluster.connect_as(0, &user_connect(Version::V5, "large").will("gone", "", 1, false).will_properties(&large)));
    cluster.wait_online(&[0], "large", false, WITHIN);

    let _again = cluster.connect(0, "large");
    consumer.await_equal(&cluster, 1);

    let status = await_sink(&cluster, "wills", WITHIN, |status| status["dead"] == 1);
    assert_eq!(status["accepted"], 1);

    let letters = get(&cluster, 0, "sinks/wills/dead-letters");
    assert!(letters["dead_letters"][0]["reason"].as_str().unwrap().contains("select fewer fields"));
}
