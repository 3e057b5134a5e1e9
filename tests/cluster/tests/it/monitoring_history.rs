//! The history of load, fleets and alarms through a crash, a damaged file and a restart, and the lifetime of metrics.

use crate::common::{cli, json_of, outcome, total};
use crate::rules::{api, put_rule as put};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const FLEET: &str = "fleets/cars/history";

/// Waits until a list in the node's response has an item with all fields of `wanted`, and returns that item.
fn await_item(cluster: &Cluster, node: usize, path: &str, list: &str, wanted: &Value) -> Value {
    deadline::until(&format!("{path} has {wanted}"), TIMEOUT, || {
        let body = json_of(&api(cluster, node, "GET", path, &Value::Null));
        let matches = |item: &&Value| wanted.as_object().unwrap().iter().all(|(field, value)| item[field] == *value);
        body[list].as_array().into_iter().flatten().find(matches).cloned().ok_or_else(|| body.to_string())
    })
}

#[test]
fn the_history_survives_the_loss_of_a_node_and_a_restart() {
    let mut cluster = Cluster::beside_others();
    put(&cluster, "fleets/cars", &json!({"client_ids": ["car-*"]}));
    let _cars = ["car-1", "car-2"].map(|id| cluster.connect(2, id));
    let counts = await_item(&cluster, 0, FLEET, "history", &json!({"online": 2}));
    let point = await_item(&cluster, 0, "stats", "history", &json!({"online": 2}));
    let load = json!({"at": point["at"], "online": 2});

    cluster.nodes[2].kill();
    let down = |state: &str| json!({"name": "node_down", "subject": "n3", "state": state});
    await_item(&cluster, 0, "alarms/history", "alarms", &down("active"));
    await_item(&cluster, 1, "stats", "history", &load);
    let file = cluster.data_dir(0).join("monitoring");
    deadline::until("the alarm is on disk", TIMEOUT, || {
        let is_stored = String::from_utf8_lossy(&std::fs::read(&file).unwrap_or_default()).contains("node n3 has no");
        is_stored.then_some(()).ok_or_else(String::new)
    });

    cluster.nodes[..2].iter_mut().for_each(|node| node.kill());
    std::fs::write(cluster.data_dir(2).join("monitoring"), "damaged").unwrap();
    cluster.start_all();
    await_item(&cluster, 2, "stats", "history", &load);
    put(&cluster, "fleets/cars", &json!({"client_ids": ["car-*", "van-*"], "created_at": 1}));

    await_item(&cluster, 2, FLEET, "history", &counts);
    await_item(&cluster, 0, FLEET, "history", &counts);
    api(&cluster, 0, "DELETE", "fleets/cars", &Value::Null);
    put(&cluster, "fleets/cars", &json!({"client_ids": ["car-*"]}));

    let recreated = json_of(&api(&cluster, 0, "GET", FLEET, &Value::Null));
    assert!(!recreated["history"].as_array().unwrap().contains(&counts), "{recreated}");

    await_item(&cluster, 2, "alarms/history", "alarms", &down("interrupted"));
    for (command, expected) in
        [("alarms --history", "node_down"), ("nodes --resources", "GiB"), ("listeners", "mesh"), ("settings", "***")]
    {
        let arguments: Vec<&str> = command.split(' ').collect();
        let (code, text) = outcome(cli(&cluster, (2, ADMIN), &arguments).output());
        assert!(code == Some(0) && text.contains(expected), "{command}: {text}");
    }
}

#[test]
fn a_deleted_topic_metric_is_no_longer_exported() {
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    let bytes = || total(&cluster, 0, "rollcall_topic_payload_bytes_total", "received") as u64;
    put(&cluster, "topic-metrics/cars", &json!({"filter": "cars/#"}));
    cluster.connect(0, "car").publish_acknowledged("cars/1", b"abc", false).unwrap();
    assert_eq!(bytes(), 3);
    assert_eq!(api(&cluster, 0, "DELETE", "topic-metrics/cars", &Value::Null).status, 204);
    assert_eq!(bytes(), 0);
}
