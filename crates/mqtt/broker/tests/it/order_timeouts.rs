//! Reads the counter of timeouts that weaken an order.

use metrics::LocalRecorderGuard;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

/// Records the metrics of the current thread until it is dropped.
pub(crate) struct OrderTimeouts {
    handle: PrometheusHandle,
    _guard: LocalRecorderGuard<'static>,
}

impl OrderTimeouts {
    pub(crate) fn record() -> Self {
        let recorder = Box::leak(Box::new(PrometheusBuilder::new().build_recorder()));
        OrderTimeouts { handle: recorder.handle(), _guard: metrics::set_default_local_recorder(recorder) }
    }

    pub(crate) fn count(&self, wait: &str) -> u64 {
        let prefix = format!("rollcall_order_timeouts_total{{wait=\"{wait}\"}} ");
        let text = self.handle.render();

        text.lines().find_map(|line| line.strip_prefix(&prefix)).map_or(0, |count| count.parse().unwrap())
    }
}
