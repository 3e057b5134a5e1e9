//! `rollcall bench status`: queries the status of random clients over HTTP/1.1, in a closed loop or at a fixed rate.

use super::{
    arguments::BenchStatusArguments,
    ids::IdSpace,
    latency::{LatencySummary, round},
    pace::{PreciseTimer, Schedule},
    progress,
    report::{self, format_counts},
    request::{RequestSpec, RequestTemplate},
    runtime,
    tally::{BodyStatus, Tally},
    target::Server,
};
use crate::process_usage::Usage;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use rollcall_client::http::{ExchangeError, HttpConnection, HttpUrl};
use rollcall_platform::open_files;
use rollcall_terminal::failure::Failure;
use serde::Serialize;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep, sleep_until},
};

/// Delay after a failed connect, so that an unreachable server does not cause a busy loop.
const RECONNECT_DELAY: Duration = Duration::from_millis(10);
/// File descriptors that the process needs in addition to its connections.
const RESERVED_FILES: u64 = 64;

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    bench: &'static str,
    urls: Vec<String>,
    connections: u32,
    threads: u16,
    mode: &'static str,
    rate_per_s: Option<u32>,
    ids: u64,
    warm_up_ms: u32,
    duration_s: u32,
    pub(crate) answers: u64,
    pub(crate) answers_per_s: f64,
    /// Client ids per request; 1 without `--batch`.
    batch: u16,
    /// Client ids per second that were answered with HTTP 200.
    pub(crate) ids_per_s: f64,
    pub(crate) codes: BTreeMap<u16, u64>,
    pub(crate) bodies: BTreeMap<&'static str, u64>,
    pub(crate) errors: BTreeMap<&'static str, u64>,
    /// Queries that were scheduled at a fixed rate but never sent, because all connections were busy.
    pub(crate) not_started: u64,
    reconnects: u64,
    pub(crate) latency: LatencySummary,
    client_cpu_us_per_answer: f64,
    server_cpu_us_per_answer: Option<f64>,
    server_rss_growth_bytes: Option<i64>,
}

pub(crate) fn run(arguments: &BenchStatusArguments) -> Result<(), Failure> {
    let report = runtime::run(arguments.measured.threads, measure(arguments))?;
    report::print_report(&report, arguments.measured.json, Report::to_text)?;
    match report.answers {
        0 => Err(Failure::new(format!(
            "no response was received; check --url. Errors: {}",
            format_counts(&report.errors)
        ))),
        _ => {
            if !report.codes.contains_key(&200) {
                rollcall_terminal::output::print_stderr("no response had status 200; check --url and the credentials");
            }
            Ok(())
        }
    }
}

struct Target {
    server: Server,
    template: RequestTemplate,
}

struct Shared {
    targets: Vec<Target>,
    ids: IdSpace,
    schedule: Option<Schedule>,
    warm_up_end: Instant,
    end: Instant,
    timeout: Duration,
    is_batched: bool,
    tally: Mutex<Tally>,
}

