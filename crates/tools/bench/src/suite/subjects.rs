//! Finds the programs to measure, and starts a cluster of Rollcall nodes.

use super::{
    cases::{Case, Layout, Load},
    deployment::{Deployment, find_in_path, responds_ok},
    peers,
    processes::Processes,
    users::{self, LOGIN},
};
use crate::arguments::{BenchSuiteArguments, Shape};
use rollcall_terminal::{failure::Failure, output};
use serde_json::Value;
use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

pub(super) const THIS_PROGRAM: &str = "Rollcall";
/// High enough to reject nothing, so that the figures include the cost of the quota.
const MESSAGES_PER_SECOND: u32 = 30_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Rollcall,
    Baseline,
    BareHttp,
    FlashMq,
    Mosquitto,
    Nats,
    RabbitMq,
}

/// A program that the suite measures.
pub(super) struct Subject {
    kind: Kind,
    program: PathBuf,
}

impl Subject {
    /// Returns this program, the baseline, and the peers that are installed.
    pub(super) fn find_all(program: &Path, arguments: &BenchSuiteArguments) -> Result<Vec<Subject>, Failure> {
        let mut subjects = vec![Subject { kind: Kind::Rollcall, program: program.to_owned() }];
        if let Some(path) = &arguments.baseline {
            subjects.push(Subject { kind: Kind::Baseline, program: resolve("--baseline", path)? });
        }

        let flashmq = arguments.flashmq.as_deref().map(|path| resolve("--flashmq", path)).transpose()?;
        let peers = [
            (Kind::BareHttp, "bare_server"),
            (Kind::FlashMq, "flashmq"),
            (Kind::Mosquitto, "mosquitto"),
            (Kind::Nats, "nats-server"),
            (Kind::RabbitMq, "rabbitmq-server"),
        ];

        for (kind, name) in peers.into_iter().filter(|_| !arguments.no_peers) {
            let example = Some(program.with_file_name("examples").join(name)).filter(|path| path.is_file());
            let (given, hint) = match kind {
                Kind::FlashMq => (flashmq.clone(), "; pass its path with --flashmq"),
                _ => (None, ""),
            };

            match given.or(example).or_else(|| find_in_path(name)) {
                Some(program) => subjects.push(Subject { kind, program }),
                None => output::print_stderr(format_args!("{name} is not in PATH, so it is not measured{hint}")),
            }
        }

        Ok(subjects)
    }

    pub(super) fn name(&self) -> &'static str {
        match self.kind {
            Kind::Rollcall => THIS_PROGRAM,
            Kind::Baseline => "baseline",
            Kind::BareHttp => "bare actix",
            Kind::FlashMq => "FlashMQ",
            Kind::Mosquitto => "Mosquitto",
            Kind::Nats => "NATS",
            Kind::RabbitMq => "RabbitMQ",
        }
    }

    pub(super) fn takes_part_in(&self, case: &Case) -> bool {
        match self.kind {
            Kind::Rollcall | Kind::Baseline => true,
            _ if !case.has_peers => false,
            Kind::BareHttp => matches!(case.load, Load::Status { .. }),
            Kind::FlashMq | Kind::Mosquitto => matches!(case.load, Load::Publish { .. } | Load::Connect { .. }),
            // Neither has shared subscriptions.
            Kind::Nats | Kind::RabbitMq if matches!(case.load, Load::Publish { shape: Shape::FanIn, .. }) => false,
            Kind::Nats => matches!(case.load, Load::Idle | Load::Publish { .. }),
            Kind::RabbitMq => matches!(case.load, Load::Idle | Load::Publish { persistent: true, .. }),
        }
    }

    /// Starts the servers on loopback, with their files in a new folder under `parent`, and waits until they are ready.
    pub(super) async fn start(&self, layout: Layout, parent: &Path) -> Result<Deployment, Failure> {
        let program = self.program.as_path();
        let processes = Processes::new(parent)?;
        match self.kind {
            Kind::Rollcall | Kind::Baseline => start_rollcall(program, processes, layout).await,
            Kind::BareHttp => peers::start_bare_http(program, processes).await,
            Kind::FlashMq => peers::start_flashmq(program, processes, layout).await,
            Kind::Mosquitto => peers::start_mosquitto(program, processes, layout).await,
            Kind::Nats => peers::start_nats(program, processes, layout.nodes).await,
            Kind::RabbitMq => peers::start_rabbitmq(program, processes, layout.nodes).await,
        }
    }
}

fn resolve(option: &str, path: &Path) -> Result<PathBuf, Failure> {
    path.canonicalize().map_err(|error| Failure::io(format_args!("{option} {}", path.display()), &error))
}

/// Returns a command that the caller's `ROLLCALL_*` variables do not configure.
pub(super) fn rollcall_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (variable, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ROLLCALL_")) {
        command.env_remove(variable);
    }
    command
}

async fn start_rollcall(program: &Path, mut processes: Processes, layout: Layout) -> Result<Deployment, Failure> {
    let nodes = layout.nodes;
    let mqtt = processes.addresses(nodes)?;
    let http = processes.addresses(nodes)?;
    let admin = processes.addresses(nodes)?;

    let mesh = processes.addresses(nodes)?;
    let seeds: Value = mesh.iter().map(ToString::to_string).collect();
    let partitions = layout.partitions.map(|count| format!("partitions = {count}\n")).unwrap_or_default();
    let summary = if layout.has_summary { "route_summaries = [\"cmd/#\"]\n" } else { "" };

    let role = if layout.has_device_users { "admin" } else { "operator" };
    let (username, password) = LOGIN;
    let mut pids = Vec::new();
    for node in 0..usize::from(nodes) {
        let name = format!("n{}", node + 1);
        let config = format!(
            "[node]\nname = \"{name}\"\ndata_dir = \"{name}\"\nadvertise_host = \"127.0.0.1\"\n\
             [cluster]\nseeds = {seeds}\nexpect_nodes = {nodes}\nsecret = \"bench\"\n{partitions}{summary}\
             [listeners]\nmqtt = \"{}\"\nhttp = \"{}\"\nadmin = \"{}\"\nmesh = \"{}\"\n\
             [limits]\nmessages_per_second = {MESSAGES_PER_SECOND}\n\
             [[auth.bootstrap_users]]\nusername = \"{username}\"\npassword = \"{password}\"\nrole = \"{role}\"\n",
            mqtt[node], http[node], admin[node], mesh[node]
        );

        let config = processes.write(&format!("{name}.toml"), &config)?;
        let mut command = rollcall_command(program);
        pids.push(processes.spawn(&name, command.args(["server", "--stop-with-stdin", "--config"]).arg(config))?);
    }

    for &address in &admin {
        processes.wait_until("the cluster", async || responds_ok(address, "/readyz").await).await?;
    }

    if layout.has_device_users {
        users::import(admin[0]).await?;
        for &address in &mqtt {
            let is_replicated = async || peers::accepts_login(address, Some(users::LAST_IMPORTED)).await;
            processes.wait_until("the last user", is_replicated).await?;
        }
    }

    Ok(Deployment { http, login: Some(LOGIN), ..Deployment::new(processes, pids, mqtt) })
}
