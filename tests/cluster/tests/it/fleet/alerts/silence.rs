//! A `silent` rule follows a device across its connections, nodes and protocols.

use super::{Ms, TIMEOUT, await_count, get, now, put, wait_until};
use crate::messages::http_publish::publish;
use rollcall_test_cluster::{Cluster, deadline};
use serde_json::json;

const INTERVAL: Ms = 400;

/// Repeats the action on one node after another, until the fleet has this many alerts.
fn repeat_until_alerts(cluster: &Cluster, expected: usize, action: impl Fn(usize) -> Option<()>) {
    let mut node = 0;
    deadline::until(&format!("{expected} alerts are open"), TIMEOUT, || {
        node = (node + 1) % cluster.nodes.len();
        let has_acted = action(node).is_some();
        wait_until(now() + INTERVAL);
        let counts = get(cluster, 0, "fleets/meters/counts");
        if has_acted && counts["alerts"] == expected { Ok(()) } else { Err(counts.to_string()) }
    });
}

#[test]
fn reconnects_hide_no_silence_and_any_publish_ends_it() {
    let cluster = Cluster::beside_others();
    put(&cluster, "fleets/meters", &json!({"client_ids": ["meter"]}));
    put(&cluster, "alert-rules/quiet", &json!({"fleet": "meters", "kind": "silent", "for_s": 2}));
    repeat_until_alerts(&cluster, 1, |node| cluster.try_connect(node, "meter").ok().map(drop));
    repeat_until_alerts(&cluster, 0, |node| {
        cluster.try_connect(node, "meter").ok()?.publish_acknowledged("readings", b"1", false).ok().map(|_| ())
    });

    let _meter = deadline::until("the meter connects", TIMEOUT, || cluster.try_connect(0, "meter"));
    await_count(&cluster, "meters", "alerts", 1);
    repeat_until_alerts(&cluster, 0, |_| {
        (publish(&cluster, 1, "readings?client_id=meter", b"1").status < 300).then_some(())
    });
}
