//! A node whose disk is full, has failed or hangs stops serving, and the other nodes go on.

use crate::common::{assert_hears, has_disks};
use crate::inboxes::devices::{WITHIN, arrive, assert_gets, persistent, publish, resume, stop, subscribed, take};
use rollcall_test_cluster::mqtt::{Connect, Connection, Packet, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline, http};
use std::time::Duration;

/// Enough client ids to meet every partition.
const DEVICES: usize = 9;
/// Far more than the disk has preallocated, and less than a packet may have.
const LARGE_BYTES: usize = 200_000;

/// The clients of the node whose disk is about to fail, and those that observe it from another node.
struct Clients {
    name: &'static str,
    node: usize,
    healthy: Vec<usize>,
    devices: Vec<Connection>,
    /// A persistent MQTT 3 subscriber.
    reader: (Connect, Connection),
    /// A persistent member of a shared subscription, whose other member is on a healthy node.
    worker: Connection,
    other_worker: Connection,
    with_will: Connection,
    will_reader: Connection,
    bystander: Connection,
}

impl Clients {
    fn connect(cluster: &Cluster, node: usize, name: &'static str) -> Clients {
        let healthy = cluster.others(node);
        let session = |version, role: &str| persistent(version, &format!("{name}-{role}"));
        let reader = session(Version::V311, "reader");
        let shared = format!("$share/workers/{name}/jobs");

        let will = format!("{name}/will");
        let with_will = user_connect(Version::V311, &format!("{name}-with-will")).will(&will, "gone", 1, true);
        subscribed(cluster, healthy[0], &session(Version::V5, "offline"), "load", 1).disconnect().unwrap();
        Clients {
            devices: (0..DEVICES).map(|number| cluster.connect(node, &format!("{name}-{number}"))).collect(),
            reader: (reader.clone(), subscribed(cluster, node, &reader, name, 1)),
            worker: subscribed(cluster, node, &session(Version::V5, "worker"), &shared, 1),
            other_worker: subscribed(cluster, healthy[1], &session(Version::V5, "other-worker"), &shared, 1),
            with_will: cluster.connect_as(node, &with_will),
            will_reader: subscribed(cluster, healthy[0], &session(Version::V5, "will-reader"), &will, 1),
            bystander: cluster.connect(healthy[0], &format!("{name}-bystander")),
            name,
            node,
            healthy,
        }
    }

    /// Writes to every kind of log until the node reports its disk.
    fn write_until_noticed(&mut self, cluster: &Cluster) {
        deadline::until("the node reports its disk", WITHIN, || {
            // A write may be refused during the election.
            let _ = self.bystander.publish_acknowledged("load", &vec![0; LARGE_BYTES], true);
            let ready = http::request(cluster.nodes[self.node].addresses.admin, "GET", "/readyz", &[])?.text();
            if ready.contains("storage: ") { Ok(()) } else { Err(ready) }
        });
    }

    /// Everything here is checked while the fault lasts.
    fn assert_node_is_out_and_others_serve(mut self, cluster: &Cluster) {
        let Clients { name, node, ref healthy, .. } = self;
        for connection in self.devices.iter_mut().chain([&mut self.reader.1, &mut self.worker, &mut self.with_will]) {
            connection.to_the_end(WITHIN).unwrap();
        }
        for number in 0..DEVICES {
            cluster.wait_online(healthy, &format!("{name}-{number}"), false, WITHIN);
        }
        assert_eq!(cluster.led_by(node), Ok(Vec::new()));
        assert_eq!(cluster.status(node, &format!("{name}-0")).unwrap().status, 503);
        assert!(cluster.try_connect(node, "turned-away").is_err());

        let will = format!("{name}/will");
        assert_hears(&mut self.will_reader, &will, b"gone", WITHIN);
        let (mut late, _) = arrive(cluster, healthy[1], &persistent(Version::V5, &format!("{name}-late")));
        // The retained will may still be on its way, and then comes as a new message.
        if late.subscribe_at(&will, 1).unwrap().is_empty() {
            assert_hears(&mut late, &will, b"gone", WITHIN);
        }

        publish(cluster, healthy[0], name, 1, 0..10);
        assert_gets(&mut resume(cluster, healthy[1], &self.reader.0), 0..10);
        publish(cluster, healthy[0], &format!("{name}/jobs"), 1, 0..10);
        let mut jobs = take(&mut self.other_worker, 10);
        jobs.sort_unstable();
        assert_eq!(jobs, Vec::from_iter(0..10));
        cluster.assert_online(healthy, &format!("{name}-bystander"), true);
    }
}

