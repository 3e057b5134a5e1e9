//! `rollcall bench sessions`: runs one action (subscribe, queue, resume or delete) for many persistent sessions. No
//! client stays connected between runs, so the broker can be inspected, killed or restarted in between.

mod steps;

use super::{
    arguments::{BenchSessionsArguments, Step},
    ids::IdSpace,
    latency::{Latencies, LatencySummary, round},
    progress, report, runtime,
    target::Server,
};
use crate::process_usage::Usage;
use indicatif::ProgressBar;
use rollcall_platform::open_files;
use rollcall_terminal::failure::Failure;
use serde::Serialize;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use steps::Sessions;
use tokio::{task::JoinSet, time::timeout};

#[derive(Debug, Serialize)]
struct Report {
    bench: &'static str,
    step: Step,
    sessions: u32,
    /// Number of messages that the broker acknowledged (`queue`) or delivered (`resume`).
    messages: u64,
    duration_s: f64,
    /// The time that the benchmarked action took per session, including connect retries.
    latency: LatencySummary,
    server_cpu_us_per_session: Option<f64>,
    server_rss_growth_bytes_per_session: Option<f64>,
}

pub(crate) fn run(arguments: &BenchSessionsArguments) -> Result<(), Failure> {
    open_files::raise_limit();
    let report = runtime::run(arguments.measured.threads, measure(arguments))?;
    report::print_report(&report, arguments.measured.json, Report::to_text)
}

async fn measure(arguments: &BenchSessionsArguments) -> Result<Report, Failure> {
    let count = arguments.count.get();
    let step = arguments.step;
    let pids = &arguments.measured.server_pid;
    let mut targets = Vec::new();
    for target in &arguments.target {
        targets.push(Server::mqtt(target, &arguments.tls).await?);
    }

    let sessions = Arc::new(Sessions {
        targets,
        ids: IdSpace::new(&arguments.ids, count.into()),
        messages: arguments.messages,
        payload_bytes: arguments.payload_bytes as usize,
        username: arguments.username.clone(),
        password: arguments.password.clone(),
        step_timeout: Duration::from_millis(arguments.timeout_ms),
    });

    let begin = Instant::now();
    let before = Usage::of_processes(pids)?;
    let bar = progress::bar(count.into(), "sessions");
    let mut workers = JoinSet::new();
    for first in 0..arguments.inflight.min(count) {
        let numbers = (first..count).step_by(arguments.inflight as usize).map(u64::from);
        workers.spawn(run_worker(Arc::clone(&sessions), step, numbers, bar.clone()));
    }

    let mut latencies = Latencies::new()?;
    while let Some(ended) = workers.join_next().await {
        latencies.merge(&ended.map_err(|error| Failure::new(format!("a connection task failed: {error}")))??);
    }

    bar.finish_and_clear();

    let used = Usage::of_processes(pids)? - before;
    let each = |amount: f64| (!pids.is_empty()).then(|| round(amount / f64::from(count)));
    Ok(Report {
        bench: "sessions",
        step,
        sessions: count,
        messages: match step {
            Step::Queue | Step::Resume => u64::from(count) * u64::from(arguments.messages),
            Step::Subscribe | Step::Delete => 0,
        },
        duration_s: round(begin.elapsed().as_secs_f64()),
        latency: latencies.summary(),
        server_cpu_us_per_session: each(used.cpu_us as f64),
        server_rss_growth_bytes_per_session: each(used.rss_bytes as f64),
    })
}

/// Runs the benchmarked action for each session in `numbers`, one at a time.
async fn run_worker(
    sessions: Arc<Sessions>,
    step: Step,
    numbers: impl Iterator<Item = u64>,
    bar: ProgressBar,
) -> Result<Latencies, Failure> {
    let mut latencies = Latencies::new()?;
    let mut publisher = None;
    for number in numbers {
        let begin = Instant::now();
        let done = timeout(sessions.step_timeout, sessions.run_step(step, number, &mut publisher)).await;
        let failed = |why: String| Failure::new(format!("session {}: {why}", sessions.ids.id(number)));
        done.map_err(|_| failed(format!("timed out after {} ms", sessions.step_timeout.as_millis())))?
            .map_err(|error| failed(error.to_string()))?;
        latencies.record(begin.elapsed());
        bar.inc(1);
    }

    Ok(latencies)
}

impl Report {
    fn to_text(&self) -> String {
        let Report { sessions, messages, duration_s, latency, .. } = self;
        let mut text = format!(
            "{sessions} sessions and {messages} messages in {duration_s:.2} s\nsession  {}\n",
            latency.to_line()
        );

        if let Some((cpu_us, bytes)) = self.server_cpu_us_per_session.zip(self.server_rss_growth_bytes_per_session) {
            text.push_str(&format!("servers  {cpu_us:.2} us of CPU time and {bytes:.0} bytes per session\n"));
        }

        text
    }
}
