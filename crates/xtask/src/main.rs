//! The workspace's own tool: `cargo xtask verify` proves a change and never writes; `cargo xtask fix` repairs what can
//! be repaired by rote; `cargo xtask ci` is what `.ci/run` calls; `cargo xtask cluster` runs the process clusters,
//! `cargo xtask chaos` the same under faults, `cargo xtask upgrade` with the program of an earlier release; `cargo xtask chart`, `kubernetes` and `containers` what is deployed;
//! `cargo xtask console` the console in a browser, and `cargo xtask openapi` a node what its management API says of itself;
//! `cargo xtask suites` runs third-party MQTT suites; `cargo xtask simulate` and `cargo xtask raft-simulate` run many seeds of
//! the simulated rules and of the simulated raft crate; `cargo xtask properties` draws new cases for the property tests, and
//! `cargo xtask fuzz` tries malformed input; `cargo xtask model` checks real nodes against a reference model;
//! `cargo xtask campaign` runs all of these, one after the other, and writes a report.
//!
//! What does not belong here: a rule of the project. Those are tests; this only says in which order things run.

#![forbid(unsafe_code)]

mod campaign;
mod descendants;
mod earlier;
mod plan;
mod properties;
mod step;
mod timings;
mod tree;
mod watched;

use clap::{Parser, Subcommand};
use std::process::ExitCode;
use step::Step;

