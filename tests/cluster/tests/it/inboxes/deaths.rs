//! Messages wait for clients that are away, while nodes are drained, stopped or killed, or their disks fail.

use super::devices::{Fleet, WITHIN, assert_gets, persistent, publish, resume, stop, subscribed, take};
use crate::common::{assert_hears, cli, has_disks, outcome};
use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::mqtt::{Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline};

/// Messages that go to a full disk at most, and the bytes of each. An inbox holds them all.
const LARGE_MAX: u16 = 900;
const LARGE_BYTES: usize = 60_000;

/// The first node has served the devices, and acknowledged ten messages for them.
fn ten_messages(cluster: &Cluster, topic: &'static str) -> Fleet {
    let mut fleet = Fleet::away_from(cluster, 0, topic);
    fleet.queue(cluster, 0, 1, 5);
    fleet.queue(cluster, 0, 2, 5);
    fleet
}

fn through_a_drain(cluster: &mut Cluster) {
    let mut fleet = ten_messages(cluster, "drained");
    let order = |verb: &[&str]| {
        let (code, text) = outcome(cli(cluster, (1, OPERATOR), verb).output());
        assert_eq!(code, Some(0), "{text}");
    };

    order(&["drain", "n1"]);
    deadline::until("n1 leads nothing", WITHIN, || match cluster.led_by(0)? {
        led if led.is_empty() => Ok(()),
        led => Err(format!("{led:?}")),
    });

    fleet.collect(cluster, 1);
    order(&["drain", "n1", "--undo"]);
    cluster.wait_ready();
}

fn through_a_stop(cluster: &mut Cluster) {
    let mut fleet = ten_messages(cluster, "stopped");
    stop(cluster, 0);
    fleet.collect(cluster, 2);
    cluster.start_all();
}

fn through_a_kill_and_a_restart(cluster: &mut Cluster) {
    let mut fleet = ten_messages(cluster, "killed");
    cluster.nodes[0].kill();
    cluster.start_all();
    fleet.collect(cluster, 1);
    // What was taken elsewhere does not come again from the node's own disk.
    fleet.collect(cluster, 0);
}

fn when_the_node_never_comes_back(cluster: &mut Cluster) {
    let heir = persistent(Version::V5, "heir");
    subscribed(cluster, 0, &heir, "wills", 1).disconnect().unwrap();

    let _doomed = cluster.connect_as(0, &user_connect(Version::V5, "doomed").will("wills", "gone", 1, false));
    let mut early = ten_messages(cluster, "early");
    let mut late = ten_messages(cluster, "late");

    cluster.nodes[0].kill();
    early.collect(cluster, 1);
    cluster.wait_online(&[1, 2], "doomed", false, WITHIN);
    late.queue(cluster, 1, 1, 10);
    late.collect(cluster, 2);
    assert_hears(&mut resume(cluster, 2, &heir), "wills", b"gone", WITHIN);
}

#[test]
fn acknowledged_messages_survive_a_crash_of_the_receiving_node() {
    let mut cluster = Cluster::beside_others();
    through_a_drain(&mut cluster);
    through_a_stop(&mut cluster);
    through_a_kill_and_a_restart(&mut cluster);
    when_the_node_never_comes_back(&mut cluster);
}

fn through_a_power_loss_of_all_nodes(cluster: &mut Cluster) {
    let mut fleet = ten_messages(cluster, "dark");
    cluster.disks.iter().for_each(|disk| disk.cut_power());
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.disks.iter().for_each(|disk| disk.restore_power());
    cluster.start_all();
    fleet.collect(cluster, 1);
}

/// Nodes that cannot write acknowledge nothing. With room they go on by themselves, and they alone have all that was acknowledged.
fn through_full_disks_of_a_majority(cluster: &mut Cluster) {
    let device = persistent(Version::V5, "patient");
    subscribed(cluster, 0, &device, "large", 1).disconnect().unwrap();
    publish(cluster, 0, "large", 1, 0..10);
    let mut publisher = cluster.connect(0, "filling");
    cluster.disks[1..].iter().for_each(|disk| disk.fill());
    let is_refused = |number: &u16| {
        publisher.publish_acknowledged("large", format!("{number:LARGE_BYTES$}").as_bytes(), false) != Ok(0)
    };
    let refused = (10..LARGE_MAX).find(is_refused).expect("what no majority can write is not acknowledged");

    cluster.nodes[0].kill();
    cluster.disks[1..].iter().for_each(|disk| disk.make_room());
    [1, 2].into_iter().for_each(|place| cluster.wait_node_ready(place));
    publish(cluster, 1, "large", 1, LARGE_MAX..LARGE_MAX + 1);
    let mut back = resume(cluster, 2, &device);
    assert_gets(&mut back, 0..refused);
    // The one without an answer may have been written.
    let mut next = take(&mut back, 1);
    if next == [refused] {
        next = take(&mut back, 1);
    }
    assert_eq!(next, [LARGE_MAX]);
}

#[test]
fn acknowledged_messages_outlive_a_power_loss_and_full_disks() {
    if !has_disks("persistent sessions on disks that fail") {
        return;
    }
    let mut cluster = Cluster::on_disks(Options::default());
    through_a_power_loss_of_all_nodes(&mut cluster);
    through_full_disks_of_a_majority(&mut cluster);
}