impl Shared {
    fn tally(&self) -> MutexGuard<'_, Tally> {
        // The counters stay valid even if a task panicked while it held the lock.
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) async fn measure(arguments: &BenchStatusArguments) -> Result<Report, Failure> {
    let connections = arguments.connections;
    if open_files::raise_limit().is_some_and(|limit| limit < u64::from(connections) * 2 + RESERVED_FILES) {
        return Err(Failure::new(format!(
            "{connections} connections need more open files than the limit allows; raise it with ulimit -n"
        )));
    }

    let authorization = if arguments.no_auth { None } else { arguments.account.authorization()? };
    let wanted = RequestSpec {
        method: arguments.method,
        path: &arguments.path_template,
        body: arguments.body_template.as_deref(),
        authorization: authorization.as_deref(),
    };

    let mut targets = Vec::with_capacity(arguments.url.len());
    for url in &arguments.url {
        let url = HttpUrl::parse(url)?;
        let template = match arguments.batch {
            None => RequestTemplate::new(&url, wanted)?,
            Some(ids) => RequestTemplate::batch(&url, ids, authorization.as_deref())?,
        };
        targets.push(Target { server: Server::http(&url, &arguments.tls).await?, template });
    }

    let begin = Instant::now();
    let warm_up_end = begin + Duration::from_millis(arguments.warm_up_ms.into());
    let end = warm_up_end + Duration::from_secs(arguments.duration_s.into());
    let shared = Arc::new(Shared {
        targets,
        ids: IdSpace::new(&arguments.ids, arguments.count.get().into()),
        schedule: arguments.rate.map(|rate| Schedule::new(begin, rate)),
        warm_up_end,
        end,
        timeout: Duration::from_millis(arguments.timeout_ms),
        is_batched: arguments.batch.is_some(),
        tally: Mutex::new(Tally::new()?),
    });

    let mut tasks = JoinSet::new();
    for number in 0..connections {
        tasks.spawn(run_connection(Arc::clone(&shared), number, arguments.seed.wrapping_add(number.into())));
    }

    let pids = &arguments.measured.server_pid;
    sleep_until(warm_up_end.into()).await;

    let own_before = Usage::own_cpu_us();
    let servers_before = Usage::of_processes(pids)?;
    show_progress(&shared, arguments.duration_s).await;
    let own = Usage::own_cpu_us() - own_before;
    let servers = Usage::of_processes(pids)? - servers_before;

    while let Some(ended) = tasks.join_next().await {
        ended.map_err(|error| Failure::new(format!("a connection task failed: {error}")))??;
    }

    let mut tally = shared.tally();

    // Record each scheduled query that was never sent as having waited until the measurement ended. Omitting it would
    // hide the worst part of a server stall.
    let mut not_started = 0;
    for due in shared.schedule.iter().flat_map(|schedule| schedule.remaining_slots(end)) {
        if due >= warm_up_end {
            tally.latencies.record(end - due);
            not_started += 1;
        }
    }

    let answers = tally.response_count();
    let each = |us: u64| if answers == 0 { 0.0 } else { round(us as f64 / answers as f64) };
    Ok(Report {
        bench: "status",
        urls: arguments.url.clone(),
        connections,
        threads: arguments.measured.threads,
        mode: if arguments.rate.is_some() { "fixed_rate" } else { "closed_loop" },
        rate_per_s: arguments.rate.map(u32::from),
        ids: shared.ids.count(),
        warm_up_ms: arguments.warm_up_ms,
        duration_s: arguments.duration_s,
        answers,
        answers_per_s: round(answers as f64 / f64::from(arguments.duration_s)),
        batch: arguments.batch.unwrap_or(1),
        ids_per_s: round(tally.bodies().values().sum::<u64>() as f64 / f64::from(arguments.duration_s)),
        codes: tally.codes.clone(),
        bodies: tally.bodies(),
        errors: tally.errors.clone(),
        not_started: not_started + tally.not_started,
        reconnects: tally.reconnects,
        latency: tally.latencies.summary(),
        client_cpu_us_per_answer: each(own),
        server_cpu_us_per_answer: (!pids.is_empty()).then(|| each(servers.cpu_us)),
        server_rss_growth_bytes: (!pids.is_empty()).then_some(servers.rss_bytes),
    })
}

