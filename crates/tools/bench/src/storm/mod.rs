//! `rollcall bench storm`: resets many connections at once. The clients then reconnect simultaneously and retry on
//! failure, as real devices do. The benchmark can also measure status queries during the storm.

mod clients;
mod report;
mod status_poller;

use super::{arguments::BenchStormArguments, devices::Devices, ids::IdSpace, latency::round, progress, runtime};
use crate::{process_usage::Usage, report::format_connect_errors};
use clients::{Clients, DropBehavior, Phase};
use indicatif::ProgressBar;
use report::{ReconnectReport, Report, StatusQueryReport, StormTimeline};
use rollcall_terminal::failure::Failure;
use status_poller::StatusPoller;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep, sleep_until, timeout},
};

/// How long status queries run before the mass disconnect.
const POLL_BEFORE_DROP: Duration = Duration::from_secs(2);
/// How long status queries continue after all clients have reconnected.
const POLL_AFTER_RECOVERY: Duration = Duration::from_secs(1);
/// How long to wait for the clients to disconnect at the end.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn run(arguments: &BenchStormArguments) -> Result<(), Failure> {
    let report = runtime::run(arguments.measured.threads, measure(arguments))?;
    super::report::print_report(&report, arguments.measured.json, Report::to_text)?;

    let within = arguments.within_s;
    match (&report.returned, &report.status) {
        (Some(ReconnectReport { all_back_s: None, back, .. }), _) => {
            Err(Failure::new(format!("only {back} of {} clients reconnected within {within} s", report.dropped)))
        }
        (None, Some(StatusQueryReport { all_false_s: None, .. })) => {
            Err(Failure::new(format!("not all {} clients were reported offline within {within} s", report.dropped)))
        }
        _ => Ok(()),
    }
}

async fn measure(arguments: &BenchStormArguments) -> Result<Report, Failure> {
    let count = u64::from(arguments.count.get());
    let dropped = (count * u64::from(arguments.share)).div_ceil(100);
    let within = Duration::from_secs(arguments.within_s.into());
    let asks = !arguments.status_url.is_empty();
    let ids = IdSpace::new(&arguments.ids, count);
    let asking = if asks { u64::from(arguments.status_connections) * 2 } else { 0 };
    let devices = Devices::new(&arguments.target, &arguments.tls, &arguments.device, ids, asking).await?;
    let pause_max = Duration::from_millis(arguments.pause_ms.into());
    let clients = Arc::new(Clients::new(devices, arguments.inflight, pause_max)?);

    let (phase_sender, phase) = watch::channel(Phase::Connecting);
    let mut tasks = JoinSet::new();
    for number in 0..count {
        let fate = match (number < dropped, arguments.stay_away) {
            (false, _) => DropBehavior::StaysConnected,
            (true, false) => DropBehavior::Reconnects,
            (true, true) => DropBehavior::StaysOffline,
        };

        let clients = Arc::clone(&clients);
        let phase = phase.clone();
        tasks.spawn(async move { clients.run_client(number, fate, phase).await });
    }

    let arrived = || clients.tally().initial_connects.completed();
    wait_for_count(count, within, &progress::bar(count, "connected"), arrived, || clients.count_changed.notified())
        .await;
    check_all_connected(&clients, count)?;

    let questions = match asks {
        true => Some(StatusPoller::start(arguments, if arguments.stay_away { dropped } else { count }).await?),
        false => None,
    };

    if asks {
        sleep(POLL_BEFORE_DROP).await;
    }

    let pids = &arguments.measured.server_pid;
    let servers_before = Usage::of_processes(pids)?;
    let dropped_at = Instant::now();

    // The send cannot fail, because the channel's receiver `phase` still exists.
    let _ = phase_sender.send(Phase::Dropped(dropped_at));
    let all_offline_at = match &questions {
        Some(questions) if arguments.stay_away => {
            let bar = progress::bar(dropped, "offline");
            wait_for_count(dropped, within, &bar, || questions.offline_count(), || questions.wait_for_change()).await
        }
        _ => {
            let bar = progress::bar(dropped, "reconnected");
            wait_for_count(
                dropped,
                within,
                &bar,
                || clients.tally().reconnects.completed(),
                || clients.count_changed.notified(),
            )
            .await;

            None
        }
    };

    let servers = Usage::of_processes(pids)? - servers_before;
    let back = {
        let tally = clients.tally();
        tally.last_reconnect_at.filter(|_| tally.reconnects.connected == dropped)
    };

    let status = match questions {
        Some(questions) => {
            if !arguments.stay_away {
                sleep(POLL_AFTER_RECOVERY).await;
            }

            let asked = (arguments.status_url.clone(), arguments.status_rate.get(), arguments.status_connections);
            let moments = StormTimeline {
                dropped_at,
                all_reconnected_at: back,
                all_offline_at,
                stay_offline: arguments.stay_away,
            };

            Some(StatusQueryReport::new(asked, &questions.finish().await?, moments)?)
        }
        None => None,
    };

    let lost = clients.tally().lost;
    let _ = phase_sender.send(Phase::Finished);
    join_clients(tasks).await?;

    let tally = clients.tally();
    let per_return = |us: u64| {
        if tally.reconnects.connected == 0 { 0.0 } else { round(us as f64 / tally.reconnects.connected as f64) }
    };
    let returned = ReconnectReport {
        back: tally.reconnects.connected,
        all_back_s: back.map(|back| round((back - dropped_at).as_secs_f64())),
        back_after: tally.recovery_times.summary(),
        connack: tally.reconnects.connack.summary(),
        refused_tries: tally.reconnects.failed_attempts.values().sum(),
        refused: tally.reconnects.failed_attempts.clone(),
        given_up: tally.reconnects.given_up,
        server_cpu_us_per_return: (!pids.is_empty()).then(|| per_return(servers.cpu_us)),
    };

    Ok(Report {
        bench: "storm",
        targets: arguments.target.clone(),
        threads: arguments.measured.threads,
        mqtt_version: arguments.device.mqtt_version,
        count,
        dropped,
        inflight: arguments.inflight,
        pause_ms: arguments.pause_ms,
        refused_before: tally.initial_connects.failed_attempts.clone(),
        lost,
        returned: (!arguments.stay_away).then_some(returned),
        status,
    })
}

