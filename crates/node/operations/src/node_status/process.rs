//! Measures this process, and renders the standard `process_*` metrics of Prometheus.

use rollcall_contracts::wall_clock;
use rustix::{
    process::{Resource, getrlimit},
    time::{ClockId, clock_gettime},
};
use std::{
    fs,
    sync::LazyLock,
    time::{Duration, Instant},
};

const OPEN_FILES_PATH: &str = "/proc/self/fd";
/// Before Linux 6.2, open files must be listed to be counted. Beyond this number that is too slow for a scrape.
const LISTED_FILES_MAX: usize = 10_000;

static STARTED: LazyLock<(Instant, u64)> = LazyLock::new(|| (Instant::now(), wall_clock().unix_ms()));

/// Records the start time. Only the first call has an effect.
pub fn mark_start() {
    LazyLock::force(&STARTED);
}

pub(super) fn uptime() -> Duration {
    STARTED.0.elapsed()
}

pub(super) fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn open_files(sockets: usize) -> Option<u64> {
    let reported = fs::metadata(OPEN_FILES_PATH).ok()?.len();
    if reported > 0 {
        return Some(reported);
    }
    let count = if sockets < LISTED_FILES_MAX { fs::read_dir(OPEN_FILES_PATH).ok()?.count() } else { sockets };
    Some(count as u64)
}

fn status_field(status: &str, name: &str) -> Option<f64> {
    status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// Returns the metrics in the text format. They bypass the recorder, whose counters cannot hold fractions of a second.
/// The number of accepted `sockets` stands in for the open files if those are too many to list.
#[must_use]
pub fn render_metrics(sockets: usize) -> String {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bytes = |name: &str| status_field(&status, name).map(|kibibytes| kibibytes * 1024.0);
    let files_max = getrlimit(Resource::Nofile).current;
    let all = [
        ("process_cpu_seconds_total", "counter", "user and system CPU time", Some(cpu_seconds())),
        ("process_resident_memory_bytes", "gauge", "resident memory", bytes("VmRSS:")),
        ("process_virtual_memory_bytes", "gauge", "virtual memory", bytes("VmSize:")),
        ("process_threads", "gauge", "operating system threads", status_field(&status, "Threads:")),
        ("process_open_fds", "gauge", "open file descriptors", open_files(sockets).map(|count| count as f64)),
        ("process_max_fds", "gauge", "the limit of open file descriptors", files_max.map(|count| count as f64)),
        ("process_start_time_seconds", "gauge", "the start as Unix time", Some(STARTED.1 as f64 / 1000.0)),
    ];
    let rendered = all.into_iter().filter_map(|(name, kind, help, value)| {
        value.map(|value| format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n\n"))
    });
    rendered.collect()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn every_process_metric_has_a_positive_value() {
        let text = render_metrics(0);
        let lines = text.lines().filter(|line| line.starts_with("process_"));
        let values: Vec<f64> = lines.filter_map(|line| line.split_once(' ')?.1.parse().ok()).collect();
        assert!(values.len() == 7 && values.iter().all(|value| *value > 0.0), "{text}");
    }
}
