//! Measures one case. The load comes from another `rollcall bench` process, so that no case inherits sockets or memory.

use super::{
    cases::{Case, Figure, Load},
    deployment::Deployment,
    generator::Generator,
    subjects::rollcall_command,
    users::DEVICES,
};
use crate::process_usage::Usage;
use rollcall_terminal::failure::Failure;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};
use tokio::time::sleep;

const WARM_UP_MS: u32 = 500;
/// Leaders are still being balanced just after a cluster has become ready.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Idle CPU time is small compared with its resolution of 10 ms, so it is measured this many times longer.
const IDLE_DURATION_FACTOR: u32 = 2;
/// A run that falls further behind its fixed rate measures a backlog instead of that rate.
const FIXED_RATE_SHARE_MIN: f64 = 0.9;
/// Fewer than [`DEVICES`], because these also run on the largest clusters.
const SUBSCRIBING_CONNECTS: u32 = 3000;
const SUBSCRIPTIONS: u32 = 15_000;
const MEMORY_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

pub(super) type Sample = BTreeMap<Figure, f64>;

pub(super) struct Measurer {
    pub(super) program: PathBuf,
    pub(super) duration_s: u32,
}

impl Measurer {
    pub(super) async fn measure(&self, deployment: &mut Deployment, case: &Case) -> Result<Sample, Failure> {
        if matches!(case.load, Load::Connect { .. } | Load::Subscriptions) {
            self.log_in_everywhere(deployment).await?;
        }

        let needs_idle_cpu = case.figures.contains(&Figure::CpuBeyondIdle) && deployment.idle_cpu_us.is_none();
        if needs_idle_cpu {
            self.measure_idle(deployment).await?;
        }

        let sample = match case.load {
            Load::Idle => self.measure_idle(deployment).await,
            Load::Subscriptions => self.measure_route_memory(deployment, case).await,
            _ => {
                let report = self.spawn(deployment, &self.arguments(deployment, case))?.report().await?;
                read_report(&report, deployment.idle_cpu_us.unwrap_or_default())
            }
        };

        deployment.processes.check_running().and(sample)
    }

    /// The first login on a node verifies the password's hash, which costs as much as hundreds of connects.
    async fn log_in_everywhere(&self, deployment: &Deployment) -> Result<(), Failure> {
        let Some((name, _)) = deployment.login else { return Ok(()) };
        let targets: String = deployment.mqtt.iter().map(|one| format!(" --target {one}")).collect();
        let count = deployment.mqtt.len();
        let arguments = format!("connect{targets} --username {name} --serial --count {count} --id-prefix FIRST");
        self.spawn(deployment, &arguments)?.report().await.map(drop)
    }

    async fn measure_idle(&self, deployment: &mut Deployment) -> Result<Sample, Failure> {
        sleep(SETTLE_TIME).await;
        let before = Usage::of_processes(&deployment.pids)?;
        let start = Instant::now();
        sleep(Duration::from_secs(u64::from(self.duration_s * IDLE_DURATION_FACTOR))).await;

        let after = Usage::of_processes(&deployment.pids)?;
        let nodes = deployment.pids.len() as f64;
        let cpu_us = (after - before).cpu_us as f64 / start.elapsed().as_secs_f64();
        deployment.idle_cpu_us = Some(cpu_us);
        Ok([(Figure::IdleCpu, cpu_us / 1e4 / nodes), (Figure::NodeMemory, after.rss_bytes as f64 / 1e6 / nodes)].into())
    }

    /// Nodes with a replica also store the clients' records, so the figure is the lower quartile of the other nodes.
    async fn measure_route_memory(&self, deployment: &Deployment, case: &Case) -> Result<Sample, Failure> {
        let others = deployment.pids.get(1..).unwrap_or_default();
        let resident = || others.iter().map(|pid| Ok(Usage::of_processes(&[*pid])?.rss_bytes));
        let before = resident().collect::<Result<Vec<i64>, Failure>>()?;
        let mut growth = vec![0; others.len()];
        let mut load = self.spawn(deployment, &self.arguments(deployment, case))?;
        while load.is_running() {
            for ((peak, before), now) in growth.iter_mut().zip(&before).zip(resident()) {
                *peak = (now? - before).max(*peak);
            }
            sleep(MEMORY_SAMPLE_INTERVAL).await;
        }

        read_report(&load.report().await?, 0.0)?;
        growth.sort_unstable();

        let bytes = growth.get(growth.len() / 4).copied().unwrap_or_default();
        Ok([(Figure::RouteMemory, bytes as f64 / f64::from(SUBSCRIPTIONS))].into())
    }

