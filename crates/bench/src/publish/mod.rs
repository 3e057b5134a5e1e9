//! `rollcall bench publish`: sends messages from publishers to subscribers, in a closed loop or at a fixed rate,
//! through one broker or across two nodes.
//!
//! In a closed loop each publisher limits how many of its messages have not yet reached all subscribers. The broker is
//! therefore never overloaded, and the measured rate is its maximum throughput.

mod flow;
mod measured;

mod tasks;

use super::{
    arguments::{BenchPublishArguments, Shape},
    latency::{Latencies, round},
    pace::Schedule,
    progress, report, runtime,
    source_address::source_of,
    target::resolve,
};
use crate::process_usage::Usage;
use flow::{STAMP_BYTES, Shared};
use measured::Report;
use rollcall_client::mqtt::{Connect, MqttConnection, Version};
use rollcall_terminal::{failure::Failure, open_files};
use std::{
    net::SocketAddr,
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep_until},
};

/// File descriptors that the process needs in addition to its connections.
const OTHER_FILES: u64 = 64;
/// Timeout for one client's TCP connect and CONNACK together.
const STARTS_WITHIN: Duration = Duration::from_secs(30);
/// How long to wait after the end for messages that are still in flight.
const LATE_WITHIN: Duration = Duration::from_secs(5);

pub(crate) fn run(arguments: &BenchPublishArguments) -> Result<(), Failure> {
    let report = runtime::run(arguments.measured.threads, measure(arguments))?;
    report::show(&report, arguments.measured.json, Report::text)?;
    match report.deliveries {
        0 => Err(Failure::new("no message was delivered")),
        _ => Ok(()),
    }
}

/// The publishers and subscriptions that a `Shape` requires.
struct Plan {
    publishers: u32,
    /// One topic filter per subscriber.
    filters: Vec<String>,
    copies: u64,
}

impl Plan {
    fn new(arguments: &BenchPublishArguments) -> Plan {
        let (count, prefix) = (arguments.clients, &arguments.topic_prefix);
        match arguments.shape {
            Shape::Pairs => {
                Plan { publishers: count, filters: (0..count).map(|n| format!("{prefix}/{n}")).collect(), copies: 1 }
            }
            Shape::FanOut => Plan {
                publishers: 1,
                filters: (0..count).map(|_| format!("{prefix}/0")).collect(),
                copies: u64::from(count),
            },
            Shape::FanIn => Plan { publishers: count, filters: vec![format!("$share/bench/{prefix}/+")], copies: 1 },
        }
    }
}

async fn measure(arguments: &BenchPublishArguments) -> Result<Report, Failure> {
    let plan = Plan::new(arguments);
    let connections = u64::from(plan.publishers) + plan.filters.len() as u64;
    if open_files::raise_limit().is_some_and(|limit| limit < connections * 2 + OTHER_FILES) {
        return Err(Failure::new(format!(
            "{connections} connections need more open files than the limit allows; raise it with ulimit -n"
        )));
    }
    let payload_bytes = arguments.payload_bytes as usize;
    if payload_bytes < STAMP_BYTES {
        return Err(Failure::new(format!(
            "--payload-bytes must be at least {STAMP_BYTES}: each payload carries a timestamp and a publisher number"
        )));
    }
    let to = resolve(&arguments.target).await?;
    let from = match &arguments.subscribe_target {
        Some(target) => resolve(target).await?,
        None => to,
    };
    // Messages queued by an aborted earlier run would otherwise be counted in this run.
    delete_sessions(arguments, &plan, (to, from)).await?;
    let clean = !arguments.persistent;
    let mut subscribers = Vec::with_capacity(plan.filters.len());
    for (number, filter) in plan.filters.iter().enumerate() {
        let mut stream = open(arguments, from, &format!("s{number}"), number as u64, clean).await?.into_stream();
        tasks::subscribe(&mut stream, filter, arguments.qos).await?;
        subscribers.push(stream);
    }
    let mut publishers = Vec::with_capacity(plan.publishers as usize);
    for number in 0..plan.publishers {
        publishers.push(open(arguments, to, &format!("p{number}"), u64::from(number), clean).await?.into_stream());
    }

    let begin = Instant::now();
    let measured_from = begin + Duration::from_millis(arguments.warm_up_ms.into());
    let end = measured_from + Duration::from_secs(arguments.duration_s.into());
    let shared = Arc::new(Shared::new(
        (begin, measured_from, end),
        publishers.len(),
        (plan.copies, arguments.window.into()),
        (arguments.qos, payload_bytes),
        Latencies::new()?,
    ));
    let (stop, stopped) = watch::channel(false);
    let mut running = JoinSet::new();
    for stream in subscribers {
        running.spawn(tasks::take(Arc::clone(&shared), stream, stopped.clone()));
    }
    for (number, stream) in (0..).zip(publishers) {
        let topic = format!("{}/{number}", arguments.topic_prefix);
        let schedule = arguments.rate.map(|rate| paced(begin, rate, number, plan.publishers));
        running.spawn(tasks::give(Arc::clone(&shared), number, topic, schedule, stream, stopped.clone()));
    }
    let pids = &arguments.measured.server_pid;
    sleep_until(measured_from.into()).await;
    let (own_before, servers_before) = (Usage::own_cpu_us(), Usage::of(pids)?);
    show_progress(&shared, arguments.duration_s, &mut running).await?;
    let (own, servers) = (Usage::own_cpu_us() - own_before, Usage::of(pids)? - servers_before);
    let missing = late(&shared).await;
    // The send cannot fail: `stopped` is a live receiver.
    let _ = stop.send(true);
    while let Some(ended) = running.join_next().await {
        ended.map_err(|error| Failure::new(format!("a connection task failed: {error}")))??;
    }
    delete_sessions(arguments, &plan, (to, from)).await?;
    let measured = shared.measured();
    let each = |us: u64| if measured.deliveries == 0 { 0.0 } else { round(us as f64 / measured.deliveries as f64) };
    Ok(Report {
        bench: "publish",
        target: arguments.target.clone(),
        subscribe_target: arguments.subscribe_target.clone(),
        shape: arguments.shape.name(),
        mode: if arguments.rate.is_some() { "fixed_rate" } else { "closed_loop" },
        rate_per_s: arguments.rate.map(u32::from),
        threads: arguments.measured.threads,
        clients: arguments.clients,
        qos: arguments.qos,
        persistent: arguments.persistent,
        payload_bytes: arguments.payload_bytes,
        window: arguments.window,
        duration_s: arguments.duration_s,
        deliveries: measured.deliveries,
        deliveries_per_s: round(measured.deliveries as f64 / f64::from(arguments.duration_s)),
        missing: missing.0,
        unacknowledged: missing.1,
        latency: measured.latencies.summary(),
        client_cpu_us_per_delivery: each(own),
        server_cpu_us_per_delivery: (!pids.is_empty()).then(|| each(servers.cpu_us)),
    })
}

