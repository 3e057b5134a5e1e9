//! More devices than a node's memory allows.

use super::default_cluster;
use crate::{common::total, rules::api};
use rollcall_test_cluster::{
    cluster::READY_WITHIN,
    deadline::until,
    mqtt::{Connection, Refused, Version, user_connect},
    tools,
};
use serde_json::Value;

/// Less than an idle node uses.
const MEMORY_KIB: u64 = 4_096;
/// A node accepts this many clients regardless of its memory.
const CLIENTS_MIN: usize = 256;
const SERVER_BUSY: u8 = 0x89;

#[test]
fn a_node_that_is_short_of_memory_rejects_new_clients_and_serves_the_others() {
    let can_mount = tools::run("unshare", &["--mount", "mount", "--bind", "/dev/null", "/proc/meminfo"]).is_ok();
    if !tools::available("a node that is short of memory", "root and mount namespaces", can_mount) {
        return;
    }
    let mut cluster = default_cluster(1);
    cluster.nodes[0].kill();
    cluster.nodes[0].fake_memory_size(MEMORY_KIB);
    cluster.start_all();
    let mut devices: Vec<_> = (0..CLIENTS_MIN).map(|number| cluster.connect(0, &format!("d{number}"))).collect();

    let excess = Connection::connect(cluster.nodes[0].addresses.mqtt, &user_connect(Version::V5, "excess"));
    assert_eq!(excess.err(), Some(Refused::Code(SERVER_BUSY)));
    assert_eq!(total(&cluster, 0, "rollcall_connects_total", "memory") as u64, 1);
    let alarms = api(&cluster, 0, "GET", "alarms", &Value::Null).text();
    assert!(alarms.contains("of 4 MiB and accepts at most 256 clients"), "{alarms}");
    cluster.assert_online(&[0], "d0", true);

    let _takeover = cluster.connect(0, "d1");
    devices.pop().unwrap().disconnect().unwrap();
    until("a new device replaces one that has left", READY_WITHIN, || cluster.try_connect(0, "excess"));
    devices[0].ping().unwrap();
}
