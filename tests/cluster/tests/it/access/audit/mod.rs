//! The audit trail in the nodes' logs and in the command.

mod routes;

use crate::common::{cli, outcome, parsed};
use crate::rules::api;
use rollcall_test_cluster::{Cluster, Options, config::ADMIN, deadline};
use serde_json::{Value, json};
use std::{fs, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(10);
const VARIABLES: &[(&str, &str)] = &[("RUST_LOG", "error"), ("ROLLCALL_TELEMETRY__LOG_FORMAT", "json")];

fn records(cluster: &Cluster, node: usize, query: &str) -> Vec<Value> {
    parsed(&api(cluster, node, "GET", &format!("audit?{query}"), &Value::Null))["audit"].as_array().unwrap().clone()
}

/// Waits until the first node has a record that matches the filters.
pub(crate) fn assert_audited(cluster: &Cluster, query: &str) {
    deadline::until("the change is audited", TIMEOUT, || records(cluster, 0, query).pop().ok_or(query.to_owned()));
}

/// Waits until the node has logged exactly these records, and saved its position.
fn await_logged(cluster: &Cluster, node: usize, expected: &[Value]) {
    deadline::until("the log has each record once", TIMEOUT, || {
        let log = fs::read_to_string(cluster.nodes[node].log()).unwrap();
        let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let mut logged: Vec<Value> =
            lines.filter(|line| line["target"] == "rollcall::audit").map(|line| line["fields"].clone()).collect();
        for fields in &mut logged {
            fields.as_object_mut().unwrap().remove("message");
        }

        let position = fs::read_to_string(cluster.data_dir(node).join("audit-position")).unwrap_or_default();
        if logged == expected && position.contains(&expected.len().to_string()) { Ok(()) } else { Err(log) }
    });
}

#[test]
fn every_node_logs_each_record_once_despite_a_crash_and_a_low_log_level() {
    let mut cluster = Cluster::start(Options { variables: VARIABLES, ..Options::beside_others() });
    for (method, query) in [("POST", "action=drain"), ("DELETE", "action=undrain")] {
        assert_eq!(api(&cluster, 0, method, "nodes/n3/drain", &Value::Null).status, 202);
        assert_audited(&cluster, query);
    }
    let before = records(&cluster, 0, "after=0");
    await_logged(&cluster, 0, &before);
    cluster.nodes[0].kill();
    await_logged(&cluster, 1, &before);

    let token = json!({"role": "viewer", "remark": "Größe \"x\" number=1"});
    assert_eq!(api(&cluster, 1, "POST", "tokens", &token).status, 201);
    cluster.nodes[0].start();
    cluster.wait_node_ready(0);
    let all = records(&cluster, 1, "after=0");
    for node in 0..3 {
        await_logged(&cluster, node, &all);
    }

    let run = |flags: &str| outcome(cli(&cluster, (0, ADMIN), &["audit", "--json"]).args(flags.split(' ')).output());
    let (code, text) = run(&format!("--by {} --action drain,undrain --since 1h --until 2200-01-01 --after 0", ADMIN.0));
    assert_eq!(code, Some(0), "{text}");
    let actions: Vec<Value> =
        text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["action"].clone()).collect();
    assert_eq!(actions, ["drain", "undrain"]);
    let (code, text) = run("--object absent");
    assert!(code == Some(0) && text.lines().count() == 1 && text.contains("nothing matches \"absent\""), "{text}");
    let (code, text) = run("--action add_tokn");
    assert!(code == Some(1) && text.contains("add_token"), "{text}");
}
