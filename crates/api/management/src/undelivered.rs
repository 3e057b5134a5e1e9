//! Gives sinks time to deliver their last records before they are deleted.

use crate::{
    call::Call,
    check::resources::{self, Backlog},
    detailed_problem::DetailedProblem,
};
use actix_http::StatusCode;
use rollcall_api_model::RECORDS_DISCARDED;
use rollcall_http_gateway::error_response::Problem;
use rollcall_resources::{ResourceKind as _, SinkKind};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const RECORDS_PENDING: Problem =
    Problem::new(StatusCode::CONFLICT, "records_pending", "the change would discard undelivered messages");

/// How long a healthy sink gets to deliver the last records of a rule that has just been deleted.
const LAST_RECORDS_TIMEOUT: Duration = Duration::from_secs(3);
const LAST_RECORDS_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The same for the sinks that a manifest deletes together with their rules.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Also the time that the other nodes get to stop using the deleted rules.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

async fn backlog(call: &Call<'_>, sink: &str) -> Result<Backlog, Problem> {
    let backlog = resources::backlog(&*call.deps.integration, SinkKind::PATH, sink);
    call.in_runtime(backlog).await.map_err(|_| Problem::NO_QUORUM)
}

/// The check of the deletion finds the records that remain.
pub(crate) async fn await_last_records(call: &Call<'_>, sink: &str) {
    if call.review.consent().accepts(RECORDS_DISCARDED) {
        return;
    }

    let deadline = Instant::now() + LAST_RECORDS_TIMEOUT;
    while Instant::now() < deadline && backlog(call, sink).await.is_ok_and(|left| left.records > 0 && left.is_draining)
    {
        sleep(LAST_RECORDS_CHECK_INTERVAL).await;
    }
}

/// Waits until the sinks are empty and have received nothing for one interval.
pub(crate) async fn await_delivery(call: &Call<'_>, sinks: &[&str]) -> Result<(), DetailedProblem> {
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    let mut previous = vec![None; sinks.len()];
    loop {
        let mut busy = None;
        for (sink, previous) in sinks.iter().zip(&mut previous) {
            let Backlog { records, accepted, .. } = backlog(call, sink).await?;
            if previous.replace(accepted) != Some(accepted) || records > 0 {
                busy = Some((sink, records));
            }
        }

        let Some((name, records)) = busy else { return Ok(()) };
        if Instant::now() >= deadline {
            let detail = format!(
                "sinks.{name} was not deleted, because it has undelivered records ({records}); deliver or delete them \
                 first, or add --discard-records"
            );
            return Err(DetailedProblem::new(RECORDS_PENDING, detail));
        }

        sleep(DRAIN_CHECK_INTERVAL).await;
    }
}
