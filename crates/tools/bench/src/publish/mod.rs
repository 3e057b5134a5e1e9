//! `rollcall bench publish`: sends messages from publishers to subscribers, in a closed loop or at a fixed rate,
//! through one broker or across two nodes.
//!
//! In a closed loop each publisher limits how many of its messages have not yet reached all subscribers. The broker is
//! therefore never overloaded, and the measured rate is its maximum throughput.

mod flow;
mod payload;
mod results;
mod tasks;

use super::{
    arguments::{BenchPublishArguments, Shape},
    latency::{Latencies, round},
    pace::Schedule,
    progress, report, runtime,
    source_address::loopback_source,
    target::Server,
};
use crate::process_usage::Usage;
use flow::Shared;
use payload::PayloadFormat;
use results::Report;
use rollcall_client::mqtt::{Connect, MqttConnection, Version, properties, subscribe_with};
use rollcall_platform::open_files;
use rollcall_terminal::failure::Failure;
use std::{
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
const RESERVED_FILES: u64 = 64;
/// Timeout for one client's TCP connect and CONNACK together, and for its SUBACK.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for messages that are still in flight when the measurement ends.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn run(arguments: &BenchPublishArguments) -> Result<(), Failure> {
    let report = runtime::run(arguments.measured.threads, measure(arguments))?;
    report::print_report(&report, arguments.measured.json, Report::to_text)?;
    match report.deliveries {
        0 => Err(Failure::new("no message was delivered")),
        _ => Ok(()),
    }
}

/// The publishers and subscriptions of the selected traffic pattern: pairs, fan-out or fan-in.
struct Topology {
    publishers: u32,
    /// One topic filter per subscriber.
    filters: Vec<String>,
    deliveries_per_message: u64,
}

impl Topology {
    fn new(arguments: &BenchPublishArguments) -> Topology {
        let count = arguments.clients;
        let prefix = &arguments.topic_prefix;
        match arguments.shape {
            Shape::Pairs => Topology {
                publishers: count,
                filters: (0..count).map(|n| format!("{prefix}/{n}")).collect(),
                deliveries_per_message: 1,
            },
            Shape::FanOut => Topology {
                publishers: 1,
                filters: (0..count).map(|_| format!("{prefix}/0")).collect(),
                deliveries_per_message: u64::from(count),
            },
            Shape::FanIn => Topology {
                publishers: count,
                filters: vec![format!("$share/bench/{prefix}/+")],
                deliveries_per_message: 1,
            },
        }
    }
}

