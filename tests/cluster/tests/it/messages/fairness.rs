//! A flooding publisher delays the other connections of its worker thread only by a few batches.

use crate::common::next_message;
use crate::inboxes::devices::{WITHIN, arrive, subscribed};
use rollcall_test_cluster::mqtt::{Publish, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline};

/// These messages fit into the buffer of a socket that is not read.
const FLOOD: usize = 4000;
const OVERTAKING_MAX: usize = 256;
/// This profile has one MQTT worker.
const ONE_WORKER: (&str, &str) = ("ROLLCALL_NODE__PROFILE", "conformance");

fn await_stopped(process: u32) {
    deadline::until("all threads have stopped", WITHIN, || {
        let threads = std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
        let mut states = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
        states.find(|state| !state.contains(") T ")).map_or(Ok(()), Err)
    });
}

/// The node is paused while both clients send, so the order of delivery depends on its worker alone.
#[test]
fn a_flooding_publisher_starves_no_other() {
    let options =
        Options { nodes: 1, replicas: 1, lease_ms: 20_000, messages_per_second: 0, ..Options::beside_others() };
    let cluster = Cluster::start(Options { variables: &[ONE_WORKER], ..options });
    let node = &cluster.nodes[0];
    let connect = |id| user_connect(Version::V311, id);
    let mut observer = subscribed(&cluster, 0, &connect("observer"), "+", 0);
    let [mut flooder, mut quiet] = ["flooder", "quiet"].map(|id| arrive(&cluster, 0, &connect(id)).0);

    node.pause();
    await_stopped(node.process_id().unwrap());
    flooder.send(&Publish::new("f", "").bytes(Version::V311).repeat(FLOOD)).unwrap();
    quiet.publish("q", b"").unwrap();
    node.resume();

    let topics: Vec<_> = (0..=FLOOD).map(|_| next_message(&mut observer, WITHIN).topic).collect();
    let overtaking = topics.iter().position(|topic| topic == "q").unwrap();
    println!("{overtaking} of {FLOOD} messages came first");
    assert!(overtaking <= OVERTAKING_MAX);
}