/// Returns one publisher's share of the rate. The schedules are offset so that the publishers take turns.
fn paced(begin: Instant, rate: NonZeroU32, number: u32, publishers: u32) -> Schedule {
    let phase = Duration::from_secs_f64(f64::from(number) / f64::from(rate.get()));
    Schedule::shared(begin + phase, rate, publishers)
}

/// Deletes the persistent sessions of all publishers and subscribers by connecting with a clean session.
async fn delete_sessions(
    arguments: &BenchPublishArguments,
    plan: &Plan,
    (to, from): (SocketAddr, SocketAddr),
) -> Result<(), Failure> {
    if arguments.persistent {
        for (role, count, target) in [('p', plan.publishers.into(), to), ('s', plan.filters.len() as u64, from)] {
            for number in 0..count {
                open(arguments, target, &format!("{role}{number}"), number, true).await?.leave().await;
            }
        }
    }
    Ok(())
}

async fn open(
    arguments: &BenchPublishArguments,
    target: SocketAddr,
    name: &str,
    number: u64,
    clean: bool,
) -> Result<MqttConnection, Failure> {
    let client_id = format!("{}-{name}", arguments.topic_prefix.replace('/', "-"));
    // Keep-alive is disabled, so clients need not send pings and idle clients use no CPU time.
    let connect = Connect { clean, ..Connect::new(Version::V311, &client_id) }
        .keep_alive(0)
        .account(arguments.username.as_deref(), arguments.password.as_deref());
    let deadline = Instant::now() + STARTS_WITHIN;
    let opened = MqttConnection::open(target, source_of(number, target.ip()), &connect, deadline.into()).await;
    opened.map_err(|error| Failure::new(format!("{client_id} cannot connect to {target}: {error}")))
}

/// Shows progress until the measurement ends. Returns early with the error if a task fails.
async fn show_progress(
    shared: &Shared,
    duration_s: u32,
    running: &mut JoinSet<Result<(), Failure>>,
) -> Result<(), Failure> {
    let bar = progress::bar(duration_s.into(), "s");
    let mut ticks = interval(progress::EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        tokio::select! {
            () = sleep_until(shared.end.into()) => break,
            Some(ended) = running.join_next() => {
                ended.map_err(|error| Failure::new(format!("a connection task failed: {error}")))??;
            }
            _ = ticks.tick(), if !bar.is_hidden() => bar.set_position(shared.measured_from.elapsed().as_secs()),
        }
    }
    bar.finish_and_clear();
    Ok(())
}

/// Waits for messages in flight, then returns the number of deliveries and acknowledgements that are still missing.
async fn late(shared: &Shared) -> (u64, u64) {
    let mut ticks = interval(Duration::from_millis(20));
    while shared.missing() != (0, 0) && shared.end.elapsed() < LATE_WITHIN {
        ticks.tick().await;
    }
    shared.missing()
}

#[cfg(test)]
mod tests;
