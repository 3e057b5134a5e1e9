//! A wrong policy is previewed, applied and undone.

use crate::common::{assert_closed, call, cli, json_of, outcome, parsed};
use crate::inboxes::devices::{WITHIN, assert_gets, persistent, publish, resume, subscribed};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::mqtt::{Version, user_connect};
use rollcall_test_cluster::{Cluster, deadline};
use serde_json::{Value, json};

const JOBS: &str = "$share/g/jobs";
const DEVICES: [(&str, &str); 4] =
    [("car-clean", "cmd"), ("car-member", JOBS), ("car-moving", "cmd"), ("car-offline", "cmd")];

/// Waits until exactly these subscriptions of the client are suspended, and all nodes route accordingly.
pub(crate) fn await_suspended(cluster: &Cluster, client: &str, filters: &[&str]) {
    let path = format!("clients/{client}/subscriptions");
    deadline::until(&format!("{client} has {filters:?} suspended"), WITHIN, || {
        let listed = json_of(&call(cluster, (0, ADMIN), "GET", &path, &Value::Null));
        let all = listed["subscriptions"].as_array().ok_or_else(|| listed.to_string())?;
        let suspended = all.iter().filter(|one| one["suspended"].is_string()).map(|one| &one["filter"]);
        if suspended.eq(filters) { Ok(()) } else { Err(listed.to_string()) }
    });

    // Routes propagate in order, and a new subscription is confirmed once all nodes know its route.
    for (method, body) in [("PUT", json!({"qos": 1})), ("DELETE", Value::Null)] {
        deadline::until("the routes have propagated", WITHIN, || {
            let response = call(cluster, (0, ADMIN), method, &format!("{path}/barrier"), &body);
            if response.status < 300 { Ok(()) } else { Err(response.text()) }
        });
    }
}

fn policies(cluster: &Cluster, arguments: &[&str]) -> String {
    let (code, text) = outcome(cli(cluster, (0, ADMIN), &[&["policies"], arguments].concat()).output());
    assert_eq!(code, Some(0), "{arguments:?}: {text}");
    text
}

fn await_dry_run(cluster: &Cluster, arguments: &[&str], expected: &str) {
    deadline::until(expected, WITHIN, || {
        let text = policies(cluster, &[arguments, &["--dry-run"]].concat());
        if text.contains(expected) && !text.contains("too low") { Ok(()) } else { Err(text) }
    });
}

