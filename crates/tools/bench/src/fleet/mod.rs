//! `rollcall bench fleet`: runs simulated devices and a backend while the user kills or restarts nodes, and then checks
//! every status and every acknowledged message. This file sets up a run and cleans up after it.

mod arguments;
mod backend;
mod cluster;
mod coordinator;
mod device;
mod interrupts;
mod link;
mod outages;
mod plan;
mod records;
mod report;
mod retained;
mod verdict;
mod workers;

pub(crate) use arguments::FleetArguments;

use crate::api::Api;
use crate::{report::print_report, runtime, target::Server};
use backend::Backend;
use coordinator::Coordinator;
use interrupts::Interrupts;
use plan::{Credentials, Plan, RunId};
use report::Report;
use rollcall_platform::open_files;
use rollcall_terminal::{
    failure::Failure,
    output::{print_result, print_stderr},
};
use std::{net::TcpListener, rc::Rc, time::Duration};
use tokio::{
    net::TcpStream,
    task::{JoinSet, LocalSet},
    time::timeout,
};
use workers::Workers;

pub(crate) fn run(arguments: &FleetArguments) -> Result<(), Failure> {
    let command = async {
        match &arguments.clean_up {
            Some(run) => clean_up_earlier_run(arguments, run).await,
            None => Run::prepare(arguments).await?.execute().await,
        }
    };
    runtime::run(1, LocalSet::new().run_until(command))
}

pub(crate) fn run_worker() -> Result<(), Failure> {
    let worker = async { workers::serve().await.map_err(|error| Failure::io("cannot reach `bench fleet`", &error)) };
    runtime::run(1, LocalSet::new().run_until(worker))
}

async fn admin_api(arguments: &FleetArguments) -> Result<Api, Failure> {
    Api::new("--admin-url", &arguments.admin_url, &arguments.tls, arguments.account.authorization()?).await
}

async fn clean_up_earlier_run(arguments: &FleetArguments, run: &RunId) -> Result<(), Failure> {
    let deleted = cluster::delete_run(&mut admin_api(arguments).await?, run).await?;
    let text = format!("deleted {deleted} users, sessions and retained messages of run {run}");
    print_result(arguments.json, &serde_json::json!({ "run": run, "deleted": deleted }), text)
}

async fn plan(arguments: &FleetArguments) -> Result<Plan, Failure> {
    let account = &arguments.account;
    let credentials = if arguments.shared_user {
        Credentials::Shared { username: account.user.clone(), password: account.read_password()? }
    } else if account.user.is_some() {
        Credentials::PerDevice(rand::random())
    } else {
        return Err(Failure::new(
            "creating the devices' users needs a --user with the role admin; or pass --shared-user",
        ));
    };

    let mut targets = Vec::new();
    for target in &arguments.target {
        targets.push(Server::mqtt(target, &arguments.tls).await?);
    }

    for source in &arguments.source_address {
        TcpListener::bind((*source, 0)).map_err(|error| Failure::io(format!("--source-address {source}"), &error))?;
    }

    Ok(Plan {
        run: RunId::random(),
        credentials,
        targets,
        sources: arguments.source_address.clone(),
        devices: arguments.devices,
        connect_rate: arguments.connect_rate,
        interval: Duration::from_millis(arguments.interval_ms.into()),
        payload_bytes: arguments.payload_bytes as usize,
        churn: arguments.churn_s.map(seconds),
        offline_percent: arguments.offline_percent,
        clean_session: arguments.clean_session,
        mqtt_5: arguments.mqtt_version == 5,
        keep_alive_s: arguments.keep_alive,
        response_timeout: seconds(arguments.response_timeout_s),
    })
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

struct Run<'a> {
    arguments: &'a FleetArguments,
    plan: Plan,
    processes: u32,
    status: Api,
    admin: Api,
    interrupts: Interrupts,
    /// Whether the cluster may hold users, sessions or retained messages of this run.
    has_stored_data: bool,
}

