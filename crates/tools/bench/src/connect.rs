//! `rollcall bench connect`: opens MQTT connections (at the maximum rate, at a fixed rate, or serially) and then holds
//! them open.

use super::{
    arguments::BenchConnectArguments,
    devices::Devices,
    ids::IdSpace,
    latency::{Latencies, LatencySummary, round},
    pace::{PreciseTimer, Schedule},
    progress,
    report::{self, format_connect_errors},
    runtime,
};
use crate::process_usage::Usage;
use indicatif::ProgressBar;
use rollcall_client::mqtt::{ConnectError, MqttConnection};
use rollcall_terminal::failure::Failure;
use serde::Serialize;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep_until},
};

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    bench: &'static str,
    targets: Vec<String>,
    threads: u16,
    mode: &'static str,
    rate_per_s: Option<u32>,
    inflight: u32,
    count: u64,
    persistent: bool,
    keep_alive_s: u16,
    subscribe: Option<String>,
    subscribe_qos: Option<u8>,
    pub(crate) connected: u64,
    pub(crate) failed: u64,
    /// Failed connects, counted by CONNACK or SUBACK code, or by the error that occurred instead.
    pub(crate) failures: BTreeMap<String, u64>,
    ramp_s: f64,
    pub(crate) connects_per_s: f64,
    /// Latency from the start of the TCP connect to the CONNACK. At a fixed rate it counts from the scheduled time.
    pub(crate) connack: LatencySummary,
    /// Latency from the same start to the SUBACK, if the clients subscribe.
    pub(crate) suback: Option<LatencySummary>,
    hold_s: u32,
    /// Number of connections that the broker closed unexpectedly.
    pub(crate) lost_while_held: u64,
    client_cpu_us_per_connect: f64,
    server_cpu_us_per_connect: Option<f64>,
    server_rss_growth_bytes: Option<i64>,
    server_rss_growth_bytes_per_connection: Option<f64>,
    server_rss_growth_after_hold_bytes: Option<i64>,
}

pub(crate) fn run(arguments: &BenchConnectArguments) -> Result<(), Failure> {
    let report = runtime::run(arguments.measured.threads, measure(arguments))?;
    report::print_report(&report, arguments.measured.json, Report::to_text)?;
    match report.connected {
        0 => Err(Failure::new(format!(
            "no client connected; check --target and the credentials. Failures by cause: {}",
            format_connect_errors(&report.failures)
        ))),
        _ => Ok(()),
    }
}

struct Shared {
    devices: Devices,
    /// The filter and QoS that each client subscribes to.
    subscription: Option<(String, u8)>,
    tally: Mutex<Tally>,
}

struct Tally {
    connack: Latencies,
    suback: Latencies,
    connected: u64,
    failures: BTreeMap<String, u64>,
    lost: u64,
    last_completed_at: Instant,
}

impl Shared {
    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connects one client and subscribes it, if requested. Also returns the time of its CONNACK.
    async fn open(&self, number: u64) -> Result<(MqttConnection, Instant), ConnectError> {
        let mut connection = self.devices.connect(number).await?;
        let accepted_at = Instant::now();
        if let Some((filter, qos)) = &self.subscription {
            self.devices.subscribe(&mut connection, number, (filter.as_str(), *qos)).await?;
        }
        Ok((connection, accepted_at))
    }
}

pub(crate) async fn measure(arguments: &BenchConnectArguments) -> Result<Report, Failure> {
    let count = u64::from(arguments.count.get());
    let ids = IdSpace::new(&arguments.ids, count);
    let devices = Devices::new(&arguments.target, &arguments.tls, &arguments.device, ids, 0).await?;
    let begin = Instant::now();
    let shared = Arc::new(Shared {
        devices,
        subscription: arguments.subscribe.clone().map(|filter| (filter, arguments.subscribe_qos)),
        tally: Mutex::new(Tally {
            connack: Latencies::new()?,
            suback: Latencies::new()?,
            connected: 0,
            failures: BTreeMap::new(),
            lost: 0,
            last_completed_at: begin,
        }),
    });

    let pids = &arguments.measured.server_pid;
    let own_before = Usage::own_cpu_us();
    let servers_before = Usage::of_processes(pids)?;
    let (leave, left) = watch::channel(false);
    let mut tasks = JoinSet::new();

    let bar = progress::bar(count, "connects");
    open_all(arguments, &shared, &left, &mut tasks, &bar).await?;
    bar.finish_and_clear();

    let own = Usage::own_cpu_us() - own_before;
    let ramp = Usage::of_processes(pids)? - servers_before;
    wait_for_hold_period(arguments.hold_s, &shared).await;

    let held = Usage::of_processes(pids)? - servers_before;
    let lost_while_held = shared.tally().lost;

    // The send cannot fail, because the channel's receiver `left` still exists.
    let _ = leave.send(true);

    while let Some(ended) = tasks.join_next().await {
        ended.map_err(|error| Failure::new(format!("a connection task failed: {error}")))?;
    }

    let tally = shared.tally();
    let ramp_s = (tally.last_completed_at - begin).as_secs_f64();
    let each = |amount: f64| if tally.connected == 0 { 0.0 } else { round(amount / tally.connected as f64) };
    let with_servers = !pids.is_empty();
    Ok(Report {
        bench: "connect",
        targets: arguments.target.clone(),
        threads: arguments.measured.threads,
        mode: match (arguments.rate, arguments.serial) {
            (Some(_), _) => "fixed_rate",
            (None, true) => "serial",
            (None, false) => "closed_loop",
        },
        rate_per_s: arguments.rate.map(u32::from),
        inflight: max_in_flight(arguments),
        count,
        persistent: arguments.device.persistent,
        keep_alive_s: arguments.device.keep_alive,
        subscribe: arguments.subscribe.clone(),
        subscribe_qos: arguments.subscribe.is_some().then_some(arguments.subscribe_qos),
        connected: tally.connected,
        failed: tally.failures.values().sum(),
        failures: tally.failures.clone(),
        ramp_s: round(ramp_s),
        connects_per_s: round(tally.connected as f64 / ramp_s.max(1e-6)),
        connack: tally.connack.summary(),
        suback: arguments.subscribe.is_some().then(|| tally.suback.summary()),
        hold_s: arguments.hold_s,
        lost_while_held,
        client_cpu_us_per_connect: each(own as f64),
        server_cpu_us_per_connect: with_servers.then(|| each(ramp.cpu_us as f64)),
        server_rss_growth_bytes: with_servers.then_some(ramp.rss_bytes),
        server_rss_growth_bytes_per_connection: with_servers.then(|| each(ramp.rss_bytes as f64)),
        server_rss_growth_after_hold_bytes: with_servers.then_some(held.rss_bytes),
    })
}

