//! Records the process's metrics and renders them in the Prometheus text format.

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use rollcall_controller::metrics::LEASES_LOST;
use rollcall_http_gateway::RenderMetrics;
use rollcall_operations::{
    counters::{Counters, CountersRecorder},
    node_status::process,
};
use rollcall_types::DisconnectReason;
use std::{
    error::Error,
    sync::{Arc, LazyLock, OnceLock},
    time::Duration,
};

/// Bucket bounds of duration histograms: 50 us to 10 s.
const SECONDS_BUCKETS: &[f64] = &[
    0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];
const COUNT_BUCKETS: &[f64] = &[1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0, 200.0, 500.0, 1000.0, 5000.0];

/// Bucket bounds of size histograms: 1 kB to 64 MB.
const BYTES_BUCKETS: &[f64] = &[
    1_000.0,
    4_000.0,
    16_000.0,
    64_000.0,
    250_000.0,
    500_000.0,
    1_000_000.0,
    2_000_000.0,
    4_000_000.0,
    16_000_000.0,
    64_000_000.0,
];

/// The prefixes of the gauges that describe replicated state.
const REPLICATED_GAUGES: [&str; 6] = [
    "rollcall_history_",
    "rollcall_inbox_",
    "rollcall_presence_mismatch",
    "rollcall_shared_lag",
    "rollcall_sink_",
    "rollcall_source_",
];

static COUNTERS: LazyLock<Arc<Counters>> = LazyLock::new(Arc::default);
static RECORDER: OnceLock<Option<PrometheusHandle>> = OnceLock::new();

/// How often buffered samples are moved into the histograms, which frees their memory.
pub(crate) const DRAIN_INTERVAL: Duration = Duration::from_secs(5);

/// Moves the samples recorded since the last call into the histograms.
pub(crate) fn drain_samples() {
    if let Some(Some(handle)) = RECORDER.get() {
        handle.run_upkeep();
    }
}

/// Returns the counters that alarms and statistics read.
pub(crate) fn counters() -> Arc<Counters> {
    Arc::clone(&*COUNTERS)
}

/// Installs the recorder on the first call and returns a function that renders the metrics.
pub(crate) fn renderer() -> RenderMetrics {
    process::mark_start();

    let handle = RECORDER.get_or_init(|| match install() {
        Ok(handle) => {
            rollcall_broker::describe_metrics();
            rollcall_mqtt_listener::describe_metrics();
            rollcall_tls::describe_metrics();
            create_rare_counters();
            Some(handle)
        }
        Err(error) => {
            tracing::error!(%error, "cannot install the metrics recorder; metrics are disabled");
            None
        }
    });

    Arc::new(move || handle.as_ref().map(|handle| render(&COUNTERS, handle)).unwrap_or_default())
}

fn render(counters: &Counters, handle: &PrometheusHandle) -> String {
    counters.export();
    handle.render()
}

/// Omits the gauges that a node without a quorum cannot know. Their last values would look healthy.
pub(crate) fn without_replicated_gauges(text: &str) -> String {
    let is_unknown = |line: &str| {
        let metric = line.split(['{', ' ']).next().unwrap_or_default();
        !metric.ends_with("_total") && REPLICATED_GAUGES.iter().any(|prefix| metric.starts_with(prefix))
    };

    text.split_inclusive('\n').filter(|line| !is_unknown(line)).collect()
}

/// Prometheus cannot see the first increase of a series that begins with it.
fn create_rare_counters() {
    use DisconnectReason::*;

    metrics::counter!(LEASES_LOST).increment(0);
    for reason in [
        Normal,
        Takeovered,
        Kicked,
        Discarded,
        KeepaliveTimeout,
        ConnectionLost,
        ProtocolError,
        NotAuthorized,
        AuthenticationExpired,
        QuotaExceeded,
        ServerShutdown,
        NodeLost,
    ] {
        metrics::counter!("rollcall_disconnects_total", "reason" => reason.name()).increment(0);
    }
}

/// Renders what `record` records, apart from the process's recorder, which never forgets a series.
pub(crate) fn render_transient(record: &dyn Fn()) -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, record);
    recorder.handle().render()
}

fn install() -> Result<PrometheusHandle, Box<dyn Error>> {
    let exporter = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), SECONDS_BUCKETS)?
        .set_buckets_for_metric(Matcher::Suffix("_bytes".to_owned()), BYTES_BUCKETS)?
        .set_buckets(COUNT_BUCKETS)?
        .build_recorder();
    let handle = exporter.handle();
    metrics::set_global_recorder(CountersRecorder { counters: counters(), exporter })?;
    Ok(handle)
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics::{counter, describe_counter, gauge, with_local_recorder};

    fn record() {
        describe_counter!("rollcall_connects_total", "CONNECTs by result");
        counter!("rollcall_connects_total", "result" => "accepted").increment(2);
        counter!("rollcall_connects_total", "result" => "busy").increment(0);
        counter!("rollcall_messages_dropped_total", "reason" => "filtered").increment(3);
        gauge!("rollcall_sessions_online").decrement(1.0);
        gauge!("rollcall_alarms").set(4.0);
    }

    fn sorted_lines(text: &str) -> Vec<&str> {
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        lines
    }

    #[test]
    fn a_node_without_a_quorum_keeps_its_counters_and_its_own_gauges() {
        let kept = "rollcall_sink_records_total{sink=\"a\"} 7\nrollcall_sessions_online 0\n";
        let text = format!("rollcall_sink_failing{{sink=\"a\"}} 0\n{kept}rollcall_shared_lag 0\n");
        assert_eq!(without_replicated_gauges(&text), kept);
    }

    #[test]
    fn readable_counters_render_the_same_text_as_the_plain_exporter() {
        let plain = PrometheusBuilder::new().build_recorder();
        let exporter = PrometheusBuilder::new().build_recorder();
        let readable = CountersRecorder { counters: Arc::default(), exporter };
        for accepted in [2, 4] {
            with_local_recorder(&plain, record);
            with_local_recorder(&readable, record);
            let text = render(&readable.counters, &readable.exporter.handle());
            assert!(text.contains(&format!("result=\"accepted\"}} {accepted}\n")), "{text}");
            assert_eq!(sorted_lines(&text), sorted_lines(&plain.handle().render()));
        }
    }
}
