//! A node serves with each numeric setting at the lowest and the highest value that it accepts.

use crate::common::cli;
use crate::inboxes::devices::{WITHIN, next_packet, persistent, subscribed};
use rollcall_config::{KEYS, ValueKind};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::mqtt::{Version, kind};
use rollcall_test_cluster::{Cluster, Options};

/// Its highest value makes a node wait for the others.
const NEEDS_OTHER_NODES: &str = "cluster.expect_nodes";

fn one_node() -> Options {
    Options { nodes: 1, replicas: 1, ..Options::beside_others() }
}

/// Bisects between an accepted value and `end`.
fn last_accepted(mut accepted: u64, mut end: u64, is_accepted: impl Fn(u64) -> bool) -> u64 {
    if is_accepted(end) {
        return end;
    }

    while accepted.abs_diff(end) > 1 {
        let middle = accepted.midpoint(end);
        *(if is_accepted(middle) { &mut accepted } else { &mut end }) = middle;
    }

    accepted
}

fn assert_serves(variable: &str, value: u64) {
    eprintln!("{variable}={value}");
    let cluster = Cluster::start_with(one_node(), |node| node.set_variable(variable, &value.to_string()));

    let mut client = subscribed(&cluster, 0, &persistent(Version::V5, "a"), "t", 1);
    client.send_publish("t", b"1", 1, 1).unwrap();

    let mut kinds = [(); 2].map(|()| next_packet(&mut client).kind());
    kinds.sort_unstable();

    assert_eq!(kinds, [kind::PUBLISH, kind::PUBACK]);
    cluster.wait_online(&[0], "a", true, WITHIN);
}

#[test]
fn each_numeric_setting_works_at_both_ends_of_its_range() {
    let plain = Cluster::start(one_node());
    let check = ["config", "check", plain.nodes[0].config().to_str().unwrap()];

    // The keys of a list's entries have no environment variables.
    for key in KEYS.iter().filter(|key| key.path != NEEDS_OTHER_NODES && !key.path.contains("[]")) {
        let ValueKind::Integer(type_max) = key.kind else { continue };
        let variable = format!("ROLLCALL_{}", key.path.to_uppercase().replace('.', "__"));
        let is_accepted = |value: u64| {
            cli(&plain, (0, ADMIN), &check).env(&variable, value.to_string()).output().unwrap().status.success()
        };

        let accepted = (0..40).map(|exponent| 1 << exponent).find(|value| is_accepted(*value));
        let accepted = accepted.unwrap_or_else(|| panic!("{variable} accepts no value"));
        for end in [0, type_max] {
            assert_serves(&variable, last_accepted(accepted, end, is_accepted));
        }
    }
}
