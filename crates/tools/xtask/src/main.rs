//! `cargo xtask`: the workspace's task runner. `verify` checks a change without modifying the work tree, `fix` applies
//! automatic fixes, and `demo` and `test` are the README's commands. The others run cluster scenarios, chaos tests,
//! simulations, fuzzers and deployment drills; `cargo xtask --help` lists them.
//!
//! This crate only decides what runs and in which order. Project rules are enforced by tests, not here.

#![forbid(unsafe_code)]

mod campaign;
mod capacity;
mod count;
mod descendants;
mod earlier_release;
mod failures;
mod fleet;
mod plan;
mod properties;
mod release;
mod speed;
mod step;
mod test_filters;
mod timings;
mod tree;
mod watchdog;

use clap::{Parser, Subcommand};
use std::os::unix::process::CommandExt;
use std::process::ExitCode;
use step::Step;

/// If this is `1`, `demo` and `test` compile with clippy and rustdoc and deny warnings, as all other commands do.
const LINT_VARIABLE: &str = "XTASK_LINT";

/// Run the workspace's checks, tests and drills.
#[derive(Parser)]
#[command(name = "cargo xtask", about)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum CiStage {
    /// Run the static checks, the build with lints, a short chaos run, and the chart, console and OpenAPI drills.
    Checks,
    /// Run the scenarios that `test` omits, except for the longest.
    Scenarios,
}

