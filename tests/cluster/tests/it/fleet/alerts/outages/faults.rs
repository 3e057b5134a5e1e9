//! Injects the faults, and observes when the cluster is available.

use super::schedule::FaultKind;
use super::spans::span;
use super::timeline::{Fault, THRESHOLD};
use crate::common::ALL;
use crate::fleet::alerts::{Ms, TIMEOUT, now, wait_until};
use rollcall_test_cluster::{Cluster, config::OPERATOR, deadline, http};
use std::net::SocketAddr;

const PROBE_INTERVAL: Ms = 300;

/// Takes nodes down for longer than the threshold and the lease, and waits until they are ready again.
pub(super) fn inject(cluster: &mut Cluster, kind: FaultKind, stops_gracefully: bool) -> Fault {
    let nodes = match kind {
        FaultKind::Kill => vec![cluster.leader()],
        // This leader also evaluates the online shares.
        FaultKind::Pause => vec![deadline::until("partition 0 has a leader", TIMEOUT, || {
            let leads = |node: &usize| cluster.led_by(*node).unwrap_or_default().concat().contains("partition-0");
            ALL.into_iter().find(leads).ok_or_else(String::new)
        })],
        FaultKind::Stop => ALL.to_vec(),
    };

    let began = now();
    match kind {
        FaultKind::Pause => cluster.nodes[nodes[0]].pause(),
        FaultKind::Stop if stops_gracefully => {
            cluster.nodes.iter().for_each(|node| node.terminate());
            for node in &mut cluster.nodes {
                node.ended(TIMEOUT);
            }
        }
        FaultKind::Kill | FaultKind::Stop => nodes.iter().for_each(|node| cluster.nodes[*node].kill()),
    }

    let down = span(now(), now() + THRESHOLD + 1_000);
    wait_until(down.end);

    if kind == FaultKind::Pause {
        cluster.nodes[nodes[0]].resume();
    }

    cluster.start_all();
    Fault { kind, nodes, whole: span(began, now()), down }
}

/// Waits for an interval, and returns true if the node then answers a query that reads all partitions.
pub(super) fn probe(node: SocketAddr) -> bool {
    wait_until(now() + PROBE_INTERVAL);
    let authorization = http::basic(OPERATOR.0, OPERATOR.1);
    let response = http::request(node, "GET", "/clients?limit=1&prefix=none", &[("Authorization", &authorization)]);
    response.is_ok_and(|response| response.status == 200)
}
