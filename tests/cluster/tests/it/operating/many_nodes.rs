//! A large cluster loses nodes one after another, and gets them back. `ROLLCALL_NODES` sets its size.

use crate::common::{assert_hears, cli, outcome, size};
use crate::inboxes::devices::Fleet;
use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::mqtt::Connection;
use rollcall_test_cluster::{Cluster, Options};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const LOSSES: usize = 4;
const ARRIVES_WITHIN: Duration = Duration::from_secs(15);

fn device_on(cluster: &Cluster, place: usize) -> Connection {
    let mut device = cluster.connect(place, &format!("device-{place}"));
    device.subscribe(&format!("cmd/{place}")).unwrap();
    device
}

/// Each node reports the next node's device online, and delivers a message to it.
fn assert_all_serve(cluster: &Cluster, devices: &mut BTreeMap<usize, Connection>) {
    let places: Vec<usize> = devices.keys().copied().collect();
    for (from, to) in places.iter().zip(places.iter().cycle().skip(1)) {
        cluster.wait_online(&[*from], &format!("device-{to}"), true, ARRIVES_WITHIN);
        let topic = format!("cmd/{to}");
        assert_eq!(devices.get_mut(from).unwrap().publish_acknowledged(&topic, b"go", false), Ok(0));
        assert_hears(devices.get_mut(to).unwrap(), &topic, b"go", ARRIVES_WITHIN);
    }
}

#[test]
fn a_large_cluster_loses_four_nodes_one_after_another_and_recovers() {
    let nodes = size("ROLLCALL_NODES").unwrap_or(LOSSES + 3);
    let mut cluster = Cluster::start(Options {
        nodes,
        partitions: 6,
        lease_ms: 5_000,
        ..Options::alone("measures the recovery of many nodes")
    });

    let mut devices: BTreeMap<_, _> = (0..nodes).map(|place| (place, device_on(&cluster, place))).collect();
    let mut fleet = Fleet::away_from(&cluster, nodes - 1, "news");
    let mut lost = Vec::new();
    for _ in 0..LOSSES {
        assert_all_serve(&cluster, &mut devices);

        // Every node depends on the leader of the cluster group.
        let victim = cluster.leader();
        let name = cluster.nodes[victim].name.clone();
        let led = cluster.led_by(victim).unwrap().len();
        fleet.queue(&cluster, victim, 1, 10);
        cluster.nodes[victim].kill();

        let killed = Instant::now();
        devices.remove(&victim);

        let survivors: Vec<usize> = devices.keys().copied().collect();
        cluster.wait_online(&survivors, &format!("device-{victim}"), false, cluster.offline_within());

        let offline = killed.elapsed();
        assert_all_serve(&cluster, &mut devices);

        let leave = ["leave", &name, "--wait", "--timeout", "90s"];
        let (code, text) = outcome(cli(&cluster, (survivors[0], OPERATOR), &leave).output());
        assert_eq!(code, Some(0), "{text}");

        println!("{name} led {led} groups: offline after {offline:.1?}, replaced after {:.1?}", killed.elapsed());
        lost.push(name);
    }

    for name in lost {
        let place = cluster.add_node(&name);
        cluster.wait_node_ready(place);
        devices.insert(place, device_on(&cluster, place));
        assert_all_serve(&cluster, &mut devices);
    }
    assert_eq!(devices.len(), nodes);

    fleet.collect(&cluster, cluster.nodes.len() - 1);
}
