//! Requests to the admin listeners of a cell's nodes.

use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::http::{self, basic};
use rollcall_test_cluster::{Cluster, deadline};
use serde_json::Value;
use std::time::Duration;

/// A failover and the longest backoff, on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(40);

/// Calls the management API until it succeeds, and returns the body.
pub(crate) fn call(cluster: &Cluster, node: usize, method: &str, path: &str, body: &str) -> String {
    let authorization = basic(ADMIN.0, ADMIN.1);
    let target = format!("/api/v1/{path}");
    deadline::until(&format!("{method} {path}"), TIMEOUT, || {
        let response = http::send_json(
            cluster.nodes[node].addresses.admin,
            method,
            &target,
            &[("Authorization", &authorization)],
            body,
        )?;

        if response.status < 300 { Ok(response.text()) } else { Err(response.text()) }
    })
}

pub(crate) fn check_no_partition_moves(cluster: &Cluster) -> Result<(), String> {
    let body: Value = serde_json::from_str(&call(cluster, 0, "GET", "partitions", "")).expect("JSON");
    let partitions = body["partitions"].as_array().expect("a list");
    match partitions.iter().find(|partition| partition["moving"] != false) {
        Some(moving) => Err(format!("a partition is moving: {moving}")),
        None => Ok(()),
    }
}

pub(crate) fn inbox_groups_led_by(cluster: &Cluster, node: usize) -> usize {
    cluster.led_by(node).unwrap_or_default().iter().filter(|group| group.contains("inboxes")).count()
}
