//! Computes a plan from the current state, and audits and limits its comparisons of secrets.

use super::context::{BUSY, catch_up, offload, read_body};
use crate::{alert_webhooks, call::Call, detailed_problem::DetailedProblem, sso_names, webhook_parts};
use actix_http::Request;
use rollcall_api_model::{GivenManifest, RECORDS_DISCARDED};
use rollcall_cluster::{AuditAction, ResourceChange, Resources};
use rollcall_contracts::AccountOrigin;
use rollcall_http_gateway::error_response::Problem;
use rollcall_manifest::{Plan, Snapshot};
use rollcall_resources::{LimitsKind, NodeLimits, ResourceKind as _, SinkKind};
use rollcall_types::ClusterTime;
use std::time::Duration;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until, timeout},
};

const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// After a plan that may have tested a wrong secret, the next one waits this long.
const MISMATCH_DELAY: Duration = Duration::from_millis(250);

/// The earliest start of the next plan. A process computes one at a time.
static NEXT_PLAN: Mutex<Option<Instant>> = Mutex::const_new(None);

pub(super) fn snapshot(call: &Call<'_>) -> Result<Snapshot, Problem> {
    let now = call.deps.access.wall_time();
    call.read_state(|state| Snapshot::new(state, now.unix_ms()))
}

pub(super) async fn plan(call: &Call<'_>, request: &mut Request) -> Result<(Plan, GivenManifest), DetailedProblem> {
    let given: GivenManifest = read_body(call, request).await?;
    call.review.accept(RECORDS_DISCARDED, given.discard_records);
    catch_up(call).await?;

    let (mut plan, given) = compute(call, given).await?;
    if !plan.compared_secrets.is_empty() {
        let keys: Vec<String> = plan.compared_secrets.iter().map(|(key, _)| key.to_string()).collect();
        call.record_audit(AuditAction::CompareSecrets, &keys.join(", "), &format!("resources: {}", keys.len())).await?;
    }

    call.read_state(|state| sso_names::reject_planned(state, &mut plan.report))?;
    call.read_state(|state| alert_webhooks::reject_leftovers(state.resources(), &mut plan.report))?;

    let resources = call.read_state(|state| state.resources().clone())?;
    reject_bare_routing_keys(resources, &mut plan);

    let nodes = call.read_state(|state| state.members().len())?;
    reject_invalid_limits(&call.deps.limits, nodes, &mut plan);

    Ok((plan, given))
}

/// PagerDuty would reject every alert of such a sink.
fn reject_bare_routing_keys(mut resources: Resources, plan: &mut Plan) {
    let mut sinks = Vec::new();
    for (_, change) in plan.batches.iter().flat_map(|batch| &batch.0) {
        resources.apply(change.clone(), ClusterTime(0));
        if let ResourceChange::Put(put) = change
            && put.key.kind == SinkKind::PATH
        {
            sinks.push(&put.key.name);
        }
    }

    for name in sinks {
        if let Some(problem) = webhook_parts::template_problem(&resources, name) {
            plan.report.errors.push(rollcall_manifest::finding(SinkKind::PATH, name, "value", problem));
        }
    }
}

/// The plan has validated the overrides by themselves, but it does not know this node's configuration.
fn reject_invalid_limits(limits: &NodeLimits, nodes: usize, plan: &mut Plan) {
    for (_, change) in plan.batches.iter().flat_map(|batch| &batch.0) {
        if let ResourceChange::Put(put) = change
            && put.key.kind == LimitsKind::PATH
            && let Err(error) = limits.validate(&put.content.body, nodes)
        {
            let finding = rollcall_manifest::finding(LimitsKind::PATH, &put.key.name, &error.field, error.problem);
            plan.report.errors.push(finding);
        }
    }
}

async fn compute(call: &Call<'_>, given: GivenManifest) -> Result<(Plan, GivenManifest), Problem> {
    let mut next_plan = timeout(QUEUE_TIMEOUT, NEXT_PLAN.lock()).await.map_err(|_| BUSY)?;
    if let Some(start) = *next_plan {
        sleep_until(start).await;
    }

    let snapshot = snapshot(call)?.hiding_secrets(call.caller.is_scoped());
    let caller = (call.caller.account().origin == AccountOrigin::StoredUser).then(|| call.caller.name().to_owned());
    let work = move || {
        let plan = Plan::new(&snapshot, &given, caller);
        *next_plan = plan.compared_secrets.iter().any(|(_, differs)| *differs).then(|| Instant::now() + MISMATCH_DELAY);
        (plan, given)
    };

    offload(call, work).await
}
