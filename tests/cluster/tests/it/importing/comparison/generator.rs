//! Generates an ACL and a bridge from a seed. They use few topic levels, so that their lines overlap.

use super::case::{Case, Client};
use crate::random::Random;
use std::fmt::Write as _;

const CLIENTS: [Client; 6] =
    [("backend", "backend"), ("ann", "x"), ("ann", "x/y"), ("bob", "y"), ("bob", "+"), ("ann/y", "z")];
const ANONYMOUS: Client = ("", "ann");
#[rustfmt::skip]
const TOPICS: &[&str] = &[
    "a/x", "a", "a/x/y", "a/ann", "a/ann/y", "a/*", "a//y", "a/p2p/y", "b/y", "b/a/x", "b/bob-y", "x/y", "/a",
    "site/a/x", "site/b/y", "$aws/x", "$aws/a/x",
];
#[rustfmt::skip]
const FILTERS: &[&str] = &[
    "#", "+", "+/#", "+/y", "+/+/y", "a", "a/#", "a/+", "a/x", "a/x/#", "a/+/y", "a/*", "b/#", "b/+", "/#", "site/#",
    "$aws/#", "$aws/x",
];
const PATTERNS: &[&str] = &["a/%c", "a/%c/#", "a/%u", "a/%u/#", "a/%u/y", "%c/#", "+/%c", "b/%u-%c", "$aws/%c"];
const ACCESS: &[&str] = &["", "read ", "write ", "readwrite ", "deny "];
const BRIDGE_FILTERS: &[&str] = &["#", "a/#", "a/+", "a/x", "b/#", "+/y", "x"];
const PREFIXES: &[&str] = &["", "", " \"\" site/", " site/ \"\"", " b/ site/", " a/ b/", " \"\" $aws/"];

pub(super) fn generate(seed: u64) -> Case {
    let mut random = Random(seed);
    let anonymous = random.below(2) == 0;
    Case {
        name: format!("seed {seed}"),
        settings: format!("allow_anonymous {anonymous}\n"),
        has_passwords: true,
        acl: if seed.is_multiple_of(10) { String::new() } else { acl(&mut random) },
        bridge: bridge(&mut random),
        clients: CLIENTS.into_iter().chain(anonymous.then_some(ANONYMOUS)).collect(),
        topics: TOPICS,
    }
}

fn acl(random: &mut Random) -> String {
    let mut text = String::new();
    for header in ["", "user ann\n", "user bob\n", "user ann/y\n", "user ann\n"] {
        text.push_str(header);
        for _ in 0..random.below(6) {
            let (keyword, filters) = match random.below(6) {
                0 => ("pattern", FILTERS),
                1 | 2 => ("pattern", PATTERNS),
                _ => ("topic", FILTERS),
            };
            writeln!(text, "{keyword} {}{}", random.pick(ACCESS), random.pick(filters)).unwrap();
        }
    }

    // One user may do everything, so that each permission of the others has a visible effect.
    text + "user backend\ntopic #\ntopic $aws/#\n"
}

fn bridge(random: &mut Random) -> String {
    let mut text = format!("bridge_protocol_version {}\n", random.pick(&["mqttv311", "mqttv50"]));
    for option in ["cleansession true", "try_private false", "bridge_outgoing_retain false", "remote_clientid edge"] {
        if random.below(3) == 0 {
            writeln!(text, "{option}").unwrap();
        }
    }

    for _ in 0..=random.below(4) {
        let filter = random.pick(BRIDGE_FILTERS);
        let direction = random.pick(&["in", "out", "both"]);
        writeln!(text, "topic {filter} {direction} {}{}", random.below(2), random.pick(PREFIXES)).unwrap();
    }

    text
}
