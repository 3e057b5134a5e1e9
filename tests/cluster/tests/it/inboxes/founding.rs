//! Sessions that began in a node's memory, under `cluster.keep_way_back`, get their inbox with their next CONNECT.

use super::devices::{WITHIN, assert_gets, next_packet, persistent, publish, resume, stop, subscribed};
use crate::common::{ALL, total};
use crate::rules::format_gate;
use rollcall_test_cluster::config::{KEEP_WAY_BACK, SIMULATE_UPGRADE};
use rollcall_test_cluster::mqtt::{Version, kind};
use rollcall_test_cluster::{Cluster, Options, deadline};

fn has_inboxes(cluster: &Cluster, place: usize) -> bool {
    total(cluster, place, "rollcall_raft_applied_index", "inboxes-") > 0.0
}

fn give_up_the_way_back(cluster: &mut Cluster, place: usize) {
    stop(cluster, place);
    cluster.nodes[place].unset_variable(KEEP_WAY_BACK.0);
    cluster.start_all();
}

#[test]
fn an_in_memory_session_keeps_its_queue_when_inbox_groups_are_created() {
    let mut cluster = Cluster::start(Options::keeping_way_back());
    give_up_the_way_back(&mut cluster, 0);
    give_up_the_way_back(&mut cluster, 1);
    // One will come back to the node that has its session, the other to the next.
    let devices = [persistent(Version::V311, "stays"), persistent(Version::V5, "moves")];
    for device in &devices {
        subscribed(&cluster, 0, device, "t", 2).disconnect().unwrap();
    }
    publish(&cluster, 1, "t", 2, 0..10);
    assert!(!ALL.iter().any(|place| has_inboxes(&cluster, *place)), "one member keeps the way back for all");
    format_gate::assert_refused(&cluster, 0);

    give_up_the_way_back(&mut cluster, 2);
    for place in ALL {
        deadline::until("inbox groups are founded", WITHIN, || {
            has_inboxes(&cluster, place).then_some(()).ok_or_else(|| format!("n{} has none", place + 1))
        });
    }
    publish(&cluster, 2, "t", 2, 10..20);
    for (place, device) in devices.iter().enumerate() {
        // It answers nothing, so all stays owed.
        assert_eq!(next_packet(&mut resume(&cluster, place, device)).kind(), kind::PUBLISH);
    }
    publish(&cluster, 2, "t", 2, 20..30);

    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_all();
    publish(&cluster, 0, "t", 2, 30..31);
    for device in &devices {
        assert_gets(&mut resume(&cluster, 2, device), 0..31);
    }
    format_gate::assert_available(&cluster);
}

#[test]
fn a_new_cluster_with_keep_way_back_has_replicated_sessions_and_the_newest_format() {
    let mut cluster = Cluster::start(Options { variables: &[KEEP_WAY_BACK], ..Options::default() });
    let device = persistent(Version::V5, "device");
    subscribed(&cluster, 0, &device, "t", 2).disconnect().unwrap();
    publish(&cluster, 1, "t", 2, 0..3);
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_all();
    assert_gets(&mut resume(&cluster, 2, &device), 0..3);
    format_gate::assert_available(&cluster);
}

#[test]
fn a_new_cluster_with_keep_way_back_adopts_the_newest_format_after_an_early_join_and_restart() {
    // The simulated upgrade only postpones the adoption: the data directories are those of a new cluster.
    let mut cluster = Cluster::start(Options::keeping_way_back());
    cluster.add_node("n4");
    cluster.wait_ready();
    format_gate::assert_format_8_refused(&cluster, 0);
    for node in &mut cluster.nodes {
        node.kill();
        node.unset_variable(SIMULATE_UPGRADE.0);
    }
    cluster.start_all();
    format_gate::assert_available(&cluster);
}