#[test]
fn denied_subscriptions_deliver_nothing_and_resume_when_the_policy_is_undone() {
    let mut cluster = Cluster::beside_others();
    let device = |id| persistent(Version::V5, id);
    let mut clean = subscribed(&cluster, 1, &user_connect(Version::V5, "car-clean"), "cmd", 0);
    let mut moving = subscribed(&cluster, 2, &device("car-moving"), "cmd", 1);
    subscribed(&cluster, 2, &device("car-offline"), "cmd", 1).disconnect().unwrap();
    let [mut member, mut worker] = ["car-member", "worker"].map(|id| subscribed(&cluster, 0, &device(id), JOBS, 1));

    let slip = json!({"name": "slip", "effect": "deny", "actions": ["pub", "sub"], "resources": ["cmd", "jobs"], "client_id": "car-*"});
    let allow = parsed(&call(&cluster, (0, ADMIN), "GET", "policies/all-others-may", &Value::Null));
    let file = tempfile::NamedTempFile::new().unwrap();
    let set = ["set", file.path().to_str().unwrap()];
    std::fs::write(&file, json!([slip]).to_string()).unwrap();
    await_dry_run(&cluster, &set, "0 of 5\nwarning: policy slip is unreachable, because it comes after all-others-may");
    await_dry_run(&cluster, &["remove", "all-others-may"], "may no longer connect: 5");
    std::fs::write(&file, json!([slip, allow]).to_string()).unwrap();
    await_dry_run(
        &cluster,
        &set,
        "4 of 5\n  clients that lose a permission to publish (at least): 4\n  subscriptions suspended: 4",
    );
    assert!(!policies(&cluster, &["list"]).contains("slip"));

    policies(&cluster, &set);
    DEVICES.iter().for_each(|(id, filter)| await_suspended(&cluster, id, &[filter]));
    assert_closed(&mut moving, 0x87, WITHIN);
    assert_closed(&mut member, 0x87, WITHIN);
    let mut member = resume(&cluster, 0, &device("car-member"));
    cluster.nodes[2].terminate();
    cluster.nodes[2].ended(WITHIN);
    cluster.nodes[2].start();
    cluster.wait_node_ready(2);

    let mut moving = resume(&cluster, 1, &device("car-moving"));
    publish(&cluster, 2, "cmd", 1, 0..2);
    publish(&cluster, 2, "jobs", 1, 0..6);
    assert_gets(&mut worker, 0..6);

    let findings = |id| {
        parsed(&call(&cluster, (0, ADMIN), "GET", &format!("clients/{id}/details"), &Value::Null))["findings"].take()
    };
    for (id, _) in DEVICES {
        let finding = &findings(id)[0];
        assert_eq!(finding["cause"], "subscription_suspended", "{id}");
        assert!(finding["message"].as_str().unwrap().contains("policy \"slip\" denies"), "{finding}");
    }

    deadline::until("the suspensions raise an alarm", WITHIN, || {
        let alarms = call(&cluster, (0, ADMIN), "GET", "alarms", &Value::Null).text();
        if alarms.contains("messages_lost") && alarms.contains("subscription_suspended") { Ok(()) } else { Err(alarms) }
    });

    await_dry_run(&cluster, &["move", "slip", "9"], "subscriptions resumed: 4");
    policies(&cluster, &["move", "slip", "9"]);
    DEVICES.iter().for_each(|(id, _)| await_suspended(&cluster, id, &[]));
    assert_eq!(findings("car-clean"), json!([]));
    publish(&cluster, 2, "cmd", 1, 2..4);
    assert_gets(&mut clean, 2..4);
    for connection in [&mut moving, &mut resume(&cluster, 0, &device("car-offline"))] {
        assert_gets(connection, 0..4);
    }
    let left = call(&cluster, (0, ADMIN), "DELETE", "clients/worker/subscriptions/%24share%2Fg%2Fjobs", &Value::Null);
    assert_eq!(left.status, 204);
    publish(&cluster, 2, "jobs", 1, 6..7);
    assert_gets(&mut member, 6..7);
    invalid_changes_are_rejected_whole(&cluster);
    a_resource_with_a_share_prefix_is_reported(&cluster);
}

fn a_resource_with_a_share_prefix_is_reported(cluster: &Cluster) {
    let policy = json!({"name": "prefixed", "effect": "deny", "actions": ["sub"], "resources": [JOBS]});
    for dry_run in [true, false] {
        let change = json!({"set": [policy], "dry_run": dry_run});
        let result = json_of(&call(cluster, (0, ADMIN), "POST", "policy-changes", &change));
        assert_eq!(result["with_share_prefix"], json!(["prefixed"]), "{result}");
    }
}

fn invalid_changes_are_rejected_whole(cluster: &Cluster) {
    let before = policies(cluster, &["list"]);
    let valid = json!({"name": "valid", "effect": "deny", "actions": ["pub"]});
    for (status, change) in [
        (422, json!({})),
        (422, json!({"move": "slip"})),
        (422, json!({"set": [valid], "delete": "slip"})),
        (422, json!({"set": [valid, valid]})),
        (422, json!({"set": [valid, {"name": "invalid", "effect": "deny", "actions": []}]})),
        (404, json!({"delete": "unknown", "dry_run": true})),
    ] {
        assert_eq!(call(cluster, (0, ADMIN), "POST", "policy-changes", &change).status, status, "{change}");
    }

    assert_eq!(call(cluster, (0, ADMIN), "DELETE", "policies/slip?dry_run=true", &Value::Null).status, 422);
    assert_eq!(policies(cluster, &["list"]), before);
}
