//! Keeps a prune from discarding the undelivered records of sinks and sources.

use crate::{
    call::Call,
    check::resources::{self, Backlog},
    detailed_problem::DetailedProblem,
    discarding::RECORDS_PENDING,
};
use rollcall_api_model::{ChangeAction, ChangeTarget, ManifestPlan};
use rollcall_http_gateway::error_response::Problem;
use rollcall_manifest::finding;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Also the time that the other nodes get to stop using the deleted rules.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const ADVICE: &str = "deliver or delete them first, or add --discard-records";

async fn backlog(call: &Call<'_>, ChangeTarget { section, name, .. }: &ChangeTarget) -> Result<Backlog, Problem> {
    call.in_runtime(resources::backlog(&*call.deps.integration, section, name)).await.map_err(|_| Problem::NO_QUORUM)
}

/// Adds an error for each pruned sink or source that will not deliver its records.
pub(super) async fn reject_stuck(call: &Call<'_>, report: &mut ManifestPlan) -> Result<(), Problem> {
    for change in report.changes.iter().filter(|change| change.action == ChangeAction::Delete) {
        let Backlog { records, is_draining, .. } = backlog(call, &change.target).await?;
        if records > 0 && !is_draining {
            let message = format!("pruning it would discard undelivered records ({records}); {ADVICE}");
            report.errors.push(finding(&change.target.section, &change.target.name, "", message));
        }
    }

    Ok(())
}

/// Waits until the sinks are empty and have received nothing for one interval.
pub(super) async fn await_delivery(call: &Call<'_>, sinks: &[&ChangeTarget]) -> Result<(), DetailedProblem> {
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    let mut previous = vec![None; sinks.len()];
    loop {
        let mut busy = None;
        for (sink, previous) in sinks.iter().zip(&mut previous) {
            let Backlog { records, accepted, .. } = backlog(call, sink).await?;
            if previous.replace(accepted) != Some(accepted) || records > 0 {
                busy = Some((&sink.name, records));
            }
        }

        let Some((name, records)) = busy else { return Ok(()) };
        if Instant::now() >= deadline {
            let detail =
                format!("sinks.{name} was not deleted, because it has undelivered records ({records}); {ADVICE}");
            return Err(DetailedProblem::new(RECORDS_PENDING, detail));
        }

        sleep(DRAIN_CHECK_INTERVAL).await;
    }
}
