//! Runs Mosquitto on a configuration and Rollcall on its import, and compares logins, publishes and deliveries.
//! Rollcall must permit nothing more, and the import's report must explain everything that it permits less.

mod case;
mod explain;
mod generator;
mod observe;
mod typical;

use super::from_mosquitto::{open_listener, start_mosquitto};
use super::import;
use crate::common::{cli, outcome};
use case::Case;
use observe::observe;
use rollcall_test_cluster::{Cluster, Options, binary, config::ADMIN, ports, tools};
use serde_json::Value;
use std::{fs, net::SocketAddr, process::Command};

const FIRST_VARIABLE: &str = "ROLLCALL_IMPORT_FIRST";
const SEEDS_VARIABLE: &str = "ROLLCALL_IMPORT_SEEDS";
/// The default seeds include a broker without an ACL, and anonymous clients under a deny pattern.
const DEFAULT_FIRST: u64 = 38;
const DEFAULT_SEEDS: u64 = 3;
const DIFFERENCES_SHOWN_MAX: usize = 20;

fn has_mosquitto() -> bool {
    let is_installed = tools::program("mosquitto") && tools::program("mosquitto_passwd");
    tools::available("comparing with Mosquitto", "the package mosquitto", is_installed)
}

/// Starts a node with the translated `[auth]` section, and imports the files. Returns the report too.
fn start_imported(config: &str) -> (Cluster, Value) {
    let translate = ["import", "mosquitto", "--config", config, "--config-only", "--json"];
    let output = Command::new(binary::rollcall()).args(translate).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let translated: Value = serde_json::from_slice(&output.stdout).unwrap();
    let more = format!("[auth]{}", translated["configuration"].as_str().unwrap().split_once("[auth]").unwrap().1);
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, more, ..Options::beside_others() });
    let (code, text) = outcome(cli(&cluster, (0, ADMIN), &["policies", "remove", "all-others-may"]).output());
    assert_eq!(code, Some(0), "{text}");

    let report = import(&cluster, &["mosquitto", "--config", config]);
    (cluster, report)
}

fn compare(case: &Case) {
    println!("comparing {}", case.name);
    let folder = tempfile::tempdir().unwrap();
    let [local, remote] = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], ports::free())));
    let config = case.write(folder.path(), local, remote);
    let remote_config = folder.path().join("remote.conf");
    fs::write(&remote_config, open_listener(remote)).unwrap();
    let before = {
        let _brokers = [start_mosquitto(&remote_config, remote), start_mosquitto(&config, local)];
        observe(case, local, remote)
    };
    let _remote = start_mosquitto(&remote_config, remote);
    let (cluster, report) = start_imported(config.to_str().unwrap());
    let after = observe(case, cluster.nodes[0].addresses.mqtt, remote);

    let findings = explain::findings(&report);
    let gained = after.iter().filter(|&(fact, count)| {
        let duplicates = usize::from(findings.iter().any(|finding| finding.explains_duplicate(fact)));
        before.get(fact).is_none_or(|earlier| earlier + duplicates < *count)
    });

    let lost: Vec<_> = before.keys().filter(|fact| !after.contains_key(*fact)).collect();
    let unreported = lost.iter().filter(|fact| !findings.iter().any(|finding| finding.explains(fact)));
    let differences: Vec<String> = gained
        .map(|(fact, count)| format!("more often in Rollcall ({count} times): {fact:?}"))
        .chain(unreported.map(|fact| format!("only in Mosquitto, and not reported: {fact:?}")))
        .take(DIFFERENCES_SHOWN_MAX)
        .collect();

    let Case { name, settings, acl, bridge, .. } = case;
    assert!(differences.is_empty(), "{name}:\n{}\n\n{settings}\n{acl}\n{bridge}\n{report}", differences.join("\n"));
    println!("{name}: {} observations, {} reported differences", before.len(), lost.len());
}

#[test]
fn generated_configurations_differ_only_as_reported() {
    let number = |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    if has_mosquitto() {
        let first = number(FIRST_VARIABLE, DEFAULT_FIRST);
        (first..first + number(SEEDS_VARIABLE, DEFAULT_SEEDS)).for_each(|seed| compare(&generator::generate(seed)));
    }
}

#[test]
fn home_automation_configurations_differ_only_as_reported() {
    if has_mosquitto() {
        compare(&typical::home_assistant());
        compare(&typical::zigbee2mqtt());
    }
}

#[test]
fn cloud_bridges_differ_only_as_reported() {
    if has_mosquitto() {
        compare(&typical::aws_iot());
        compare(&typical::azure_iot_hub());
    }
}
