//! Waits until a sink has delivered its initial load.

use crate::management::Api;
use rollcall_api_model::SinkStatus;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long the sink or the cluster may fail without interruption.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn status(api: &Api, path: &str) -> Result<SinkStatus, Failure> {
    api.read(&format!("{path}/status"))
}

fn healthy_status(api: &Api, path: &str) -> Result<SinkStatus, String> {
    let status = status(api, path).map_err(|failure| failure.messages().join("; "))?;
    match status.state.as_str() {
        "connected" if status.spool_full => Err("the sink's spool is full".to_owned()),
        "connected" => Ok(status),
        state => Err(status.error.unwrap_or_else(|| format!("the sink is {state}"))),
    }
}

/// With a busy fleet, some newer records are always pending.
fn has_delivered_all_before(status: &SinkStatus, age: Duration) -> bool {
    status.pending == 0 || status.oldest_pending_age_ms.is_some_and(|ms| Duration::from_millis(ms) < age)
}

/// One device whose row is always rejected must not fail every run of the command.
fn report_rejections(name: &str, before: Option<&SinkStatus>, after: &SinkStatus) -> Result<(), Failure> {
    let (dead, delivered) = before.map_or((0, 0), |status| (status.dead, status.delivered));
    if after.dead <= dead {
        return Ok(());
    }

    let advice = format!("see `rollcall sinks dead-letters {name}`");
    if after.delivered == delivered {
        return Err(Failure::new(format!("the database rejected every row; {advice}")));
    }

    output::print_stderr(format_args!("warning: the database rejected {} of the rows; {advice}", after.dead - dead));
    Ok(())
}

pub(super) fn wait(api: &Api, path: &str, name: &str, before: Option<&SinkStatus>) -> Result<(), Failure> {
    let mut healthy_at = Instant::now();
    let mut reported_at = Instant::now();
    let mut loaded_at = None;
    loop {
        let report = match healthy_status(api, path) {
            Ok(status) => {
                healthy_at = Instant::now();
                if !status.loading && has_delivered_all_before(&status, loaded_at.get_or_insert(healthy_at).elapsed()) {
                    return report_rejections(name, before, &status);
                }
                format!("loading: {} records delivered", status.delivered)
            }
            Err(cause) if healthy_at.elapsed() > OUTAGE_TIMEOUT => {
                let advice = format!("It continues once this is fixed; see `rollcall sinks list {name}`");
                return Err(Failure::new(format!("the load is interrupted: {}. {advice}", printable(&cause))));
            }
            Err(cause) => format!("waiting: {cause}"),
        };

        if reported_at.elapsed() >= REPORT_INTERVAL {
            reported_at = Instant::now();
            output::print_stderr(printable(&report));
        }

        #[allow(clippy::disallowed_methods, reason = "the progress can only be polled")]
        std::thread::sleep(POLL_INTERVAL);
    }
}
