//! Replicated resources on real nodes: written through one node, read through another, restarted and restored.

use crate::access::audit::assert_audited;
use crate::common::{ALL, call, cli, outcome, parsed};
use rollcall_test_cluster::{Cluster, Options, config::ADMIN, deadline};
use serde_json::{Value, json};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(10);
const KIND: &str = "auto-subscription-rules";

/// Runs a command through the first node, and checks its exit code and a part of its output.
#[track_caller]
fn assert_cli(cluster: &Cluster, arguments: &[&str], code: i32, part: &str) {
    let (exit, text) = outcome(cli(cluster, (0, ADMIN), arguments).output());
    assert!(exit == Some(code) && text.contains(part), "{arguments:?}: {exit:?} {text}");
}

fn get(cluster: &Cluster, place: usize, path: &str) -> Value {
    parsed(&call(cluster, (place, ADMIN), "GET", path, &Value::Null))
}

fn wait_until_all_list(cluster: &Cluster, expected: &Value) {
    for place in ALL {
        deadline::until("the node lists the rules", SOON, || match get(cluster, place, KIND) {
            listed if listed == *expected => Ok(()),
            other => Err(other.to_string()),
        });
    }
}

#[test]
fn resources_reach_every_node_survive_restart_and_restore_and_need_format_7() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rule.json");
    let backup = folder.path().join("a.backup");
    let file = file.to_str().unwrap();
    let backup = backup.to_str().unwrap();
    let rule = json!({"subscriptions": [{"filter": "commands/${clientid}"}]});
    // As Windows PowerShell saves it.
    let text = format!("\u{feff}{rule:#}\n").replace('\n', "\r\n");
    std::fs::write(file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();

    let mut cluster = Cluster::beside_others();
    assert_cli(&cluster, &["resources", "kinds"], 0, "enhancement-rules");
    assert_cli(&cluster, &["resources", "remove", "users", "user0"], 1, "unknown kind \"users\"; use one of: ");

    for name in ["b", "gone"] {
        assert_cli(&cluster, &["resources", "set", KIND, name, file], 0, "is stored");
    }

    assert_cli(&cluster, &["resources", "show", KIND, "b"], 0, "\"enabled\": true");
    assert_cli(&cluster, &["resources", "list", KIND], 0, "gone");
    assert_cli(&cluster, &["resources", "remove", KIND, "gone", "--json"], 0, "\"deleted\":true");

    let created = call(&cluster, (1, ADMIN), "PUT", &format!("{KIND}/a"), &rule);
    assert_eq!(created.status, 201, "{}", created.text());

    let listed = get(&cluster, 1, KIND);
    let revisions: Vec<_> = listed["items"].as_array().unwrap().iter().map(|item| &item["revision"]).collect();
    assert_eq!(revisions, [4, 1]);

    let record = &get(&cluster, 1, "audit?limit=1")["audit"][0];
    assert_eq!((&record["action"], &record["object"]), (&json!("put_resource"), &json!(format!("{KIND}/a"))));

    wait_until_all_list(&cluster, &listed);

    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_all();
    wait_until_all_list(&cluster, &listed);
    assert_cli(&cluster, &["backup", "--output", backup], 0, "backup");
    drop(cluster);

    let mut restored = Cluster::awaiting_restore(Options::beside_others());
    assert_cli(&restored, &["restore", backup], 0, "scenarios");
    restored.wait_ready();
    wait_until_all_list(&restored, &listed);
    assert_audited(&restored, "action=restore");
}
