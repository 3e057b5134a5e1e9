//! After a full stop, the data and the backups of any release open whole.
//!
//! Without `ROLLCALL_BIN_BEFORE`, the data comes from the program under test.

use super::{STOPPED_WITHIN, stored::Stored};
use crate::common::{cli, outcome};
use crate::inboxes::devices::{WITHIN, assert_gets, persistent, publish, resume, subscribed};
use rollcall_test_cluster::config::{ADMIN, KEEP_WAY_BACK};
use rollcall_test_cluster::http::{self, basic};
use rollcall_test_cluster::mqtt::Version;
use rollcall_test_cluster::{Cluster, Options, binary, deadline};

fn cluster_of_the_release_before() -> Cluster {
    Cluster::start(Options { program: binary::rollcall_before(), ..Options::beside_others() })
}

fn stop_all(cluster: &mut Cluster) {
    cluster.nodes.iter().for_each(|node| node.terminate());
    for node in &mut cluster.nodes {
        node.ended(STOPPED_WITHIN);
    }
}

#[test]
fn data_opens_whole_even_if_one_member_is_late() {
    let mut cluster = cluster_of_the_release_before();
    let stored = Stored::write(&cluster);
    stop_all(&mut cluster);
    cluster.nodes.iter_mut().for_each(|node| node.set_program(None));

    cluster.nodes[..2].iter_mut().for_each(|node| node.start());
    (0..2).for_each(|place| cluster.wait_node_ready(place));

    cluster.start_all();
    stored.assert_whole(&cluster, 2);
}

#[test]
fn a_backup_is_restored_whole() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");

    let old = cluster_of_the_release_before();
    let stored = Stored::write(&old);
    let authorization = basic(ADMIN.0, ADMIN.1);
    let backup = deadline::until("a backup is taken", WITHIN, || {
        let response =
            http::request(old.nodes[0].addresses.admin, "GET", "/api/v1/backup", &[("Authorization", &authorization)])?;
        if response.status == 200 { Ok(response.body) } else { Err(response.text()) }
    });
    std::fs::write(&file, backup).unwrap();
    drop(old);

    let mut cluster = Cluster::awaiting_restore(Options::beside_others());
    let (code, text) = outcome(cli(&cluster, (0, ADMIN), &["restore", file.to_str().unwrap()]).output());
    assert_eq!(code, Some(0), "{text}");

    cluster.wait_ready();
    stored.assert_whole(&cluster, 1);
}

#[test]
fn keep_way_back_does_not_stop_a_cluster_with_the_serving_format() {
    let mut cluster = Cluster::start(Options { variables: &[KEEP_WAY_BACK], ..Options::default() });
    let newcomer = cluster.add_node("n4");
    cluster.wait_node_ready(newcomer);

    assert_sessions_survive_a_crash(&mut cluster);
}

fn assert_sessions_survive_a_crash(cluster: &mut Cluster) {
    let device = persistent(Version::V5, "device");
    subscribed(cluster, 0, &device, "t", 2).disconnect().unwrap();
    publish(cluster, 1, "t", 2, 0..3);

    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_all();

    assert_gets(&mut resume(cluster, 2, &device), 0..3);
}
