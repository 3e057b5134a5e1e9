//! Exports and plans a manifest, and applies its policies and resources.

use super::{
    context::{catch_up, commit, concurrent_change, offload},
    findings, planning,
};
use crate::{
    call::Call, condition, consent::ConsentParameter, detailed_problem::DetailedProblem,
    resources::problems::CHANGE_PENDING, undelivered,
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use rollcall_api_model::{self as api, ChangeAction, ChangeFinding, ChangeTarget};
use rollcall_cluster::{Condition, ManagedChange};
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_manifest::{POLICIES, Plan, USERS};
use rollcall_resources::{ResourceKind as _, SinkKind};
use std::collections::BTreeSet;

const INVALID_MANIFEST: Problem = Problem::invalid("invalid_manifest", "the manifest cannot be applied");

/// Returns all users, policies and resources, without passwords and secrets.
#[utoipa::path(
    get,
    path = "/api/v1/manifest",
    responses(
        (status = 200, description = "success", body = api::Manifest),
        (status = 409, description = "a backup is being restored"),
    ),
)]
pub(crate) async fn export(call: &Call<'_>) -> Result<Response<Bytes>, DetailedProblem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    catch_up(call).await?;
    let snapshot = planning::snapshot(call)?;
    let manifest = offload(call, move || rollcall_manifest::export(&snapshot)).await?;
    Ok(json(StatusCode::OK, &manifest))
}

/// Validates a manifest and lists its changes, without making them. A comparison of secrets is audited.
#[utoipa::path(
    post,
    path = "/api/v1/manifest/plan",
    request_body = api::GivenManifest,
    responses((status = 200, description = "the changes, errors and warnings", body = api::ManifestPlan)),
)]
pub(crate) async fn plan(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, DetailedProblem> {
    let (mut plan, given) = planning::plan(call, request).await?;
    findings::reject_lockout(call, &mut plan, &given)?;
    findings::check(call, &plan, &given, true).await?;
    let mut report = api::ManifestPlan { findings: call.review.findings().to_vec(), ..plan.report };
    report.warnings.extend(report.findings.iter().filter(|one| one.is_warning()).cloned());
    Ok(json(StatusCode::OK, &report))
}

/// Applies the planned changes of a manifest's policies and resources. It does not change users.
#[utoipa::path(
    post,
    path = "/api/v1/manifest/settings",
    params(ConsentParameter),
    request_body = api::GivenManifest,
    responses((status = 204, description = "success")),
)]
pub(crate) async fn apply(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, DetailedProblem> {
    let (plan, given) = planning::plan(call, request).await?;
    findings::check(call, &plan, &given, false).await?;
    ensure_as_planned(&plan.report, &given.planned)?;
    call.review.spend(call.review.findings()).map_err(|it| it.followed_by("this request changed nothing"))?;

    let Plan { report, policies, batches, sink_removal, .. } = plan;
    let integration = &call.deps.integration;
    let updated = targets(&report, ChangeAction::Update).filter(|target| target.section == SinkKind::PATH);
    let writable = try_join_all(updated.map(|sink| integration.wait_until_writable(&sink.name)));
    call.in_runtime(writable).await.map_err(|_| CHANGE_PENDING)?;

    // Rules come first, so that they see every message that the new policies allow.
    for batch in batches {
        commit(call, Condition::Always, ManagedChange::ChangeResources(batch)).await?;
    }

    if let Some((only_if, policies)) = policies {
        commit(call, only_if, ManagedChange::ReplacePolicies(policies)).await?;
    }

    if !sink_removal.0.is_empty() {
        if !call.review.consent().accepts(api::RECORDS_DISCARDED) {
            let sinks = targets(&report, ChangeAction::Delete).filter(|target| target.section == SinkKind::PATH);
            undelivered::await_delivery(call, &sinks.map(|sink| sink.name.as_str()).collect::<Vec<_>>()).await?;
        }
        commit(call, Condition::Always, ManagedChange::ChangeResources(sink_removal)).await?;
    }

    let deleted = targets(&report, ChangeAction::Delete);
    call.in_runtime(join_all(deleted.map(|one| integration.wait_until_removed(&one.section, &one.name)))).await;
    Ok(condition::no_content())
}

fn targets(report: &api::ManifestPlan, action: ChangeAction) -> impl Iterator<Item = &ChangeTarget> {
    report.changes.iter().filter(move |change| change.action == action).map(|change| &change.target)
}

fn ensure_as_planned(report: &api::ManifestPlan, planned: &[ChangeTarget]) -> Result<(), DetailedProblem> {
    if let Some(ChangeFinding { section, name, message, .. }) = report.errors.first() {
        return Err(DetailedProblem::new(INVALID_MANIFEST, format!("{section} {name:?}: {message}")));
    }

    let planned: BTreeSet<&ChangeTarget> = planned.iter().collect();
    match report.changes.iter().map(|one| &one.target).find(|one| one.section != USERS && !planned.contains(one)) {
        Some(target) if target.section == POLICIES => Err(concurrent_change("the policy list")),
        Some(target) => Err(concurrent_change(&format!("{}.{}", target.section, target.name))),
        None => Ok(()),
    }
}
