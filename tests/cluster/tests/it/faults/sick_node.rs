//! One sick part harms only its own work, and the other nodes say only what they know.

use crate::common::{call, cli, outcome, parsed, total};
use crate::inboxes::devices::{WITHIN, persistent, subscribed};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::mqtt::Version;
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};

fn run(cluster: &Cluster, place: usize, arguments: &[&str]) -> (Option<i32>, String) {
    outcome(cli(cluster, (place, ADMIN), arguments).output())
}

#[track_caller]
fn await_output(cluster: &Cluster, arguments: &[&str], expected: &str) -> String {
    deadline::until(expected, WITHIN, || {
        let (_, text) = run(cluster, 0, arguments);
        if text.contains(expected) { Ok(text) } else { Err(text) }
    })
}

#[test]
fn a_node_that_starts_while_an_inbox_group_is_down_acknowledges_the_messages_of_the_others() {
    let mut cluster = Cluster::start(Options { replicas: 1, ..Options::beside_others() });
    let topics = Vec::from_iter((0..12).map(|number| format!("t{number}")));
    for topic in &topics {
        subscribed(&cluster, 0, &persistent(Version::V5, topic), topic, 1).disconnect().unwrap();
    }

    cluster.nodes[2].kill();
    cluster.nodes[1].kill();
    cluster.nodes[1].start();

    // The partition of a client id may be down too.
    let mut attempts = 0..;
    let mut publisher = deadline::until("an acknowledgement", 3 * WITHIN, || {
        let mut publisher = cluster.try_connect(1, &format!("p{}", attempts.next().unwrap()))?;
        let code = publisher.publish_acknowledged("unrouted", b"", false)?;
        if code < 0x80 { Ok(publisher) } else { Err(format!("{code:#x}")) }
    });

    // Only the sessions of the group that is down are missing here.
    let is_down =
        |id: &&String| call(&cluster, (0, ADMIN), "GET", &format!("sessions/{id}"), &Value::Null).status == 503;
    let topic = topics.iter().find(is_down).unwrap();
    assert!(!matches!(publisher.publish_acknowledged(topic, b"", false), Ok(..0x80)), "{topic} cannot be stored");
}

#[test]
fn a_dead_drained_node_raises_an_alarm_and_a_lone_leader_reports_no_leadership() {
    let mut cluster = Cluster::start(Options::beside_others());
    let drained = cluster.nodes[2].name.clone();
    assert_eq!(run(&cluster, 0, &["drain", &drained]).0, Some(0));
    assert!(!run(&cluster, 0, &["alarms"]).1.contains("node_down"));

    cluster.nodes[2].kill();
    await_output(&cluster, &["alarms"], "node_down");

    let leader = deadline::until("a leader", WITHIN, || {
        (0..2).find(|place| total(&cluster, *place, "rollcall_raft_leader", "") > 0.0).ok_or_else(String::new)
    });
    cluster.nodes[1 - leader].kill();

    deadline::until("the gauges are not healthy", WITHIN, || {
        let [leads, members] =
            ["rollcall_raft_leader", "rollcall_members"].map(|name| total(&cluster, leader, name, ""));
        if leads == 0.0 && members.is_nan() { Ok(()) } else { Err(format!("{leads} groups, {members} members")) }
    });
}

#[test]
fn a_backup_through_a_frozen_node_fails_soon_and_one_beside_it_finishes() {
    let cluster = Cluster::start(Options::beside_others());
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    let arguments = ["backup", "--output", file.to_str().unwrap()];

    cluster.nodes[2].pause();
    let (code, text) = run(&cluster, 2, &arguments);
    assert!(code == Some(1) && text.contains("does not respond") && !file.exists(), "{text}");

    assert_eq!(run(&cluster, 0, &arguments).0, Some(0));
}

#[test]
fn a_restarted_node_knows_what_it_does_not_know() {
    let mut cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    assert_eq!(run(&cluster, 0, &["devices", "set", "meter-7", "--keyless"]).0, Some(0));
    await_output(&cluster, &["clients", "show", "meter-7"], "is registered, and has not connected");

    call(&cluster, (0, ADMIN), "PUT", "history/default", &json!({"filters": ["t"]}));
    let mut publisher = cluster.connect(0, "publisher");
    let page = deadline::until("a recorded message", WITHIN, || {
        publisher.publish_acknowledged("t", b"", false)?;
        let page = parsed(&call(&cluster, (0, ADMIN), "GET", "messages", &Value::Null));
        if page["messages"][0].is_object() { Ok(page) } else { Err(page.to_string()) }
    });
    assert_eq!(page["records_begin_at"], page["messages"][0]["at"]);
    await_output(&cluster, &["history", "messages", "--last", "30d"], "the history begins at");

    let trace = ["history", "trace", page["messages"][0]["id"].as_str().unwrap(), "--client-id", "billing"];
    assert!(await_output(&cluster, &trace, "no_session (inferred)").contains("not_sent"));

    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    assert!(await_output(&cluster, &trace, "no_session (inferred)").contains("unknown"));
}