impl<'a> Run<'a> {
    /// Checks the options and the HTTP credentials. It changes nothing in the cluster.
    async fn prepare(arguments: &'a FleetArguments) -> Result<Run<'a>, Failure> {
        let processes = workers::process_count(arguments.devices, arguments.processes, open_files::raise_limit())?;
        let plan = plan(arguments).await?;
        let mut status =
            Api::new("--status-url", &arguments.status_url, &arguments.tls, arguments.account.authorization()?).await?;
        let mut admin = admin_api(arguments).await?;

        for target in &plan.targets {
            let opened = timeout(plan.response_timeout, TcpStream::connect(target.address())).await;
            let opened = opened.unwrap_or_else(|elapsed| Err(elapsed.into()));
            opened.map_err(|error| Failure::io(format!("cannot connect to --target {target}"), &error))?;
        }

        cluster::query_status(&mut status, &plan.run, 1).await?;
        if let Credentials::PerDevice(key) = &plan.credentials {
            cluster::check_admin(&mut admin, &plan.run, key, plan.devices).await?;
        }

        Ok(Run { arguments, plan, processes, status, admin, interrupts: Interrupts::listen()?, has_stored_data: false })
    }

    async fn execute(mut self) -> Result<(), Failure> {
        let run = self.plan.run.clone();
        print_stderr(format_args!("run {run}: starting {} devices", self.plan.devices));

        let mut result = self.rehearse().await;
        if !self.arguments.keep && !self.arguments.shared_user {
            print_stderr("deleting the users");
            let deleted = self.interrupts.guard(cluster::delete_run(&mut self.admin, &run)).await.flatten();
            self.has_stored_data = !report_cleanup(deleted);
        }

        if self.has_stored_data {
            print_stderr(format_args!("to delete the run's data, use `rollcall bench fleet --clean-up {run}`"));
            if !self.arguments.keep {
                result = result.and(Err(Failure::new("the verdict passed, but the cleanup is incomplete")));
            }
        }

        result
    }

    /// Creates the users, and checks that every target accepts the backend.
    async fn provision(&mut self, backend: &Backend) -> Result<(), Failure> {
        let steps = async {
            if let Credentials::PerDevice(key) = &self.plan.credentials {
                self.has_stored_data = true;
                cluster::create_users(&mut self.admin, &self.plan.run, key, self.plan.devices).await?;
            }

            for target in &self.plan.targets {
                backend.check_target(target).await?;
            }

            Ok(())
        };

        self.interrupts.guard(steps).await?
    }

    async fn rehearse(&mut self) -> Result<(), Failure> {
        let arguments = self.arguments;
        let backend = Rc::new(Backend::new(&self.plan));
        self.provision(&backend).await?;
        self.has_stored_data = true;

        let mut receiver = JoinSet::new();
        receiver.spawn_local(Rc::clone(&backend).run(backend.create_session().await?));

        let workers = Workers::start(&self.plan, self.processes).await?;
        let mut coordinator = Coordinator::new(&self.plan, &backend, &mut self.interrupts, workers);
        let report =
            coordinator.run(&mut self.status, seconds(arguments.duration_s), seconds(arguments.timeout_s)).await;
        let result = report.and_then(|report| {
            print_report(&report, arguments.json, Report::to_text)?;
            if report.passed { Ok(()) } else { Err(Failure::from_messages(report.failures)) }
        });

        receiver.shutdown().await;
        if !arguments.keep {
            print_stderr("deleting the sessions and retained messages");
            self.has_stored_data = !report_cleanup(coordinator.remove_clients().await);
        }

        result
    }
}

/// Prints the error of a cleanup step, which must not replace the verdict. Returns true if the step succeeded.
fn report_cleanup<T>(result: Result<T, Failure>) -> bool {
    result.inspect_err(|failure| failure.messages().iter().for_each(print_stderr)).is_ok()
}
