//! `rollcall import` against running clusters.

mod comparison;
mod device_lists;
mod from_mosquitto;
pub(crate) mod many_users;

use crate::common::{cli, outcome};
use rollcall_test_cluster::{Cluster, config::ADMIN};
use serde_json::Value;

/// Runs `rollcall import` as the administrator, and returns its JSON report.
fn import(cluster: &Cluster, arguments: &[&str]) -> Value {
    let output = cli(cluster, (0, ADMIN), &[&["import"], arguments, &["--json"]].concat()).output().unwrap();
    let report = serde_json::from_slice(&output.stdout);
    let (code, text) = outcome(Ok(output));
    assert_eq!(code, Some(0), "{text}");
    assert!(!text.contains("secret-") && !text.contains("$7$"), "a password or hash is in the output: {text}");
    report.unwrap()
}