/// The workspace's own tool.
#[derive(Parser)]
#[command(name = "cargo xtask", about)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Prove a change: format, lints, pages, dependencies, build, tests. Writes nothing but `target/`.
    Verify {
        /// Run only the steps whose name starts so.
        #[arg(long)]
        only: Option<String>,
        /// Build and lint all, but run only the tests of this folder and of the architecture: `crates/broker`.
        #[arg(long = "crate", value_name = "FOLDER", value_parser = crate_folder)]
        folder: Option<String>,
        /// Show where the time goes: of each package while it builds, and of the slowest tests.
        #[arg(long)]
        timings: bool,
    },
    /// Repair what can be repaired by rote: format, lints, transcripts, generated pages.
    Fix {
        /// Run only the steps whose name starts so.
        #[arg(long)]
        only: Option<String>,
    },
    /// What `.ci/run` calls: the steps of `verify` and the short run of chaos, with the time of each before the tests
    /// begin.
    Ci,
    /// Run everything that finds faults, one part after the other: the proof, all cells of chaos, deliberate faults, new seeds,
    /// malformed input, drills, long loads. A part that fails stops no other; `target/campaign/report.md` tells of all.
    Campaign {
        /// Begin new rounds with new seeds until so many minutes have passed; one round takes about two hours.
        #[arg(long, default_value_t = 0)]
        minutes: u64,
        /// Only these parts, separated by commas.
        #[arg(long, value_delimiter = ',')]
        only: Vec<String>,
    },
    /// Run whole members under faults that seeds decide, `tests/simulation`.
    Simulate {
        /// How many seeds.
        #[arg(long, default_value_t = 2000)]
        seeds: u64,
        /// The first of them.
        #[arg(long, default_value_t = 0)]
        first: u64,
        /// Run this seed alone, with everything that happens in it.
        #[arg(long, conflicts_with_all = ["seeds", "first"])]
        seed: Option<u64>,
    },
    /// Run seeds of faults in the simulation of the raft crate, `tests/simulation`.
    RaftSimulate {
        /// How many seeds.
        #[arg(long, default_value_t = 1000)]
        seeds: u64,
        /// The first of them.
        #[arg(long, default_value_t = 0)]
        first: u64,
        /// Run this seed alone, to see a failure again.
        #[arg(long, conflicts_with_all = ["seeds", "first"])]
        seed: Option<u64>,
    },
    /// Run generated client and operator operations on three nodes, and check every message against a reference model.
    Model {
        /// How many seeds.
        #[arg(long, default_value_t = 20)]
        seeds: u64,
        /// The first of them; a new one each time by default.
        #[arg(long)]
        first: Option<u64>,
        /// Run only this seed, to reproduce a failure.
        #[arg(long, conflicts_with_all = ["seeds", "first"])]
        seed: Option<u64>,
    },
    /// Try new cases on the property tests, many more than the plain tests do. What fails is kept in a file beside the tests.
    Properties {
        /// Only tests whose name contains this.
        test: Option<String>,
        /// How many cases for each test.
        #[arg(long, default_value_t = 20_000)]
        cases: u32,
    },
    /// Try random and damaged bytes and events on all that reads what others send, for so many seconds each.
    Fuzz {
        /// Only targets whose name contains this, in place of `fuzzed_`.
        target: Option<String>,
        /// Seconds for each target; those of one crate run side by side.
        #[arg(long, default_value_t = 60)]
        seconds: u64,
        /// The seed of all choices; another one each time when it is not given.
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Run the MQTT suites of Eclipse Paho and Mosquitto against each node of three. Needs clones of both, see
    /// `docs/internals/testing.md`, and Python.
    Suites {
        /// A clone of eclipse/paho.mqtt.testing.
        #[arg(long)]
        paho: String,
        /// A clone of eclipse-mosquitto/mosquitto.
        #[arg(long)]
        mosquitto: String,
    },
    /// Start real nodes and run the scenarios of `tests/cluster`.
    Cluster {
        /// Only scenarios whose name contains this.
        scenario: Option<String>,
    },
    /// Replace the program of one node after the other under load: from an earlier release to this one, back, and forth again.
    Upgrade {
        /// A tag or commit of this repository; without it each one in `tests/cluster/previous-release`. Its program is built
        /// once and kept.
        #[arg(long, value_name = "REVISION")]
        from: Option<String>,
    },
    /// Three nodes under the same load for a long time: memory stays flat, nothing acknowledged is lost.
    Soak {
        /// How long; memory is judged from the second one on.
        #[arg(long, default_value_t = 10)]
        minutes: u64,
        /// Messages a second that are tried.
        #[arg(long, default_value_t = 2000)]
        rate: u64,
    },
    /// Clients that reconnect in a tight loop over three nodes that die and come back: all watchers are told one history.
    Storm {
        /// How many clients; each may hold a socket here and one at its node.
        #[arg(long, default_value_t = 10_000)]
        clients: u32,
        /// How many events, about; a node dies for every 100 000.
        #[arg(long, default_value_t = 1_000_000)]
        events: u64,
    },
    /// Check the Helm chart with Helm's engine, and run what it renders in network namespaces: 3, 5 and 3 nodes, all restarted
    /// at once. The second part needs root, `ip`, `dnsmasq` and `curl`; `.ci/run` installs them.
    Chart,
    /// Install, scale, break and upgrade the chart on a real Kubernetes of three machines, all on this one. Needs root, Go and
    /// Debian; the first run builds Kubernetes.
    Kubernetes {
        /// The release to upgrade from, as for `upgrade`.
        #[arg(long, value_name = "REVISION")]
        from: Option<String>,
    },
    /// Ask a real node everything that its management API says of itself, with made-up arguments.
    Openapi,
    /// Build the image and run the compose cluster on an engine of its own, with containers killed and cut off. Needs root and
    /// Debian's docker.io, docker-compose, debootstrap and prometheus.
    Containers {
        /// Compile in the container, as users do, in place of taking the program that is built here.
        #[arg(long)]
        from_source: bool,
    },
    /// Run a test program, and end it when none of its tests comes to an end any more. Cargo calls this.
    #[command(hide = true)]
    Watched {
        /// How long that may be.
        seconds: u64,
        /// Tell afterwards which tests took long.
        #[arg(long)]
        timings: bool,
        /// The program and its arguments.
        #[arg(last = true, required = true)]
        program: Vec<std::ffi::OsString>,
    },
    /// Open the console of real nodes in Chromium, use it, and keep pictures in `target/console-screenshots/`. Needs
    /// `chromium`, `chromedriver`, `npm` and Python; `.ci/run` installs them.
    Console,
    /// Start real nodes in network namespaces, let faults loose on them, and judge what their clients saw. Needs root,
    /// `ip`, `tc`, `nft`, `iptables`, `strace`, `mkfs.ext4`, `python3` and libfaketime; `.ci/run` installs them.
    Chaos {
        /// One cell for each kind of thing that can fail.
        #[arg(long)]
        short: bool,
        /// Only these cells, separated by commas.
        #[arg(long)]
        cells: Option<String>,
        /// The seed of all choices.
        #[arg(long)]
        seed: Option<u64>,
        /// Round after round with new seeds, for so many seconds.
        #[arg(long)]
        seconds: Option<u64>,
        /// Prove that each deliberate fault of the server is noticed.
        #[arg(long)]
        mutants: bool,
    },
}

