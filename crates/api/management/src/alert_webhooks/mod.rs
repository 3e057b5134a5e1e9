//! The endpoints that connect an alert rule to a webhook. They store only ordinary resources.

mod draft;
mod notification;

use crate::{
    call::Call,
    condition,
    detailed_problem::DetailedProblem,
    fleets::mute_expiry,
    resources::{
        operations::ResourceOperations,
        problems::{CHANGE_PENDING, INVALID_RESOURCE, UNKNOWN_RESOURCE},
        read_json,
        warning::warning_response,
    },
    webhook_parts::{self as parts, delivery_problem, has_webhook},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use draft::Draft;
use rollcall_api_model::{AlertSetup, AlertWebhook, AlertWebhooks, ChangeAction, GivenAlertSetup, ManifestPlan};
use rollcall_cluster::{Condition, ResourceKey, Resources};
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_resources::{AlertRuleKind, DynResourceKind, ResourceKind as _, RuleKind, SinkKind, decode_json};
use serde_json::Value;

/// Rejects a prune that deletes an alert rule but not its webhook, which a later rule of that name would inherit.
/// The sink alone receives no alerts, and may stay for other rules.
pub(crate) fn reject_leftovers(resources: &Resources, report: &mut ManifestPlan) {
    let deleted: Vec<_> =
        report.changes.iter().filter(|one| one.action == ChangeAction::Delete).map(|one| &one.target).collect();
    for name in deleted.iter().filter(|one| one.section == AlertRuleKind::PATH).map(|one| &one.name) {
        if has_webhook(resources, name) && !deleted.iter().any(|one| one.section == RuleKind::PATH && one.name == *name)
        {
            let message = format!(
                "its webhook would remain; prune its sink and rule too, or run `rollcall alerts remove {name}`"
            );
            report.errors.push(rollcall_manifest::finding(AlertRuleKind::PATH, name, "", message));
        }
    }
}

/// Lists the webhooks of alert rules.
#[utoipa::path(
    get,
    path = "/api/v1/alert-webhooks",
    responses((status = 200, description = "success", body = AlertWebhooks)),
)]
pub(crate) fn list(call: &Call<'_>) -> Result<Response<Bytes>, DetailedProblem> {
    let kind = DynResourceKind::of::<SinkKind>();
    let resources = call.read_state(|state| state.resources().clone())?;
    let sinks = ResourceOperations::new(call, &kind).list().map_err(|error| DetailedProblem::of(error, &kind, ""))?;
    let webhooks = sinks.into_iter().filter(|sink| has_webhook(&resources, &sink.body.name)).map(|sink| {
        let url = sink.body.fields.get("url").and_then(Value::as_str).unwrap_or_default().to_owned();
        let format = parts::format_of(&resources, &sink.body.name);
        AlertWebhook { problem: delivery_problem(&resources, &sink.body.name), rule: sink.body.name, url, format }
    });

    Ok(json(StatusCode::OK, &AlertWebhooks { webhooks: webhooks.collect() }))
}

/// Stores an alert rule with its fleet and webhook, or nothing. A new or changed webhook must accept a test first.
#[utoipa::path(
    put,
    path = "/api/v1/alert-rules/{name}/setup",
    params(
        ("name" = String, Path, description = "the name of the alert rule", min_length = 1),
        ("If-Match" = Option<String>, Header, description = "apply only if the alert rule has this ETag"),
        ("If-None-Match" = Option<String>, Header, description = "* to apply only if the alert rule does not exist yet"),
    ),
    request_body = GivenAlertSetup,
    responses((status = 200, description = "success", body = AlertSetup)),
)]
pub(crate) async fn set_up(
    call: &Call<'_>,
    request: &mut Request,
    name: &str,
) -> Result<Response<Bytes>, DetailedProblem> {
    let only_if = condition::from_request(request)?;
    let body = read_json(request, &DynResourceKind::of::<SinkKind>()).await?;
    let GivenAlertSetup { rule, fleet, webhook, remove_webhook } = decode_json::<GivenAlertSetup>(&body)
        .map_err(|error| DetailedProblem::new(INVALID_RESOURCE, error.to_string()))?;
    if remove_webhook && webhook.is_some() {
        return Err(INVALID_RESOURCE.with_detail("remove_webhook: cannot be combined with webhook").into());
    }

    let mut draft = Draft::new(call, name, &only_if).await?;
    if let Some((fleet_name, fleet)) = rule["fleet"].as_str().zip(fleet) {
        draft.create_fleet(fleet_name, fleet)?;
    }

    draft.put::<AlertRuleKind>(name, rule)?;
    let mut tested = false;

    if remove_webhook {
        draft.delete_webhook();
    } else if let Some(webhook) = webhook
        && draft.put_webhook(&webhook)?
    {
        call.in_runtime(call.deps.integration.wait_until_writable(name)).await.map_err(|_| CHANGE_PENDING)?;
        tested = !webhook.skip_test && !call.review.is_dry_run();
    }

    if tested {
        let hint = draft.warnings.first().map(|warning| format!("; {}", warning.message)).unwrap_or_default();
        notification::send(call, &draft.after, name, &format!("{hint}; nothing was changed")).await?;
    }

    let warnings = std::mem::take(&mut draft.warnings).into_iter().map(warning_response).collect();
    draft.commit().await?;
    Ok(json(StatusCode::OK, &AlertSetup { tested, warnings }))
}

/// Sends a test notification to the webhook of an alert rule. The status is 422 if it is not delivered.
#[utoipa::path(
    post,
    path = "/api/v1/alert-rules/{name}/test",
    params(("name" = String, Path, description = "the name of the alert rule", min_length = 1)),
    responses((status = 204, description = "the webhook has accepted the notification")),
)]
pub(crate) async fn send_test(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, DetailedProblem> {
    let resources = Draft::new(call, name, &Condition::Always).await?.after;
    if resources.get(&ResourceKey::new(AlertRuleKind::PATH, name)).is_none() || !has_webhook(&resources, name) {
        let detail = format!("there is no alert rule named {name:?} that has a webhook");
        return Err(DetailedProblem::new(UNKNOWN_RESOURCE, detail));
    }
    notification::send(call, &resources, name, "").await?;
    Ok(condition::no_content())
}

/// Returns true if an alert rule has a part of a webhook, which must be deleted with it.
pub(crate) async fn has_parts(call: &Call<'_>, name: &str) -> Result<bool, Problem> {
    call.in_runtime(call.deps.access.catch_up()).await.map_err(|_| Problem::NO_QUORUM)?;
    call.read_state(|state| parts::keys(name).iter().any(|key| parts::is_part(state.resources(), key)))
}

/// Deletes an alert rule and its webhook, or a webhook that has no alert rule.
pub(crate) async fn delete_with_rule(
    call: &Call<'_>,
    request: &Request,
    name: &str,
) -> Result<Response<Bytes>, DetailedProblem> {
    let only_if = condition::from_request(request)?;
    mute_expiry::delete_expired(call).await?;

    let mut draft = Draft::new(call, name, &only_if).await?;
    let key = ResourceKey::new(AlertRuleKind::PATH, name);
    if draft.after.get(&key).is_some() {
        draft.delete(&key);
    }

    draft.delete_webhook();
    if draft.is_empty() {
        return Err(DetailedProblem::new(UNKNOWN_RESOURCE, format!("there is no alert rule named {name:?}")));
    }

    draft.commit().await?;
    Ok(condition::no_content())
}