fn max_in_flight(arguments: &BenchConnectArguments) -> u32 {
    if arguments.serial { 1 } else { arguments.inflight }
}

/// Opens all connections and returns once each has received its CONNACK or failed.
async fn open_all(
    arguments: &BenchConnectArguments,
    shared: &Arc<Shared>,
    left: &watch::Receiver<bool>,
    tasks: &mut JoinSet<()>,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let inflight = max_in_flight(arguments);
    let permits = Arc::new(Semaphore::new(inflight as usize));
    let closed = |_| Failure::new("the semaphore that limits connects in flight was closed");

    let schedule = arguments.rate.map(|rate| Schedule::new(Instant::now(), rate));
    let timer = PreciseTimer::new()?;
    for number in 0..shared.devices.ids().count() {
        // Time spent waiting for the limit on concurrent connects counts as latency only if connects run at a fixed
        // rate.
        let due = match &schedule {
            Some(schedule) => {
                let due = schedule.take_slot();
                timer.sleep_until(due).await?;
                Some(due)
            }
            None => None,
        };

        let permit = Arc::clone(&permits).acquire_owned().await.map_err(closed)?;
        let due = due.unwrap_or_else(Instant::now);
        tasks.spawn(run_device(Arc::clone(shared), number, due, permit, left.clone()));
        bar.set_position(number);
    }

    // All permits are free again once no connect is waiting for its CONNACK.
    permits.acquire_many(inflight).await.map_err(closed).map(|_| ())
}

/// Connects one client, records the result, and holds the connection until the benchmark ends.
async fn run_device(
    shared: Arc<Shared>,
    number: u64,
    due: Instant,
    permit: OwnedSemaphorePermit,
    mut left: watch::Receiver<bool>,
) {
    let opened = shared.open(number).await;
    let now = Instant::now();
    let connection = {
        let mut tally = shared.tally();
        tally.last_completed_at = tally.last_completed_at.max(now);
        match opened {
            Ok((connection, accepted_at)) => {
                tally.connack.record(accepted_at - due);
                tally.suback.record(now - due);
                tally.connected += 1;
                connection
            }
            Err(error) => {
                *tally.failures.entry(error.name()).or_default() += 1;
                return;
            }
        }
    };

    drop(permit);

    let left_by_itself = connection
        .hold(async move {
            // The wait cannot fail, because the channel's sender outlives all connections.
            let _ = left.wait_for(|leave| *leave).await;
        })
        .await;
    if !left_by_itself {
        shared.tally().lost += 1;
    }
}

async fn wait_for_hold_period(hold_s: u32, shared: &Shared) {
    let begin = Instant::now();
    let end = begin + Duration::from_secs(hold_s.into());
    let bar = progress::bar(hold_s.into(), "s held");
    let mut ticks = interval(progress::REFRESH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

    loop {
        tokio::select! {
            () = sleep_until(end.into()) => break,
            _ = ticks.tick(), if !bar.is_hidden() => {
                bar.set_position(begin.elapsed().as_secs());
                bar.set_message(format!("{} lost", shared.tally().lost));
            }
        }
    }

    bar.finish_and_clear();
}

impl Report {
    fn to_text(&self) -> String {
        let mut text = format!(
            "{} of {} connected in {:.2} s: {:.0}/s ({})\nCONNACK  {}\n",
            self.connected,
            self.count,
            self.ramp_s,
            self.connects_per_s,
            self.mode.replace('_', " "),
            self.connack.to_line()
        );

        if let Some(suback) = &self.suback {
            text.push_str(&format!("SUBACK   {}\n", suback.to_line()));
        }

        if self.failed > 0 {
            text.push_str(&format!("failed   {}\n", format_connect_errors(&self.failures)));
        }

        if self.hold_s > 0 || self.lost_while_held > 0 {
            text.push_str(&format!("held     {} s, {} lost\n", self.hold_s, self.lost_while_held));
        }

        text.push_str(&format!("client   {:.2} us of CPU time per connect\n", self.client_cpu_us_per_connect));
        if let (Some(cpu_us), Some(bytes)) =
            (self.server_cpu_us_per_connect, self.server_rss_growth_bytes_per_connection)
        {
            text.push_str(&format!(
                "servers  {cpu_us:.2} us of CPU time per connect, {bytes:.0} bytes per connection\n"
            ));
        }

        text
    }
}

#[cfg(test)]
mod tests;
