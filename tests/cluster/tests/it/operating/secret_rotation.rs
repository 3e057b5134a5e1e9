//! The cluster secret changes with two rolling restarts.

use crate::common::ALL;
use rollcall_test_cluster::{Cluster, deadline, http};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

fn restart_with_new_secret(cluster: &mut Cluster, place: usize, accepted: &str) {
    let node = &mut cluster.nodes[place];
    node.terminate();
    node.ended(TIMEOUT);
    node.set_variable("ROLLCALL_CLUSTER__SECRET", "the next secret");
    node.set_variable("ROLLCALL_CLUSTER__ACCEPTED_SECRETS", accepted);
    node.start();
}

#[test]
fn a_mismatch_is_reported_and_a_rotation_keeps_every_node_ready() {
    let mut cluster = Cluster::beside_others();
    restart_with_new_secret(&mut cluster, 0, "");
    deadline::until("/readyz names the secret", TIMEOUT, || {
        let text = http::request(cluster.nodes[0].addresses.admin, "GET", "/readyz", &[])?.text();
        if text.contains("the cluster secret differs") { Ok(()) } else { Err(text) }
    });

    cluster.wait_node_ready(1);
    for accepted in ["a secret of the scenarios", ""] {
        for place in ALL {
            restart_with_new_secret(&mut cluster, place, accepted);
            cluster.wait_ready();
        }
    }
}