    fn arguments(&self, deployment: &Deployment, case: &Case) -> String {
        let period = format!("--duration {}s --warm-up {WARM_UP_MS}ms", self.duration_s);
        let at = |rate: Option<u32>| rate.map(|rate| format!("--rate {rate}")).unwrap_or_default();
        let targets =
            |most| deployment.mqtt.iter().take(most).map(|one| format!(" --target {one}")).collect::<String>();
        let login = deployment.login.map(|(name, _)| format!("--username {name}")).unwrap_or_default();
        match case.load {
            Load::Idle => String::new(),
            Load::Status { rate } => {
                let url = deployment.http.last().map(|address| format!("--url http://{address}")).unwrap_or_default();
                let user = deployment.login.map_or("--no-auth".to_owned(), |(name, _)| format!("--user {name}"));
                format!("status {url} {user} --ids 2000 {period} {}", at(rate))
            }
            Load::Connect { subscribe } => {
                let count = if subscribe { SUBSCRIBING_CONNECTS } else { DEVICES };
                let subscribe = if subscribe { "--subscribe cmd/{id} --id-prefix SUB" } else { "" };
                let login = if case.layout.has_device_users { "--user-per-device" } else { &login };
                format!("connect {} {login} --count {count} {subscribe}", targets(usize::MAX))
            }
            Load::Subscriptions => {
                let subscribe = "--subscribe cmd/{id}/# --id-prefix ONE --inflight 500 --hold 1s";
                format!("connect {} {login} --count {SUBSCRIPTIONS} {subscribe}", targets(1))
            }
            Load::Publish { shape, qos, persistent, rate } => {
                let other =
                    deployment.mqtt.get(1).map(|other| format!("--subscribe-target {other}")).unwrap_or_default();
                let session = if persistent { "--persistent" } else { "" };
                let messages = format!("--shape {} --qos {qos} {session}", shape.name());
                format!("publish {} {other} {login} {messages} {period} {}", targets(1), at(rate))
            }
        }
    }

    fn spawn(&self, deployment: &Deployment, arguments: &str) -> Result<Generator, Failure> {
        let pids = deployment.pids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        let mut command = rollcall_command(&self.program);
        command.arg("bench").args(arguments.split_whitespace()).args(["--json", "--server-pid", &pids]);
        command.envs(deployment.login.map(|(_, password)| ("ROLLCALL_PASSWORD", password)));
        Generator::spawn(&mut command)
    }
}

/// Reads the JSON report of `bench status`, `connect` or `publish`. A run with errors yields no figures, because errors
/// are cheaper than results.
fn read_report(report: &Value, idle_cpu_us: f64) -> Result<Sample, Failure> {
    let count = |value: &Value| value.as_u64().unwrap_or_default();
    let (operations, operation, latency, failed) = match report["bench"].as_str() {
        Some("status") => {
            let errors: u64 = report["errors"].as_object().into_iter().flatten().map(|(_, one)| count(one)).sum();
            (
                "answers",
                "answer",
                "latency",
                count(&report["answers"]).saturating_sub(count(&report["codes"]["200"])) + errors,
            )
        }
        Some("connect") => ("connects", "connect", "connack", count(&report["failed"])),
        _ => ("deliveries", "delivery", "latency", count(&report["missing"]) + count(&report["unacknowledged"])),
    };

    let rate = report[format!("{operations}_per_s")].as_f64().filter(|rate| *rate > 0.0);
    let cpu_us = report[format!("server_cpu_us_per_{operation}")].as_f64();
    let (0, Some(rate), Some(cpu_us), Some(p50_us)) = (failed, rate, cpu_us, report[latency]["p50_us"].as_f64()) else {
        return Err(Failure::new(format!("{failed} {operations} failed or did not arrive in time")));
    };

    if let Some(wanted) = report["rate_per_s"].as_f64().filter(|wanted| rate < wanted * FIXED_RATE_SHARE_MIN) {
        return Err(Failure::new(format!("overloaded: {rate:.0} of {wanted} {operations} per second")));
    }

    let generator_cpu_us = report[format!("client_cpu_us_per_{operation}")].as_f64().unwrap_or_default();
    let beyond_idle = cpu_us - idle_cpu_us / rate;
    Ok([
        (Figure::Rate, rate),
        (Figure::Cpu, cpu_us),
        (Figure::CpuBeyondIdle, beyond_idle),
        (Figure::GeneratorCpu, generator_cpu_us * rate / 1e4),
        (Figure::Latency, p50_us / 1e3),
    ]
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn idle_time_is_subtracted_and_a_run_with_errors_has_no_figures() {
        let mut report = json!({
            "bench": "status", "answers": 10, "codes": {"200": 10}, "errors": {}, "answers_per_s": 1000.0,
            "server_cpu_us_per_answer": 50.0, "client_cpu_us_per_answer": 200.0, "latency": {"p50_us": 400.0},
        });
        let sample = read_report(&report, 20_000.0).unwrap();
        assert_eq!((sample[&Figure::CpuBeyondIdle], sample[&Figure::Latency]), (30.0, 0.4));
        assert_eq!(sample[&Figure::GeneratorCpu], 20.0);

        report["rate_per_s"] = 2000.into();
        assert!(read_report(&report, 0.0).unwrap_err().messages()[0].starts_with("overloaded"));

        report["codes"] = json!({"200": 7, "503": 3});
        assert!(read_report(&report, 0.0).unwrap_err().messages()[0].starts_with("3 answers failed"));
    }
}
