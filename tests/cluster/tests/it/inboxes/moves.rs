//! Membership changes finish: replacements one after the other, a member lost during a move, and the disk that a move frees.

use super::devices::{Fleet, WITHIN, arrive, assert_gets, persistent, publish, resume, subscribed};
use crate::common::{assert_hears, call, cli, outcome, parsed};
use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::mqtt::{Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::Value;
use std::time::Duration;

/// Several moves on a busy machine.
const MOVE_TIMEOUT: Duration = Duration::from_secs(60);

#[track_caller]
fn run(cluster: &Cluster, command: &[&str]) {
    let (code, text) = outcome(cli(cluster, (2, OPERATOR), command).args(["--timeout", "60s"]).output());
    assert_eq!(code, Some(0), "{command:?}: {text}");
}

/// The partitions that are moving, or that have a replica on the node with this id, as a node knows them.
fn unsettled(cluster: &Cluster, place: usize, gone: u64) -> Vec<Value> {
    let listed = parsed(&call(cluster, (place, OPERATOR), "GET", "partitions", &Value::Null));
    let is_unsettled = |p: &&Value| p["moving"] == true || p["replicas"].as_array().unwrap().contains(&gone.into());
    listed["partitions"].as_array().unwrap().iter().filter(is_unsettled).cloned().collect()
}

/// The folders of the replicas that were erased on the three founders.
fn erased(cluster: &Cluster) -> Vec<String> {
    let folders = (0..3).filter_map(|place| std::fs::read_dir(cluster.data_dir(place).join("snapshots")).ok());
    let erased = folders.flatten().flatten().filter(|folder| folder.path().join("erased").exists());
    erased.map(|folder| folder.file_name().to_string_lossy().into_owned()).collect()
}

fn await_erased(cluster: &Cluster, count: usize) {
    deadline::until("the moved replicas are erased", MOVE_TIMEOUT, || match erased(cluster) {
        erased if erased.len() >= count => Ok(()),
        erased => Err(format!("{erased:?}")),
    });
}

#[test]
fn nodes_are_replaced_as_soon_as_the_one_before_is_ready_and_nothing_is_lost() {
    let mut cluster = Cluster::beside_others();
    let mut fleet = Fleet::away_from(&cluster, 2, "fleet");
    fleet.queue(&cluster, 2, 1, 50);
    let worker = persistent(Version::V311, "worker");
    subscribed(&cluster, 2, &worker, "$share/workers/jobs", 1).disconnect().unwrap();
    publish(&cluster, 2, "jobs", 1, 0..20);
    cluster.connect(2, "retainer").publish_acknowledged("kept", b"retained", true).unwrap();
    let mut watcher = subscribed(&cluster, 2, &persistent(Version::V311, "watcher"), "wills", 1);
    let with_will = |id| user_connect(Version::V311, id).will("wills", id, 1, false);
    let _devices = [(0, "first"), (1, "second")].map(|(place, id)| cluster.connect_as(place, &with_will(id)));

    for (place, id) in [(0, 1), (1, 2)] {
        cluster.nodes[place].kill();
        std::fs::remove_dir_all(cluster.data_dir(place)).unwrap();
        cluster.nodes[place].start();
        cluster.wait_node_ready(place);
        assert_eq!(unsettled(&cluster, place, id), Vec::<Value>::new(), "ready before its replicas have arrived");
    }
    assert_hears(&mut watcher, "wills", b"first", WITHIN);
    assert_hears(&mut watcher, "wills", b"second", WITHIN);

    // Only the two replacements are left.
    cluster.nodes[2].kill();
    fleet.collect(&cluster, 0);
    assert_gets(&mut resume(&cluster, 1, &worker), 0..20);
    let (mut reader, _) = arrive(&cluster, 0, &user_connect(Version::V311, "reader"));
    reader.subscribe("kept").unwrap();
    assert_hears(&mut reader, "kept", b"retained", WITHIN);
}

#[test]
fn a_member_that_is_lost_while_replicas_move_to_it_is_removed() {
    let mut cluster = Cluster::start(Options { partitions: 6, ..Options::beside_others() });
    let mut fleet = Fleet::away_from(&cluster, 0, "fleet");
    fleet.queue(&cluster, 0, 1, 20);

    let fourth = cluster.add_node("n4");
    deadline::until("a move begins", MOVE_TIMEOUT, || unsettled(&cluster, 0, 4).pop().ok_or_else(|| "none".to_owned()));
    cluster.nodes[fourth].kill();
    run(&cluster, &["leave", "n4", "--wait"]);

    // The two that stay have all the data again.
    cluster.nodes[0].kill();
    fleet.collect(&cluster, 1);
}

#[test]
fn replicas_that_moved_away_are_erased_and_can_come_back() {
    let mut cluster = Cluster::beside_others();
    let mut fleet = Fleet::away_from(&cluster, 0, "fleet");
    fleet.queue(&cluster, 0, 1, 20);
    let worker = persistent(Version::V5, "worker");
    subscribed(&cluster, 0, &worker, "$share/workers/jobs", 1).disconnect().unwrap();
    publish(&cluster, 0, "jobs", 1, 0..20);
    cluster.connect(0, "retainer").publish_acknowledged("kept", b"retained", true).unwrap();
    let mut watcher = subscribed(&cluster, 2, &persistent(Version::V311, "watcher"), "wills", 1);
    let device = cluster.connect_as(2, &user_connect(Version::V31, "device").will("wills", "gone", 1, false));

    cluster.add_node("n4");
    run(&cluster, &["join", "n4"]);
    // Two of the three partitions, each with its inbox group.
    await_erased(&cluster, 4);
    run(&cluster, &["leave", "n4", "--wait"]);

    drop(device);
    assert_hears(&mut watcher, "wills", b"gone", WITHIN);
    cluster.nodes[0].kill();
    fleet.collect(&cluster, 1);
    assert_gets(&mut resume(&cluster, 1, &worker), 0..20);
    let (mut reader, _) = arrive(&cluster, 2, &user_connect(Version::V311, "reader"));
    reader.subscribe("kept").unwrap();
    assert_hears(&mut reader, "kept", b"retained", WITHIN);
}
