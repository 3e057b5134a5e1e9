//! Queued messages move with their replicas, and nodes without a replica serve them.

use super::devices::{Fleet, persistent, subscribed};
use crate::common::{cli, outcome};
use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::{Cluster, mqtt::Version};

/// A group takes a snapshot within so many entries, and forgets the beginning of its log.
const ENTRIES_TO_A_SNAPSHOT: usize = 5_100;

/// New replicas of one group will begin with a snapshot and must fetch its messages. Those of the others read the log.
fn lengthen_one_log(cluster: &Cluster) {
    subscribed(cluster, 0, &persistent(Version::V5, "ballast"), "ballast", 1).disconnect().unwrap();
    let mut publisher = cluster.connect(0, "loader");
    for _ in 0..ENTRIES_TO_A_SNAPSHOT {
        publisher.publish_acknowledged("ballast", b"", false).unwrap();
    }
}

#[track_caller]
fn order(cluster: &Cluster, verb: &[&str]) {
    let (code, text) = outcome(cli(cluster, (2, OPERATOR), verb).args(["--timeout", "90s"]).output());
    assert_eq!(code, Some(0), "{verb:?}: {text}");
}

#[test]
fn queued_messages_survive_scaling_to_five_nodes_and_removing_the_initial_ones() {
    let mut cluster = Cluster::beside_others();
    let mut sleepers = Fleet::away_from(&cluster, 0, "sleepers");
    sleepers.queue(&cluster, 0, 1, 50);
    lengthen_one_log(&cluster);

    let mut travellers = Fleet::away_from(&cluster, 0, "travellers");
    for name in ["n4", "n5"] {
        let place = cluster.add_node(name);
        cluster.wait_node_ready(place);
        sleepers.queue(&cluster, place, 2, 10);
        order(&cluster, &["join", name]);
    }

    // Each inbox has three replicas, so two of these owners have none.
    for place in 0..5 {
        travellers.queue(&cluster, (place + 1) % 5, 2, 10);
        travellers.collect(&cluster, place);
    }

    for name in ["n1", "n2"] {
        order(&cluster, &["leave", name, "--wait"]);
    }

    cluster.nodes[2].kill();
    sleepers.collect(&cluster, 3);
}