#[derive(Subcommand)]
enum Command {
    /// Build the server without optimization and run `rollcall demo`. `test` reuses the build.
    Demo {
        /// Exit after the demo's checks instead of keeping the cluster running.
        #[arg(long)]
        once: bool,
    },
    /// Run the crate tests, the simulation and the core scenarios. Lints only with `XTASK_LINT=1`.
    Test,
    /// Check a change: formatting, lints, documentation, dependencies, build and tests. Writes only to `target/`.
    Verify {
        /// Run only the steps whose name starts with this prefix.
        #[arg(long)]
        only: Option<String>,
        /// Build and lint everything, but run only the architecture tests and the tests of this crate, such as
        /// `crates/mqtt/broker`.
        #[arg(long = "crate", value_name = "FOLDER", value_parser = parse_crate_dir)]
        folder: Option<String>,
        /// Report the build time of each package and the slowest tests.
        #[arg(long)]
        timings: bool,
    },
    /// Apply automatic fixes: formatting, lints, transcripts and generated pages.
    Fix {
        /// Run only the steps whose name starts with this prefix.
        #[arg(long)]
        only: Option<String>,
    },
    /// Run CI, or one of its stages. `.ci/run` calls `ci checks`, `test` and `ci scenarios`.
    Ci {
        #[command(subcommand)]
        stage: Option<CiStage>,
    },
    /// Run all bug-finding tools in sequence: `verify`, simulations with new seeds, fuzzing, chaos cells, mutants,
    /// drills and long load tests. Continues after a failure, and writes `report.md` to a new directory in
    /// `target/campaign/`.
    Campaign {
        /// Start more rounds with new seeds until this many minutes have passed. One round takes about four hours.
        #[arg(long, default_value_t = 0)]
        minutes: u64,
        /// Run only these parts (comma-separated).
        #[arg(long, value_delimiter = ',')]
        only: Vec<String>,
    },
    /// Simulate a cluster under faults generated from seeds (`tests/simulation`).
    Simulate {
        /// Number of seeds to run.
        #[arg(long, default_value_t = 2000)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 0)]
        first: u64,
        /// Run only this seed and print its full trace.
        #[arg(long, conflicts_with_all = ["seeds", "first"])]
        seed: Option<u64>,
        /// Check messages, wills and events on clusters with more nodes than replicas.
        #[arg(long)]
        fleet: bool,
    },
    /// Simulate the raft crate under faults generated from seeds (`tests/simulation`).
    RaftSimulate {
        /// Number of seeds to run.
        #[arg(long, default_value_t = 1000)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 0)]
        first: u64,
        /// Run only this seed, to reproduce a failure.
        #[arg(long, conflicts_with_all = ["seeds", "first"])]
        seed: Option<u64>,
    },
    /// Run generated client and operator operations on three nodes, and check every message against a reference model.
    Model {
        /// Number of nodes. More than three use filtered feeds.
        #[arg(long, default_value_t = 3)]
        nodes: u8,
        /// Number of seeds to run.
        #[arg(long, default_value_t = 20)]
        seeds: u64,
        /// The first seed; a new one for each run by default.
        #[arg(long)]
        first: Option<u64>,
        /// Run only this seed, to reproduce a failure.
        #[arg(long, conflicts_with_all = ["seeds", "first"])]
        seed: Option<u64>,
    },
    /// Run Mosquitto on generated ACLs and bridges, and Rollcall on their import, and compare them.
    Imports {
        /// Number of seeds to run.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// The first seed; a new one for each run by default.
        #[arg(long)]
        first: Option<u64>,
    },
    /// Run the property tests with many new random cases. Failing cases are saved in `proptest-regressions/`.
    Properties {
        /// Run only the tests whose name contains this text.
        test: Option<String>,
        /// Number of cases per test.
        #[arg(long, default_value_t = 20_000)]
        cases: u32,
    },
    /// Fuzz all code that reads external input with random and corrupted bytes and events.
    Fuzz {
        /// Run only the targets whose name contains this text (default: `fuzzed_`).
        target: Option<String>,
        /// Seconds per target. The targets of one crate run in parallel.
        #[arg(long, default_value_t = 60)]
        seconds: u64,
        /// Random seed; a new one for each run by default.
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Run the MQTT test suites of Eclipse Paho and Mosquitto against each node of a three-node cluster. Requires
    /// Python and clones of both projects; see `docs/internals/testing.md`.
    Suites {
        /// Path to a clone of eclipse/paho.mqtt.testing.
        #[arg(long)]
        paho: String,
        /// Path to a clone of eclipse-mosquitto/mosquitto.
        #[arg(long)]
        mosquitto: String,
    },
    /// Start real nodes and run the scenarios of `tests/cluster`.
    Cluster {
        /// Run only the scenarios whose name contains this text.
        scenario: Option<String>,
    },
    /// Test the upgrade from earlier releases: after a full stop, by a backup, and rolling under load with a rollback.
    /// A rolling upgrade from a release before the previous one must be refused.
    Upgrade {
        /// Number of nodes. With more than three, the load includes devices with their own subscriptions.
        #[arg(long, default_value_t = 3)]
        nodes: u8,
        /// The release or commit to upgrade from; by default each one in `tests/cluster/previous-release`. Its binary is
        /// built once and cached.
        #[arg(long, value_name = "REVISION")]
        from: Option<String>,
    },
    /// Run three nodes under constant load, and check that memory stays flat and no acknowledged message is lost.
    Soak {
        /// Duration in minutes. Memory growth is measured from the second minute on.
        #[arg(long, default_value_t = 10)]
        minutes: u64,
        /// Target rate in messages per second.
        #[arg(long, default_value_t = 2000)]
        rate: u64,
    },
    /// Count instructions, allocations, system calls and wake-ups per message and per status query. Requires Valgrind
    /// and Python.
    Count(count::Arguments),
    /// Time every interface with a small and a large input, beside a peer or a floor. Uses a release build, or the binary
    /// in `ROLLCALL_BIN`. Requires Linux, Python, Java, PostgreSQL and Mosquitto.
    Speed(speed::Arguments),
    /// Compare the throughput of cluster sizes and partition counts, with an equal CPU share for each node. Uses a
    /// release build, or the binary in `ROLLCALL_BIN`. Requires root, Linux and Python.
    Capacity(capacity::Arguments),
    /// Run a large fleet on default settings. Uses a release build, or the binary in `ROLLCALL_BIN`.
    #[command(subcommand)]
    Fleet(fleet::Scenario),
    /// Reconnect clients in a tight loop while three nodes are killed and restarted, and check that all event consumers
    /// see the same history.
    Storm {
        /// Number of clients. Each can use two sockets: its own and the node's.
        #[arg(long, default_value_t = 10_000)]
        clients: u32,
        /// Approximate number of events. One node is killed per 100 000 events.
        #[arg(long, default_value_t = 1_000_000)]
        events: u64,
    },
    /// Send numbered messages to Kafka while it is silent and restarts, leaders are killed and a disk is lost.
    ///
    /// Needs a JDK and `tests/servers/install`.
    Outages {
        /// Number of QoS 1 messages.
        #[arg(long, default_value_t = 1_000_000)]
        messages: u64,
        /// How long Kafka receives nothing, in seconds.
        #[arg(long, default_value_t = 60)]
        silence_s: u64,
    },
    /// Check the Helm chart with Helm's engine, then run the rendered cluster in network namespaces: scale from 3 to 5
    /// to 3 nodes and restart all at once. Running it requires root, `ip`, `dnsmasq` and `curl`; `.ci/run` installs the
    /// tools.
    Chart,
    /// Install, scale, disrupt and upgrade the chart on a real three-node Kubernetes cluster on this machine. Requires
    /// root, Go and Debian; the first run builds Kubernetes.
    Kubernetes {
        /// The release or commit to upgrade from; by default the newest in `tests/cluster/previous-release`.
        #[arg(long, value_name = "REVISION")]
        from: Option<String>,
    },
    /// Test a real node against its OpenAPI description by calling every operation with generated arguments.
    Openapi,
    /// Build the image and run the Compose cluster on a separate Docker engine, while containers are killed and
    /// disconnected. Requires root and Debian's docker.io, docker-compose, debootstrap and prometheus.
    Containers {
        /// Compile inside the container, as users do, instead of using the locally built binary.
        #[arg(long)]
        from_source: bool,
    },
    /// Check that Prometheus with the shipped rules stays silent on a healthy cluster. Requires prometheus.
    Alerts,
    /// Check the dashboard's queries against two clusters, of which one loses its quorum. Requires prometheus.
    Dashboard,
    /// Check the manual's HAProxy configuration with devices that vanish or sleep. Requires root, haproxy and nftables.
    Proxy,
    /// Build a Debian package and an archive in `target/packages/`. Requires Debian's dpkg-dev and binutils.
    Package {
        /// Package this binary instead of compiling one with link-time and profile-guided optimization.
        #[arg(long, value_name = "PATH")]
        binary: Option<String>,
    },
    /// Build the archive, the Debian package and the chart in `target/release-files/`, with licenses and checksums.
    /// Requires Debian's dpkg-dev and binutils. On macOS, it builds only the archive.
    Release(release::Arguments),
    /// Install, upgrade, remove and reinstall the packages on a clean Debian system under systemd. Requires root and
    /// Debian; installs debootstrap and systemd-container if they are missing.
    PackageDrill,
    /// Check that the workspace compiles for macOS, and run an arm64 node under qemu-user. Installs the toolchains.
    Platforms,
    /// Run a test binary and terminate it if its tests stop finishing. Cargo calls this as the test runner.
    #[command(hide = true)]
    Watched {
        /// Terminate the binary after this many seconds without test output.
        seconds: u64,
        /// List the slowest tests afterwards.
        #[arg(long)]
        timings: bool,
        /// The test binary and its arguments.
        #[arg(last = true, required = true)]
        program: Vec<std::ffi::OsString>,
    },
    /// Test the console of real nodes in Chromium and save screenshots in `target/console-screenshots/`. Requires
    /// `chromium`, `chromedriver`, `npm` and Python; `.ci/run` installs them.
    Console,
    /// Start real nodes in network namespaces, inject faults, and check the history that clients observed. Requires
    /// root, `ip`, `tc`, `nft`, `iptables`, `strace`, `mkfs.ext4`, `python3` and libfaketime; `.ci/run` installs the
    /// tools.
    Chaos {
        /// Number of nodes. More than three use filtered feeds and pattern routes, on a release build.
        #[arg(long, default_value_t = 3, conflicts_with = "mutants")]
        nodes: u8,
        /// Run only one cell (fault scenario) for each kind of failure.
        #[arg(long)]
        short: bool,
        /// Run only these cells (comma-separated).
        #[arg(long)]
        cells: Option<String>,
        /// Random seed.
        #[arg(long)]
        seed: Option<u64>,
        /// Repeat with new seeds for this many seconds.
        #[arg(long)]
        seconds: Option<u64>,
        /// Check that the tests detect each mutant (a bug deliberately built into the server).
        #[arg(long)]
        mutants: bool,
    },
}

fn main() -> ExitCode {
    let lints = std::env::var(LINT_VARIABLE).is_ok_and(|value| value == "1");
    let (steps, must_not_write) = match Arguments::parse().command {
        Command::Verify { only, folder, timings } => {
            let steps = folder.map_or_else(plan::verify, plan::verify_crate);
            let steps = if timings { plan::with_timings(steps) } else { steps };
            (filter_steps(steps, only.as_deref()), true)
        }
        Command::Fix { only } => (filter_steps(plan::fix(), only.as_deref()), false),
        Command::Demo { once } => return run_demo(once, lints),
        Command::Test => (plan::test(lints), true),
        Command::Ci { stage: None } => {
            ([plan::ci_checks(), plan::test(true), plan::ci_scenarios()].into_iter().flatten().collect(), true)
        }
        Command::Ci { stage: Some(CiStage::Checks) } => (plan::ci_checks(), true),
        Command::Ci { stage: Some(CiStage::Scenarios) } => (plan::ci_scenarios(), true),
        Command::Campaign { minutes, only } => {
            return campaign::run(std::time::Duration::from_secs(60 * minutes), &only);
        }
        Command::Simulate { seeds, first, seed, fleet } => (plan::simulate(first, seeds, seed, fleet), false),
        Command::RaftSimulate { seeds, first, seed } => (plan::raft_simulate(first, seeds, seed), false),
        Command::Model { seed: Some(seed), nodes, .. } => (fleet::on_nodes(plan::model(seed, 1), nodes), false),
        Command::Model { seeds, first, seed: None, nodes } => {
            (fleet::on_nodes(plan::model(first.unwrap_or_else(plan::new_seed), seeds), nodes), false)
        }
        Command::Imports { seeds, first } => (plan::imports(first.unwrap_or_else(plan::new_seed), seeds), false),
        Command::Properties { test, cases } => (plan::properties(test, cases), false),
        Command::Fuzz { target, seconds, seed } => (plan::fuzz(target.as_deref(), seconds, seed), false),
        Command::Suites { paho, mosquitto } => (plan::suites(&paho, &mosquitto), false),
        Command::Cluster { scenario } => (plan::cluster(scenario.as_deref()), false),
        Command::Upgrade { from, nodes } => {
            return run_with_earlier_releases(from, usize::MAX, |before| fleet::on_nodes(plan::upgrade(before), nodes));
        }
        Command::Kubernetes { from } => return run_with_earlier_releases(from, 1, plan::kubernetes),
        Command::Soak { minutes, rate } => (plan::soak(minutes, rate), false),
        Command::Count(arguments) => (count::steps(&arguments), false),
        Command::Speed(arguments) => (speed::steps(&arguments), false),
        Command::Capacity(arguments) => (capacity::steps(&arguments), false),
        Command::Fleet(scenario) => (fleet::steps(scenario), false),
        Command::Storm { clients, events } => (plan::storm(clients, events), false),
        Command::Outages { messages, silence_s } => (plan::outages(messages, silence_s), false),
        Command::Watched { seconds, timings, program } => return run_test_binary(seconds, timings, &program),
        Command::Openapi => (plan::openapi(), false),
        Command::Alerts => (plan::drill_of_binary("alerts"), false),
        Command::Dashboard => (plan::drill_of_binary("dashboard"), false),
        Command::Proxy => (plan::drill_of_binary("proxy"), false),
        Command::Chart => (plan::chart(), false),
        Command::Console => (plan::console(), false),
        Command::Containers { from_source } => (plan::containers(from_source), false),
        Command::Package { binary } => (plan::package(binary.as_deref()), false),
        Command::Release(arguments) => (release::steps(&arguments), false),
        Command::Platforms => (plan::platforms(), false),
        Command::PackageDrill => (plan::package_drill(), false),
        Command::Chaos { short, cells, seed, seconds, mutants, nodes } => {
            let mut arguments = Vec::new();
            arguments.extend((!mutants).then(|| format!("--nodes={nodes}")));
            arguments.extend(short.then(|| "--short".to_owned()));
            arguments.extend(cells.map(|cells| format!("--cells={cells}")));
            arguments.extend(seed.map(|seed| format!("--seed={seed}")));
            arguments.extend(seconds.map(|seconds| format!("--seconds={seconds}")));

            let steps = plan::chaos(&arguments, mutants);
            (if nodes > 3 { fleet::on_release_build(steps) } else { steps }, false)
        }
    };

    if steps.is_empty() {
        eprintln!("xtask: no step matches the --only prefix");
        return ExitCode::from(2);
    }

    let before = must_not_write.then(tree::fingerprint);
    let done = step::run_all(&steps);
    if let (true, Some(before)) = (done, before)
        && before != tree::fingerprint()
    {
        eprintln!("xtask: the run modified project files; check `git status`, then commit or revert the changes");
        return ExitCode::FAILURE;
    }

    if done { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs a plan with the binary of the given revision, or else once for each of the newest `releases_max` releases.
fn run_with_earlier_releases(
    given: Option<String>,
    releases_max: usize,
    plan: impl Fn(&std::path::Path) -> Vec<Step>,
) -> ExitCode {
    let report = |sentence: &String| eprintln!("xtask: {sentence}");
    let passes = |revision: &String| {
        earlier_release::build_binary(revision).inspect_err(report).is_ok_and(|program| step::run_all(&plan(&program)))
    };
    let revisions = earlier_release::revisions(given).inspect_err(report);
    if revisions.is_ok_and(|all| all.iter().take(releases_max).all(passes)) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Builds the server and replaces this process with the demo, so that the demo handles Ctrl-C and sets the exit code.
fn run_demo(once: bool, lints: bool) -> ExitCode {
    if step::run_all(&plan::demo(lints)) {
        let mut demo = std::process::Command::new(step::sibling_binary("rollcall"));
        let error = demo.arg("demo").args(once.then_some("--once")).exec();
        eprintln!("xtask: cannot start the demo: {error}");
    }
    ExitCode::FAILURE
}

fn run_test_binary(seconds: u64, timings: bool, line: &[std::ffi::OsString]) -> ExitCode {
    let Some((program, arguments)) = line.split_first() else { return ExitCode::from(2) };
    if let (Ok(wanted), Ok(folder)) = (std::env::var(plan::TESTED_CRATE_VARIABLE), std::env::current_dir())
        && !plan::should_run_tests(&folder, &wanted)
    {
        return ExitCode::SUCCESS;
    }

    let mut command = std::process::Command::new(program);
    command.args(arguments);

    let mut out = std::io::stdout();
    let mut complaints = std::io::stderr();
    match watchdog::run(command, std::time::Duration::from_secs(seconds), timings, &mut out, &mut complaints) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("xtask: {}: {error}", program.display());
            ExitCode::FAILURE
        }
    }
}

/// Checks that the directory contains a crate. A misspelled path would otherwise match no tests and pass.
fn parse_crate_dir(named: &str) -> Result<String, String> {
    let folder = std::fs::canonicalize(named)
        .ok()
        .filter(|folder| folder.join("src").is_dir() && folder.join("Cargo.toml").is_file());
    folder
        .map(|folder| folder.display().to_string())
        .ok_or_else(|| "this directory does not contain a crate (Cargo.toml and src/)".to_owned())
}

fn filter_steps(steps: Vec<Step>, only: Option<&str>) -> Vec<Step> {
    steps.into_iter().filter(|step| only.is_none_or(|start| step.name.starts_with(start))).collect()
}
