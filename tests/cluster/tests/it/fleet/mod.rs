//! Fleets on clusters with default settings. The scenarios are small unless variables named `ROLLCALL_FLEET_…` scale
//! them, as `cargo xtask fleet` does.

pub(crate) mod alerts;
pub(crate) mod bench;
mod bench_tls;
mod command;
mod login_overload;
mod low_memory;
mod node_loss;
mod soak;
pub(crate) mod usage;

use crate::common::{cli, outcome};
use rollcall_test_cluster::{Cluster, Options, config::ADMIN};

/// Returns the value of `ROLLCALL_FLEET_{name}`.
pub(crate) fn scale(name: &str) -> Option<u64> {
    let variable = format!("ROLLCALL_FLEET_{name}");
    let text = std::env::var(&variable).ok()?;
    Some(
        text.parse()
            .ok()
            .filter(|number| *number > 0)
            .unwrap_or_else(|| panic!("{variable} must be a positive number")),
    )
}

fn default_cluster(nodes: usize) -> Cluster {
    Cluster::start(Options { nodes, ..Options::server_defaults() })
}

fn manage(cluster: &Cluster, arguments: &[&str]) {
    let (code, text) = outcome(cli(cluster, (0, ADMIN), arguments).output());
    assert_eq!(code, Some(0), "{text}");
}