/// Waits until `count` reaches `goal` and returns the time at which it did, or `None` on timeout.
async fn wait_for_count<Moved: Future<Output = ()>>(
    goal: u64,
    within: Duration,
    bar: &ProgressBar,
    count: impl Fn() -> u64,
    moved: impl Fn() -> Moved,
) -> Option<Instant> {
    let end = Instant::now() + within;
    let mut ticks = interval(progress::REFRESH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

    let reached = loop {
        if count() >= goal {
            break Some(Instant::now());
        }

        tokio::select! {
            () = moved() => {}
            () = sleep_until(end.into()) => break None,
            _ = ticks.tick(), if !bar.is_hidden() => bar.set_position(count()),
        }
    };

    bar.finish_and_clear();
    reached
}

/// Fails unless all clients connected. Otherwise a smaller storm would be reported as one of the requested size.
fn check_all_connected(clients: &Clients, count: u64) -> Result<(), Failure> {
    let tally = clients.tally();
    match tally.initial_connects.connected {
        connected if connected == count => Ok(()),
        connected => {
            let refused = format_connect_errors(&tally.initial_connects.failed_attempts);
            Err(Failure::new(format!("only {connected} of {count} clients connected before the drop: {refused}")))
        }
    }
}

/// Waits for the clients to disconnect. Tasks that are still retrying after the timeout are aborted.
async fn join_clients(mut tasks: JoinSet<()>) -> Result<(), Failure> {
    let left = timeout(DISCONNECT_TIMEOUT, async {
        while let Some(ended) = tasks.join_next().await {
            ended.map_err(|error| Failure::new(format!("a client task failed: {error}")))?;
        }
        Ok(())
    });
    let left = left.await.unwrap_or(Ok(()));
    tasks.shutdown().await;
    left
}

#[cfg(test)]
mod tests;
