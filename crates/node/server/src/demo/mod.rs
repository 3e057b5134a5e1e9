//! `rollcall demo`: runs three nodes on loopback, connects and disconnects MQTT devices, and kills one node. Each cell
//! of the printed tables is a response from that node's own HTTP port.
//!
//! The steps and their checks are in `scenario.rs` and `fleet.rs`, the child processes in `node_process.rs`, and the
//! status queries in `queries.rs`.

mod checker;
mod devices;
mod fleet;
mod http;
mod mqtt_client;
mod node_process;
mod ports;
mod queries;
mod scenario;

use crate::{cli::DemoArguments, signals::StopRequests};
use node_process::NodeProcess;
use ports::NodePorts;
use rollcall_platform::open_files;
use rollcall_terminal::{failure::Failure, output};
use scenario::Scenario;
use std::{path::Path, time::Duration};
use tempfile::TempDir;

const USERNAME: &str = "user0";
const PASSWORD: &str = "secret0";
/// An administrator, so that every view and form of the console can be tried.
const ADMIN_USERNAME: &str = "admin";
const ADMIN_PASSWORD: &str = "demo-admin";
const NODE_COUNT: usize = 3;
/// The lease duration of the demo's nodes, which equals Rollcall's default.
const LEASE_MS: u64 = 5_000;
/// The maximum number of cluster starts. A start is retried if another process binds a chosen port first.
const START_ATTEMPTS: usize = 3;
/// How long the new cluster may take until every node serves status queries.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the nodes may take to drain when the demo exits.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the demo until it finishes, fails or is interrupted. The node processes always exit with it.
pub(crate) fn run(arguments: &DemoArguments) -> Result<(), Failure> {
    open_files::raise_limit();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::io("cannot start the runtime", &error))?;

    runtime.block_on(async {
        let mut stops =
            StopRequests::listen(false).map_err(|error| Failure::io("cannot listen for signals", &error))?;
        let folder = tempfile::Builder::new()
            .prefix("rollcall-demo-")
            .tempdir()
            .map_err(|error| Failure::io("cannot create a temporary directory", &error))?;

        let outcome = tokio::select! {
            outcome = run_scenario(&folder, arguments.once) => outcome,
            request = stops.next() => {
                output::line(format_args!("\n{request}: stopping the demo"))?;
                match arguments.once {
                    true => Err(Failure::new("interrupted before the demo finished")),
                    false => Ok(()),
                }
            }
        };

        if outcome.is_err() {
            show_logs(folder.path());
        }

        outcome
    })
}

async fn run_scenario(folder: &TempDir, once: bool) -> Result<(), Failure> {
    output::line(format_args!(
        "Three nodes on loopback, data under {}, user {USERNAME}, password {PASSWORD}",
        folder.path().display()
    ))?;

    let nodes = start_cluster(folder.path()).await?;
    let mut story = Scenario::new(nodes);
    story.run().await?;

    if once {
        output::line("All checks passed.")?;
    } else {
        output::line("The cluster stays up until Ctrl-C.")?;
        story.keep_running().await?;
    }

    story.shut_down(DRAIN_TIMEOUT).await;
    Ok(())
}

/// Starts the nodes on free ports and waits until each serves status queries.
async fn start_cluster(folder: &Path) -> Result<Vec<NodeProcess>, Failure> {
    let mut attempt = 1;
    loop {
        let ports = ports::choose(NODE_COUNT)?;
        let mut nodes = Vec::with_capacity(NODE_COUNT);
        for (index, of_node) in ports.iter().enumerate() {
            nodes.push(NodeProcess::new(&folder.join(format!("attempt{attempt}")), index, *of_node, &ports)?);
        }

        for node in &mut nodes {
            node.start()?;
        }

        let shown: Vec<String> = nodes
            .iter()
            .map(|node| {
                let NodePorts { mqtt, http, admin, .. } = node.ports();
                format!("  {}: mqtt {mqtt}, http {http}, admin {admin}, process {}", node.name(), node.pid_text())
            })
            .collect();

        output::line(shown.join("\n"))?;
        match queries::wait_until_all_respond(&mut nodes, BOOTSTRAP_TIMEOUT).await {
            Ok(()) => return Ok(nodes),
            Err(failure) if attempt < START_ATTEMPTS && nodes.iter().any(NodeProcess::had_port_conflict) => {
                output::line(format_args!(
                    "Another process took a port ({}); retrying.",
                    failure.messages().join(" ")
                ))?;
                attempt += 1;
            }
            Err(failure) => return Err(failure),
        }
    }
}

/// Prints the last lines of each node's log to help diagnose a failure.
fn show_logs(folder: &Path) {
    const LINES: usize = 15;

    let Ok(attempts) = std::fs::read_dir(folder) else { return };
    for attempt in attempts.flatten() {
        for index in 0..NODE_COUNT {
            let path = node_process::log_path(&attempt.path(), index);
            let Ok(log) = std::fs::read(&path) else { continue };
            let log = String::from_utf8_lossy(&log);
            let lines: Vec<&str> = log.lines().collect();
            output::print_stderr(format_args!("the last lines of {}:", path.display()));

            for line in &lines[lines.len().saturating_sub(LINES)..] {
                output::print_stderr(format_args!("  {line}"));
            }
        }
    }
}