fn assert_serves_again(cluster: &mut Cluster, node: usize) {
    cluster.wait_node_ready(node);
    let _device = arrive(cluster, node, &user_connect(Version::V5, "afterwards"));
    cluster.assert_online(&[0, 1, 2], "afterwards", true);
}

#[test]
fn a_node_whose_disk_is_full_or_has_failed_stops_serving_and_the_others_go_on() {
    if !has_disks("a node whose disk is full or has failed") {
        return;
    }
    let mut cluster = Cluster::on_disks(Options::default());
    let leader = cluster.leader();
    let mut clients = Clients::connect(&cluster, leader, "full");
    cluster.disks[leader].fill();
    clients.write_until_noticed(&cluster);
    clients.assert_node_is_out_and_others_serve(&cluster);
    cluster.disks[leader].make_room();
    assert_serves_again(&mut cluster, leader);

    let follower = cluster.others(cluster.leader())[0];
    let mut clients = Clients::connect(&cluster, follower, "failed");
    cluster.disks[follower].cut_power();
    clients.write_until_noticed(&cluster);
    clients.assert_node_is_out_and_others_serve(&cluster);
}

#[test]
fn a_short_disk_stall_disconnects_no_client_and_a_long_one_suspends_the_node() {
    if !has_disks("a node whose disk hangs") {
        return;
    }
    let mut cluster = Cluster::on_disks(Options::default());
    let leader = cluster.leader();
    let mut clients = Clients::connect(&cluster, leader, "hung");
    cluster.disks[leader].frozen(|| {
        clients.bystander.begin_publish("load", b"waits for the disk", true).unwrap();
        deadline::holds("the clients stay connected", Duration::from_secs(2), || clients.devices[0].ping());
    });
    clients.bystander = cluster.connect(clients.healthy[0], "hung-bystander");
    clients.devices.iter_mut().for_each(|device| device.ping().unwrap());

    cluster.disks[leader].frozen(|| {
        clients.bystander.begin_publish("load", b"waits for the disk", true).unwrap();
        clients.assert_node_is_out_and_others_serve(&cluster);
        let ready = http::request(cluster.nodes[leader].addresses.admin, "GET", "/readyz", &[]).unwrap().text();
        assert!(ready.contains("storage: a write to the disk has not finished"), "{ready}");
    });
    assert_serves_again(&mut cluster, leader);
}

/// No other node takes over, so the node resumes its terms as the leader.
#[test]
fn a_single_node_serves_again_after_its_disk_has_hung() {
    if !has_disks("a single node whose disk hangs") {
        return;
    }

    let mut cluster = Cluster::on_disks(Options { nodes: 1, replicas: 1, ..Options::default() });
    let session = persistent(Version::V5, "device");
    let mut device = subscribed(&cluster, 0, &session, "t", 1);
    cluster.disks[0].frozen(|| {
        device.begin_publish("state", b"waits for the disk", true).unwrap();
        let answers = device.to_the_end(WITHIN).unwrap();
        let is_refusal = |packet: &Packet| packet.acknowledgement().is_some_and(|(_, code)| code >= 0x80);
        assert!(answers.iter().all(is_refusal), "{answers:?}");
    });

    cluster.wait_node_ready(0);
    cluster.wait_online(&[0], "device", false, WITHIN);
    publish(&cluster, 0, "t", 1, 0..3);
    assert_gets(&mut resume(&cluster, 0, &session), 0..3);
}

#[test]
fn a_start_reads_the_disk_and_not_the_page_cache() {
    if !has_disks("a page cache that differs from the disk") {
        return;
    }

    let mut cluster = Cluster::on_disks(Options { nodes: 1, replicas: 1, ..Options::default() });
    subscribed(&cluster, 0, &persistent(Version::V5, "device"), "t", 1).disconnect().unwrap();
    publish(&cluster, 0, "t", 1, 0..3);
    stop(&mut cluster, 0);

    // The database comes last, because sled changes what it finds damaged.
    for (file, named) in [
        ("witness", "data/witness, which records acknowledged writes, cannot be used"),
        ("journal-witness", "data/journal-witness, which records acknowledged writes, cannot be used"),
        ("journal/segment-000000000000", "but the journal ends with"),
        ("db/db", "the database"),
    ] {
        let path = cluster.data_dir(0).join(file);
        cluster.disks[0].invert_behind_cache(&path);
        cluster.nodes[0].start();
        assert_eq!(cluster.nodes[0].ended(WITHIN).code(), Some(1), "{file}");

        let log = cluster.nodes[0].log_end();
        assert!(log.lines().last().is_some_and(|line| line.contains(named)), "{file}: {log}");

        cluster.disks[0].invert_behind_cache(&path);
    }
}
