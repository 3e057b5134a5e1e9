//! Members that change their addresses, and members whose seeds name no other member.

use crate::common::{call, cli, outcome};
use rollcall_test_cluster::{Cluster, Options, config::ADMIN, ports};
use serde_json::Value;
use std::time::Duration;

const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn members_find_each_other_through_one_seed_after_all_addresses_have_changed() {
    let mut cluster = Cluster::beside_others();
    cluster.nodes.iter_mut().for_each(|node| node.kill());

    for node in &mut cluster.nodes {
        node.addresses.mesh.set_port(ports::free());
    }

    let seed = cluster.nodes[2].addresses.mesh.to_string();
    for node in &mut cluster.nodes {
        let address = node.addresses.mesh.to_string();
        node.set_variable("ROLLCALL_LISTENERS__MESH", &address);
        node.set_variable("ROLLCALL_CLUSTER__SEEDS", &seed);
    }

    cluster.start_all();
    cluster.wait_direct_links();

    let _device = cluster.connect(0, "device");
    cluster.assert_online(&[0, 1, 2], "device", true);
}

fn restart_with_seeds(cluster: &mut Cluster, place: usize, seeds: &[String]) {
    let node = &mut cluster.nodes[place];
    node.kill();
    node.set_variable("ROLLCALL_CLUSTER__SEEDS", &seeds.join(","));
    node.set_variable("ROLLCALL_CLUSTER__EXPECT_NODES", &seeds.len().to_string());
    node.start();
}

fn mesh_addresses(cluster: &Cluster) -> Vec<String> {
    cluster.nodes.iter().map(|node| node.addresses.mesh.to_string()).collect()
}

fn join(cluster: &Cluster, name: &str) -> (Option<i32>, String) {
    outcome(cli(cluster, (0, ADMIN), &["join", name]).output())
}

fn assert_join_is_refused(cluster: &Cluster, name: &str, remedy: &str) {
    let (code, text) = join(cluster, name);
    assert!(code == Some(1) && text.contains(&format!("{name} cannot join")) && text.contains(remedy), "{text}");

    let members = call(cluster, (0, ADMIN), "GET", "nodes", &Value::Null).text();
    assert!(!members.contains(&format!("\"{name}\"")), "{members}");
}

#[test]
fn a_cluster_grows_only_once_its_first_node_cannot_bootstrap_another() {
    let mut cluster = Cluster::start(Options { nodes: 1, ..Options::beside_others() });

    cluster.add_node("n2");
    let seeds = mesh_addresses(&cluster);
    assert_join_is_refused(&cluster, "n2", &format!("cluster.seeds = {seeds:?} and cluster.expect_nodes = 2 on n1,"));

    restart_with_seeds(&mut cluster, 0, &seeds);
    cluster.wait_ready();
    let (code, text) = join(&cluster, "n2");
    assert_eq!(code, Some(0), "{text}");

    let third = cluster.add_node("n3");
    cluster.wait_node_ready(third);
    let (code, text) = join(&cluster, "n3");
    assert_eq!(code, Some(0), "{text}");

    // No member knows the new address, so only the seeds lead the empty node to its cluster.
    let _device = cluster.connect(1, "device");
    cluster.nodes[0].kill();
    std::fs::remove_dir_all(cluster.data_dir(0)).unwrap();
    cluster.nodes[0].addresses.mesh.set_port(ports::free());

    let seeds = mesh_addresses(&cluster);
    cluster.nodes[0].set_variable("ROLLCALL_LISTENERS__MESH", &seeds[0]);
    restart_with_seeds(&mut cluster, 0, &seeds[..2]);
    cluster.wait_node_ready(0);
    cluster.assert_online(&[0], "device", true);
}

#[test]
fn a_member_with_unsafe_seeds_exits_until_they_are_corrected() {
    // Alone, because the empty node waits only a fixed time for its cluster to connect.
    let mut cluster = Cluster::alone("depends on discovery timeouts");
    let seeds = mesh_addresses(&cluster);
    let _device = cluster.connect(0, "device");

    for loses_disk in [false, true] {
        cluster.nodes[2].kill();
        if loses_disk {
            std::fs::remove_dir_all(cluster.data_dir(2)).unwrap();
        }

        restart_with_seeds(&mut cluster, 2, &seeds[2..]);
        let status = cluster.nodes[2].ended(EXIT_TIMEOUT);
        let log = cluster.nodes[2].log_end();
        assert!(status.code() == Some(1) && log.contains("cluster.expect_nodes = 3 on n3,"), "{status}: {log}");

        restart_with_seeds(&mut cluster, 2, &seeds);
        cluster.wait_ready();
        cluster.assert_online(&[2], "device", true);
    }
}

#[test]
fn a_pod_admits_a_new_pod_whose_safe_seeds_it_gets_with_the_rollout() {
    let variables = &[("ROLLCALL_SHARED_SEEDS", "true")];
    let mut cluster = Cluster::start(Options { nodes: 1, variables, ..Options::beside_others() });

    let second = cluster.add_node("n2");
    assert_join_is_refused(&cluster, "n2", "helm upgrade");

    let seeds = mesh_addresses(&cluster);
    restart_with_seeds(&mut cluster, second, &seeds);
    cluster.wait_node_ready(second);
    assert!(call(&cluster, (0, ADMIN), "GET", "nodes", &Value::Null).text().contains("\"n2\""));
}