fn main() -> ExitCode {
    let (steps, must_not_write) = match Arguments::parse().command {
        Command::Verify { only, folder, timings } => {
            let steps = folder.map_or_else(plan::verify, plan::verify_crate);
            let steps = if timings { plan::with_timings(steps) } else { steps };
            (chosen(steps, only.as_deref()), true)
        }
        Command::Fix { only } => (chosen(plan::fix(), only.as_deref()), false),
        Command::Ci => (plan::ci(), true),
        Command::Campaign { minutes, only } => {
            return campaign::run(std::time::Duration::from_secs(60 * minutes), &only);
        }
        Command::Simulate { seeds, first, seed } => (plan::simulate(first, seeds, seed), false),
        Command::RaftSimulate { seeds, first, seed } => (plan::raft_simulate(first, seeds, seed), false),
        Command::Model { seed: Some(seed), .. } => (plan::model(seed, 1), false),
        Command::Model { seeds, first, seed: None } => {
            (plan::model(first.unwrap_or_else(plan::new_seed), seeds), false)
        }
        Command::Properties { test, cases } => (plan::properties(test, cases), false),
        Command::Fuzz { target, seconds, seed } => (plan::fuzz(target.as_deref(), seconds, seed), false),
        Command::Suites { paho, mosquitto } => (plan::suites(&paho, &mosquitto), false),
        Command::Cluster { scenario } => (plan::cluster(scenario.as_deref()), false),
        Command::Upgrade { from } => return from_earlier(from, usize::MAX, plan::upgrade),
        Command::Kubernetes { from } => return from_earlier(from, 1, plan::kubernetes),
        Command::Soak { minutes, rate } => (plan::soak(minutes, rate), false),
        Command::Storm { clients, events } => (plan::storm(clients, events), false),
        Command::Watched { seconds, timings, program } => return watched(seconds, timings, &program),
        Command::Openapi => (plan::openapi(), false),
        Command::Chart => (plan::chart(), false),
        Command::Console => (plan::console(), false),
        Command::Containers { from_source } => (plan::containers(from_source), false),
        Command::Chaos { short, cells, seed, seconds, mutants } => {
            let mut arguments = Vec::new();
            arguments.extend(short.then(|| "--short".to_owned()));
            arguments.extend(cells.map(|cells| format!("--cells={cells}")));
            arguments.extend(seed.map(|seed| format!("--seed={seed}")));
            arguments.extend(seconds.map(|seconds| format!("--seconds={seconds}")));
            (plan::chaos(&arguments, mutants), false)
        }
    };
    if steps.is_empty() {
        eprintln!("xtask: no step of that name");
        return ExitCode::from(2);
    }
    let before = must_not_write.then(tree::fingerprint);
    let done = step::run_all(&steps);
    if let (true, Some(before)) = (done, before)
        && before != tree::fingerprint()
    {
        eprintln!("xtask: the run changed files of the project; see `git status` and commit or repair them");
        return ExitCode::FAILURE;
    }
    if done { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs a plan with the program of the given revision, or else of the newest `releases_max` releases.
fn from_earlier(given: Option<String>, releases_max: usize, plan: fn(&std::path::Path) -> Vec<Step>) -> ExitCode {
    let report = |sentence: &String| eprintln!("xtask: {sentence}");
    let passes = |revision: &String| {
        earlier::program(revision).inspect_err(report).is_ok_and(|program| step::run_all(&plan(&program)))
    };
    let revisions = earlier::revisions(given).inspect_err(report);
    if revisions.is_ok_and(|all| all.iter().take(releases_max).all(passes)) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn watched(seconds: u64, timings: bool, line: &[std::ffi::OsString]) -> ExitCode {
    let Some((program, arguments)) = line.split_first() else { return ExitCode::from(2) };
    if let (Ok(wanted), Ok(folder)) = (std::env::var(plan::TESTED_CRATE), std::env::current_dir())
        && !plan::is_tested(&folder, &wanted)
    {
        return ExitCode::SUCCESS;
    }
    let mut command = std::process::Command::new(program);
    command.args(arguments);
    let (mut out, mut complaints) = (std::io::stdout(), std::io::stderr());
    match watched::run(command, std::time::Duration::from_secs(seconds), timings, &mut out, &mut complaints) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("xtask: {}: {error}", program.display());
            ExitCode::FAILURE
        }
    }
}

/// A misspelt folder would match no test, and pass.
fn crate_folder(named: &str) -> Result<String, String> {
    let folder = std::fs::canonicalize(named)
        .ok()
        .filter(|folder| folder.join("src").is_dir() && folder.join("Cargo.toml").is_file());
    folder.map(|folder| folder.display().to_string()).ok_or_else(|| "there is no crate in this folder".to_owned())
}

fn chosen(steps: Vec<Step>, only: Option<&str>) -> Vec<Step> {
    steps.into_iter().filter(|step| only.is_none_or(|start| step.name.starts_with(start))).collect()
}