async fn measure(arguments: &BenchPublishArguments) -> Result<Report, Failure> {
    let plan = Topology::new(arguments);
    let connections = u64::from(plan.publishers) + plan.filters.len() as u64;
    if open_files::raise_limit().is_some_and(|limit| limit < connections * 2 + RESERVED_FILES) {
        return Err(Failure::new(format!(
            "{connections} connections need more open files than the limit allows; raise it with ulimit -n"
        )));
    }

    let payload_bytes = arguments.payload_bytes as usize;
    let payload_format = if arguments.json_payload { PayloadFormat::Json } else { PayloadFormat::Binary };
    let bytes_min = payload_format.bytes_min();
    if payload_bytes < bytes_min {
        return Err(Failure::new(format!(
            "--payload-bytes must be at least {bytes_min}: each payload carries a timestamp and a publisher number"
        )));
    }

    let to = Server::mqtt(&arguments.target, &arguments.tls).await?;
    let from = match &arguments.subscribe_target {
        Some(target) => Server::mqtt(target, &arguments.tls).await?,
        None => to.clone(),
    };

    // Messages queued by an aborted earlier run would otherwise be counted in this run.
    delete_sessions(arguments, &plan, (&to, &from)).await?;

    let clean = !arguments.persistent;
    let is_v5 = arguments.subscriber_mqtt_version == 5 || arguments.condition.is_some();
    let version = if is_v5 { Version::V5 } else { Version::V311 };
    let mut subscribers = Vec::with_capacity(plan.filters.len());
    for (number, filter) in plan.filters.iter().enumerate() {
        let mut connection =
            connect_client(arguments, &from, &format!("s{number}"), number as u64, version, clean).await?;
        subscribe(arguments, &mut connection, version, filter).await?;
        subscribers.push(connection.into_stream());
    }

    let mut publishers = Vec::with_capacity(plan.publishers as usize);
    for number in 0..plan.publishers {
        let connection =
            connect_client(arguments, &to, &format!("p{number}"), number.into(), Version::V311, clean).await?;
        publishers.push(connection.into_stream());
    }

    let begin = Instant::now();
    let measured_from = begin + Duration::from_millis(arguments.warm_up_ms.into());
    let end = measured_from + Duration::from_secs(arguments.duration_s.into());
    let shared = Arc::new(Shared::new(
        (begin, measured_from, end),
        publishers.len(),
        (plan.deliveries_per_message, arguments.window.into()),
        (arguments.qos, payload_bytes, payload_format),
        Latencies::new()?,
    ));

    let (stop, stopped) = watch::channel(false);
    let mut running = JoinSet::new();
    for stream in subscribers {
        running.spawn(tasks::run_subscriber(Arc::clone(&shared), version, stream, stopped.clone()));
    }

    for (number, stream) in (0..).zip(publishers) {
        let topic = format!("{}/{number}", arguments.topic_prefix);
        let schedule = arguments.rate.map(|rate| publisher_schedule(begin, rate, number, plan.publishers));
        running.spawn(tasks::run_publisher(Arc::clone(&shared), number, topic, schedule, stream, stopped.clone()));
    }

    let pids = &arguments.measured.server_pid;
    sleep_until(measured_from.into()).await;

    let own_before = Usage::own_cpu_us();
    let servers_before = Usage::of_processes(pids)?;
    show_progress(&shared, arguments.duration_s, &mut running).await?;
    let own = Usage::own_cpu_us() - own_before;
    let servers = Usage::of_processes(pids)? - servers_before;
    let missing = wait_for_in_flight(&shared).await;

    // The send cannot fail, because the channel's receiver `stopped` still exists.
    let _ = stop.send(true);

    while let Some(ended) = running.join_next().await {
        ended.map_err(|error| Failure::new(format!("a connection task failed: {error}")))??;
    }

    delete_sessions(arguments, &plan, (&to, &from)).await?;

    let measured = shared.delivery_stats();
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
        json_payload: arguments.json_payload,
        subscriber_mqtt_version: if is_v5 { 5 } else { 4 },
        condition: arguments.condition.clone(),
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

/// Returns the send schedule for one publisher's share of the total rate. The schedules are staggered so that the
/// publishers do not send at the same time.
fn publisher_schedule(begin: Instant, rate: NonZeroU32, number: u32, publishers: u32) -> Schedule {
    let phase = Duration::from_secs_f64(f64::from(number) / f64::from(rate.get()));
    Schedule::with_divided_rate(begin + phase, rate, publishers)
}

/// Deletes the persistent sessions of all publishers and subscribers by connecting with a clean session.
async fn delete_sessions(
    arguments: &BenchPublishArguments,
    plan: &Topology,
    (to, from): (&Server, &Server),
) -> Result<(), Failure> {
    if arguments.persistent {
        for (role, count, target) in [('p', plan.publishers.into(), to), ('s', plan.filters.len() as u64, from)] {
            for number in 0..count {
                let name = format!("{role}{number}");
                connect_client(arguments, target, &name, number, Version::V311, true).await?.disconnect().await;
            }
        }
    }

    Ok(())
}

async fn connect_client(
    arguments: &BenchPublishArguments,
    target: &Server,
    name: &str,
    number: u64,
    version: Version,
    clean: bool,
) -> Result<MqttConnection, Failure> {
    let client_id = format!("{}-{name}", arguments.topic_prefix.replace('/', "-"));

    // Keep-alive is disabled, so clients need not send pings and idle clients use no CPU time.
    let connect = Connect::new(version, &client_id)
        .keep_alive(0)
        .account(arguments.username.as_deref(), arguments.password.as_deref());
    let connect = if clean { connect } else { connect.persistent(false) };
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    let opened =
        MqttConnection::open(target.endpoint(), loopback_source(number, target.ip()), &connect, deadline.into()).await;
    opened.map_err(|error| Failure::new(format!("{client_id} cannot connect to {target}: {error}")))
}

/// Subscribes and waits for the SUBACK. Fails unless the broker grants the requested QoS.
async fn subscribe(
    arguments: &BenchPublishArguments,
    connection: &mut MqttConnection,
    version: Version,
    filter: &str,
) -> Result<(), Failure> {
    let qos = arguments.qos;
    let condition = arguments.condition.as_deref().map(|text| properties::user("$where", text)).unwrap_or_default();
    let packet = subscribe_with(version, 1, &condition, &[(filter, qos)]);
    let subscribed = connection.subscribe(&packet, qos, (Instant::now() + CONNECT_TIMEOUT).into()).await;
    subscribed.map_err(|error| Failure::new(format!("cannot subscribe to {filter} at QoS {qos}: {error}")))
}

/// Shows progress until the measurement ends. Returns early with the error if a task fails.
async fn show_progress(
    shared: &Shared,
    duration_s: u32,
    running: &mut JoinSet<Result<(), Failure>>,
) -> Result<(), Failure> {
    let bar = progress::bar(duration_s.into(), "s");
    let mut ticks = interval(progress::REFRESH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

    loop {
        tokio::select! {
            () = sleep_until(shared.end.into()) => break,
            Some(ended) = running.join_next() => {
                ended.map_err(|error| Failure::new(format!("a connection task failed: {error}")))??;
            }
            _ = ticks.tick(), if !bar.is_hidden() => bar.set_position(shared.warm_up_end.elapsed().as_secs()),
        }
    }

    bar.finish_and_clear();
    Ok(())
}

/// Waits for messages in flight, then returns the number of deliveries and acknowledgements that are still missing.
async fn wait_for_in_flight(shared: &Shared) -> (u64, u64) {
    let mut ticks = interval(Duration::from_millis(20));
    while shared.outstanding() != (0, 0) && shared.end.elapsed() < IN_FLIGHT_TIMEOUT {
        ticks.tick().await;
    }
    shared.outstanding()
}

#[cfg(test)]
mod tests;
