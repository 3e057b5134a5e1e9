//! Measures this process, and renders the standard `process_*` metrics of Prometheus.

use rollcall_contracts::wall_clock;
use rollcall_platform::{clock, memory, open_files, process::thread_count};
use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

static STARTED: LazyLock<(Instant, u64)> = LazyLock::new(|| (Instant::now(), wall_clock().unix_ms()));

/// Records the start time. Only the first call has an effect.
pub fn mark_start() {
    LazyLock::force(&STARTED);
}

pub(super) fn uptime() -> Duration {
    STARTED.0.elapsed()
}

pub(super) fn cpu_seconds() -> f64 {
    clock::cpu_time().as_secs_f64()
}

/// Returns the metrics in the text format. They bypass the recorder, whose counters cannot hold fractions of a second.
/// The number of accepted `sockets` stands in for the open files if those are too many to list.
#[must_use]
pub fn render_metrics(sockets: usize) -> String {
    let gauge = |value: Option<u64>| value.map(|value| value as f64);
    let all = [
        ("process_cpu_seconds_total", "counter", "user and system CPU time", Some(cpu_seconds())),
        ("process_resident_memory_bytes", "gauge", "resident memory", gauge(memory::resident())),
        ("process_virtual_memory_bytes", "gauge", "virtual memory", gauge(memory::virtual_size())),
        ("process_threads", "gauge", "operating system threads", gauge(thread_count())),
        ("process_open_fds", "gauge", "open file descriptors", gauge(open_files::count(sockets))),
        ("process_max_fds", "gauge", "the limit of open file descriptors", gauge(open_files::limit())),
        ("process_start_time_seconds", "gauge", "the start as Unix time", Some(STARTED.1 as f64 / 1000.0)),
    ];

    let rendered = all.into_iter().filter_map(|(name, kind, help, value)| {
        value.map(|value| format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n\n"))
    });
    rendered.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_process_metric_has_a_positive_value() {
        if !rollcall_test_platforms::linux_provides("/proc") {
            return;
        }
        let text = render_metrics(0);
        let lines = text.lines().filter(|line| line.starts_with("process_"));
        let values: Vec<f64> = lines.filter_map(|line| line.split_once(' ')?.1.parse().ok()).collect();
        assert!(values.len() == 7 && values.iter().all(|value| *value > 0.0), "{text}");
    }
}
