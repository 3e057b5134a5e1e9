//! A node is killed under a connected fleet whose devices have their own users and persistent sessions.

use super::{
    bench::{Bench, CONNECTED},
    default_cluster, scale,
    usage::{self, MIB},
};
use rollcall_test_cluster::{Cluster, config::ADMIN, metrics};

/// The rate of the whole fleet. Seven nodes on two cores sustain it beside the connects.
const MESSAGES_PER_SECOND: u64 = 200;

fn memory(cluster: &Cluster) -> u64 {
    usage::measure(cluster).iter().map(|node| node.memory).sum()
}

fn folded_subscriptions(cluster: &Cluster) -> f64 {
    let admins = cluster.nodes.iter().map(|node| node.addresses.admin);
    let samples = admins.flat_map(|admin| metrics::samples(admin, "rollcall_inbox_subscriptions").unwrap_or_default());
    samples.filter(|sample| sample.labels.contains("folded")).map(|sample| sample.value).sum()
}

#[test]
fn after_a_node_is_killed_every_status_is_right_and_every_acknowledged_message_arrives() {
    if !rollcall_test_platforms::linux_provides("/proc") {
        return;
    }

    let devices = scale("DEVICES").unwrap_or(100);
    let nodes = scale("NODES").unwrap_or(3);
    let mut cluster = default_cluster(nodes as usize);
    let idle = memory(&cluster);

    let interval_ms = (devices * 1_000 / scale("MESSAGE_RATE").unwrap_or(MESSAGES_PER_SECOND)).max(1_000);
    let connect_rate = scale("CONNECT_RATE").unwrap_or(400);
    let timeout_s = 90 + devices / 200;
    let flags = format!(
        "--devices {devices} --interval {interval_ms}ms --connect-rate {connect_rate} --keep-alive 120s \
         --duration {timeout_s}s --timeout {timeout_s}s --keep"
    );

    let mut bench = Bench::start(&cluster, ADMIN, &flags);
    bench.wait_for(CONNECTED);

    let loaded = memory(&cluster);
    let per_device = loaded.saturating_sub(idle) / devices;
    println!(
        "memory of all nodes: {} MiB idle, {} MiB loaded, {per_device} bytes per device",
        idle / MIB,
        loaded / MIB
    );
    println!("subscriptions that a pattern route covers: {}", folded_subscriptions(&cluster));

    // The cluster group's leader is the worst node to lose, because all leases depend on it.
    let victim = cluster.leader();
    cluster.nodes[victim].kill();
    let outage = bench.wait_for("recovered in");
    println!("memory of the remaining nodes: {} MiB", memory(&cluster) / MIB);
    bench.interrupt();
    let report = bench.assert_passes();

    assert_eq!(report["offline"], devices / 20);
    assert_eq!(report["online"], devices - devices / 20);
    let outage = outage.trim_start_matches("rollcall: ");
    println!("{devices} devices on {nodes} nodes, {per_device} bytes each; {outage}");
}
