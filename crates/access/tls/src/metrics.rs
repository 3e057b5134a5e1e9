//! The TLS certificate metrics.

use metrics::{Unit, counter, describe_counter};

/// Counts attempts to reload changed certificate files.
const RELOADS: &str = "rollcall_tls_reloads_total";

/// Registers the metric descriptions with the installed recorder.
pub fn describe_metrics() {
    describe_counter!(RELOADS, Unit::Count, "changed certificate files that were read again, by result");
}

pub(crate) fn record_reload(succeeded: bool) {
    counter!(RELOADS, "result" => if succeeded { "taken" } else { "refused" }).increment(1);
}