async fn show_progress(shared: &Shared, duration_s: u32) {
    let bar = progress::bar(duration_s.into(), "s");
    let mut ticks = interval(progress::REFRESH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

    loop {
        tokio::select! {
            () = sleep_until(shared.end.into()) => break,
            _ = ticks.tick(), if !bar.is_hidden() => {
                let passed = shared.warm_up_end.elapsed();
                let answers = shared.tally().response_count();
                bar.set_position(passed.as_secs());
                bar.set_message(format!("{:.0} responses/s", answers as f64 / passed.as_secs_f64().max(0.001)));
            }
        }
    }

    bar.finish_and_clear();
}

/// Sends queries on one connection, one at a time, until the measurement ends.
async fn run_connection(shared: Arc<Shared>, number: u32, seed: u64) -> Result<(), Failure> {
    let target = &shared.targets[number as usize % shared.targets.len()];
    let timer = shared.schedule.as_ref().map(|_| PreciseTimer::new()).transpose()?;
    let mut random = SmallRng::seed_from_u64(seed);
    let mut connection: Option<HttpConnection> = None;
    let mut connected_before = false;

    let mut request = Vec::with_capacity(512);
    let mut scratch = Vec::new();
    let mut now = Instant::now();
    loop {
        let mut due = now;
        if let (Some(schedule), Some(timer)) = (&shared.schedule, &timer) {
            due = schedule.take_slot();
            if due >= shared.end {
                return Ok(());
            }
            timer.sleep_until(due).await?;
            now = Instant::now();
        }

        if now >= shared.end {
            if due < shared.end && due >= shared.warm_up_end {
                let mut tally = shared.tally();
                tally.latencies.record(shared.end - due);
                tally.not_started += 1;
            }
            return Ok(());
        }

        let place = random.random_range(0..shared.ids.count());
        target.template.render(&shared.ids, place, &mut request, &mut scratch);

        if shared.schedule.is_none() {
            // Restart the clock: building a request with up to 1000 ids must not count as latency.
            now = Instant::now();
            due = now;
        }

        let deadline = now + shared.timeout;
        let outcome = async {
            let link = match connection.take().filter(HttpConnection::is_usable) {
                Some(link) => connection.insert(link),
                None => {
                    let link = HttpConnection::open(target.server.endpoint(), deadline).await?;
                    if std::mem::replace(&mut connected_before, true) {
                        shared.tally().reconnects += 1;
                    }
                    connection.insert(link)
                }
            };
            let response = link.exchange(&request, deadline).await?;

            // Take the time before parsing, so that parsing does not count as latency.
            let arrived = Instant::now();
            let said = match shared.is_batched {
                true => BodyStatus::counts_in_batch(response.body),
                false => BodyStatus::from_body(response.body).counts(),
            };
            Ok::<_, ExchangeError>((response.status, said, arrived))
        }
        .await;

        now = Instant::now();

        // Without a fixed rate, responses that arrive after the measurement has ended are ignored. At a fixed rate
        // every scheduled query counts, however late its response.
        let counts = due >= shared.warm_up_end && (now <= shared.end || shared.schedule.is_some());
        match outcome {
            Ok((status, said, arrived)) if counts => shared.tally().record_response(status, said, arrived - due),
            Ok(_) => {}
            Err(error) => {
                if counts {
                    shared.tally().record_error(&error);
                }

                if matches!(error, ExchangeError::Connect(_)) {
                    sleep(RECONNECT_DELAY).await;
                    now = Instant::now();
                }
            }
        }
    }
}

impl Report {
    fn to_text(&self) -> String {
        let mut text = format!(
            "{} responses in {} s: {:.0}/s over {} connections ({})\nlatency  {}\n",
            self.answers,
            self.duration_s,
            self.answers_per_s,
            self.connections,
            self.mode.replace('_', " "),
            self.latency.to_line()
        );

        if self.batch > 1 {
            text.push_str(&format!("ids      {:.0}/s in batches of {}\n", self.ids_per_s, self.batch));
        }

        text.push_str(&format!("codes    {}\n", format_counts(&self.codes)));
        text.push_str(&format!("bodies   {}\n", format_counts(&self.bodies)));

        if !self.errors.is_empty() {
            text.push_str(&format!("errors   {}\n", format_counts(&self.errors)));
        }

        if self.not_started > 0 {
            text.push_str(&format!("late     {} scheduled queries were never sent\n", self.not_started));
        }

        text.push_str(&format!("client   {:.2} us of CPU time per response\n", self.client_cpu_us_per_answer));
        if let Some(cpu_us) = self.server_cpu_us_per_answer {
            text.push_str(&format!("servers  {cpu_us:.2} us of CPU time per response\n"));
        }

        text
    }
}

#[cfg(test)]
mod tests;
