//! Keeps a prune from discarding the undelivered records of sinks and sources.

use crate::{call::Call, resources::problems::DetailedProblem};
use actix_http::StatusCode;
use rollcall_api_model::{ChangeAction, ChangeTarget, ManifestPlan};
use rollcall_http_gateway::error_response::Problem;
use rollcall_manifest::finding;
use rollcall_resources::{
    HistoryKind, ResourceKind as _, SinkKind, SourceKind,
    integration::{Health, IntegrationError},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A connected sink with less lag is expected to deliver its records once its rules are gone.
const LAG_MS_MAX: u64 = 10_000;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Also the time that the other nodes get to stop using the deleted rules.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const ADVICE: &str = "deliver or delete them first, or add --discard-records";
const RECORDS_PENDING: Problem =
    Problem::new(StatusCode::CONFLICT, "records_pending", "a sink or source has undelivered records");

#[derive(Default)]
struct Backlog {
    /// Pending records and dead letters.
    records: u64,
    accepted: u64,
    is_draining: bool,
}

async fn backlog(call: &Call<'_>, ChangeTarget { section, name, .. }: &ChangeTarget) -> Result<Backlog, Problem> {
    let integration = &call.deps.integration;
    let result = match section.as_str() {
        SinkKind::PATH => call.in_runtime(integration.sink_status(name)).await.map(|sink| Backlog {
            records: sink.pending + sink.dead,
            accepted: sink.accepted,
            is_draining: sink.is_enabled
                && sink.dead == 0
                && !matches!(sink.health, Health::Failing(_))
                && sink.oldest_pending_age_ms.is_none_or(|lag| lag < LAG_MS_MAX),
        }),
        SourceKind::PATH => (call.in_runtime(integration.source_status(name)).await)
            .map(|source| Backlog { records: source.dead + source.retrying, ..Backlog::default() }),
        _ => Ok(Backlog::default()),
    };
    match result {
        Err(IntegrationError::NotFound) => Ok(Backlog::default()),
        result => result.map_err(|_| Problem::NO_QUORUM),
    }
}

pub(super) async fn check(call: &Call<'_>, report: &mut ManifestPlan, may_discard: bool) -> Result<(), Problem> {
    let ManifestPlan { changes, errors, warnings, .. } = report;
    for change in changes.iter().filter(|change| change.action == ChangeAction::Delete) {
        let about = |message: String| finding(&change.target.section, &change.target.name, "", message);
        let Backlog { records, is_draining, .. } = backlog(call, &change.target).await?;
        if change.target.section == HistoryKind::PATH {
            warnings.push(about("turning the history off deletes its messages and connections".to_owned()));
        } else if records > 0 && may_discard {
            warnings.push(about(format!("its undelivered records ({records}) are discarded")));
        } else if records > 0 && !is_draining {
            errors.push(about(format!("pruning it would discard undelivered records ({records}); {ADVICE}")));
        }
    }
    Ok(())
}

/// Waits until the sinks are empty and have received nothing for one interval.
pub(super) async fn await_delivery(call: &Call<'_>, sinks: &[&ChangeTarget]) -> Result<(), DetailedProblem> {
    let (deadline, mut previous) = (Instant::now() + DRAIN_TIMEOUT, vec![None; sinks.len()]);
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
