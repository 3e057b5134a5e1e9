//! Runs the manual's examples that need an external system, in the scenarios that start that system.

use crate::common::outcome;
use rollcall_test_cluster::{Cluster, binary, config::ADMIN};
use std::{fs, process::Command};

/// Returns the first code block that contains `text` on a page about integrations.
pub(super) fn block(page: &str, text: &str) -> String {
    let content = fs::read_to_string(binary::workspace_root().join("docs/integrations").join(page)).unwrap();
    let found = content.split("```").skip(1).step_by(2).find(|code| code.contains(text));
    found.unwrap_or_else(|| panic!("{page} has no block with {text}")).split_once('\n').unwrap().1.to_owned()
}

/// Runs shell commands against the first node, with the external system's `actual` address in place of the `shown` one.
#[track_caller]
pub(super) fn run(cluster: &Cluster, commands: &str, shown: &str, actual: &str) {
    assert!(commands.contains(shown), "the example does not use {shown}: {commands}");

    let addresses = &cluster.nodes[0].addresses;
    let script = [r#"rollcall() { "$PROGRAM" "$@"; }; "#, commands].concat().replace(shown, actual);
    let output = Command::new("bash")
        .arg("-ec")
        .arg(&script)
        .env("PROGRAM", binary::rollcall())
        .env("ROLLCALL_ADMIN_URL", format!("http://{}", addresses.admin))
        .env("ROLLCALL_MQTT_URL", format!("mqtt://{}", addresses.mqtt))
        .envs([("ROLLCALL_USER", ADMIN.0), ("ROLLCALL_PASSWORD", ADMIN.1)])
        .output();

    let (code, text) = outcome(output);
    assert_eq!(code, Some(0), "{script}\n{text}");
}
