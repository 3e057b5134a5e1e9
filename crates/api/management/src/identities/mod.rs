//! Endpoints for device identities. Every response that contains keys requires role `admin` and is audited.

pub(super) mod bulk;
mod effects;
mod harm;
mod json;
mod leading_zeros;
mod plan;
pub(super) mod sheet;

use crate::{
    call::Call, check::Report, clients::path_client_id, condition, consent::ConsentParameter,
    detailed_problem::DetailedProblem, device_leftovers, json_body::body,
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use harm::Effect;
use json::{into_change, new_client_id, summary};
pub(super) use json::{with_keys, without_keys};
use rollcall_api_model as api;
use rollcall_cluster::{AuditAction, Condition};
use rollcall_contracts::IdentitiesUnavailable;
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};
use rollcall_identities::{
    Identity, IdentityChange, IdentityOutcome, IdentityPage, IdentityPageQuery, KeyUpdate, Precondition, SearchText,
};
use rollcall_types::{ClientId, PartitionId, formats};

/// The default and the maximum page size.
const PAGE_SIZES: (u64, u64) = (100, 1_000);
/// The maximum number of partitions that one request reads concurrently.
const PARTITION_CONCURRENCY: usize = 32;
const PARAMETERS: &[&str] = &["prefix", "text", "after", "limit"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are prefix, text, after and limit";
const BODY_ERROR: &str = "the body must be {\"enabled\":true,\"username\":\"…\",\"keyless\":false,\"primary_key\":\"…\",\"secondary_key\":\"…\",\"regenerate\":[\"primary_key|secondary_key\"],\"properties\":[{\"name\":\"…\",\"value\":\"…\"}],\"merge_properties\":false}; all fields are optional";

const INVALID: Problem = Problem::invalid("invalid_identity", "the device identity is invalid");
const NOT_FOUND: Problem =
    Problem::new(StatusCode::NOT_FOUND, "unknown_identity", "there is no device identity with this client id");
const FULL: Problem = Problem::new(
    StatusCode::CONFLICT,
    "limit_reached",
    "the device identities of a partition have reached their limit; delete some, or enlarge the smallest node",
);

/// Runs the query on every partition, and returns the pages in the order of the partitions.
pub(super) async fn query_all(call: &Call<'_>, query: &IdentityPageQuery) -> Result<Vec<IdentityPage>, Problem> {
    read_all(call, |partition| call.deps.identities.page(partition, query.clone())).await
}

async fn read_all<F: Future<Output = Result<IdentityPage, IdentitiesUnavailable>>>(
    call: &Call<'_>,
    read: impl Fn(PartitionId) -> F,
) -> Result<Vec<IdentityPage>, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let pages = stream::iter(0..call.deps.identities.partitions()).map(PartitionId).map(read);
    Ok(call.in_runtime(pages.buffered(PARTITION_CONCURRENCY).try_collect()).await?)
}

/// Lists the device identities without their keys, sorted by client id.
#[utoipa::path(
    get,
    path = "/api/v1/device-identities",
    params(("prefix" = Option<String>, Query, description = "only client ids that start with this text"), ("text" = Option<String>, Query, description = "only client ids that contain this text, in any letter case"), ("after" = Option<String>, Query, description = "the `next` value from the previous page"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000)),
    responses((status = 200, description = "success", body = api::DeviceIdentities)),
)]
pub(super) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let limit = parameters.number("limit", 1..=PAGE_SIZES.1, "limit must be an integer from 1 to 1000")?;
    let limit = limit.unwrap_or(PAGE_SIZES.0) as u32;

    // Client ids are spread evenly, so twice the average share almost always fills the page.
    let share = (2 * limit / u32::from(call.deps.identities.partitions().max(1)) + 16).min(limit);
    let [prefix, after] = ["prefix", "after"].map(|name| parameters.get(name).unwrap_or_default().to_owned());
    let query = IdentityPageQuery { prefix, after, skip: 0, limit: share };
    let pages = match parameters.get("text").map(SearchText::new) {
        Some(text) => read_all(call, |partition| call.deps.identities.search(partition, query.clone(), &text)).await?,
        None => query_all(call, &query).await?,
    };

    let total = pages.iter().map(|page| page.total).sum();
    let (merged, has_more) = merge(pages, limit as usize);
    let next = merged.last().filter(|_| has_more).map(|(client_id, _)| client_id.as_str().to_owned());
    let device_identities = merged.into_iter().map(|(id, one)| without_keys(&id, one)).collect();
    Ok(json(StatusCode::OK, &api::DeviceIdentities { device_identities, next, total }))
}

/// Merges the pages up to the first client id after which a partition has more. Also returns whether more follow.
fn merge(pages: Vec<IdentityPage>, limit: usize) -> (Vec<(ClientId, Identity)>, bool) {
    let ends = pages.iter().filter(|page| page.has_more).filter_map(|page| page.identities.last());
    let end = ends.map(|(client_id, _)| client_id).min().cloned();
    let mut merged: Vec<_> = pages.into_iter().flat_map(|page| page.identities).collect();
    merged.retain(|(client_id, _)| end.as_ref().is_none_or(|end| client_id <= end));
    merged.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));

    let has_more = end.is_some() || merged.len() > limit;
    merged.truncate(limit);
    (merged, has_more)
}

async fn find(call: &Call<'_>, client_id: &ClientId) -> Result<Identity, Problem> {
    call.in_runtime(call.deps.identities.get(client_id)).await?.ok_or(NOT_FOUND)
}

/// Returns one device identity without its keys.
#[utoipa::path(
    get,
    path = "/api/v1/device-identities/{client_id}",
    params(("client_id" = String, Path, description = "the client id", min_length = 1)),
    responses((status = 200, description = "success", body = api::DeviceIdentity)),
)]
pub(super) async fn get(call: &Call<'_>, request: &Request, text: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = path_client_id(call, text)?;
    let identity = find(call, &client_id).await?;
    Ok(condition::json_with_etag(request, StatusCode::OK, identity.tag(), &without_keys(&client_id, identity)))
}

/// Returns one device identity with its keys.
#[utoipa::path(
    get,
    path = "/api/v1/device-keys/{client_id}",
    params(("client_id" = String, Path, description = "the client id", min_length = 1)),
    responses((status = 200, description = "success", body = api::DeviceIdentity)),
)]
pub(super) async fn keys(call: &Call<'_>, text: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = path_client_id(call, text)?;
    let identity = find(call, &client_id).await?;
    call.record_audit(AuditAction::ReadDeviceKeys, client_id.as_str(), "").await?;
    Ok(json(StatusCode::OK, &with_keys(&client_id, identity)))
}

/// Creates or updates a device identity, and returns it with its keys. Disabling it disconnects the device.
#[utoipa::path(
    put,
    path = "/api/v1/device-identities/{client_id}",
    params(("client_id" = String, Path, description = "the client id", min_length = 1), ConsentParameter, ("If-Match" = Option<String>, Header, description = "apply only if the identity has this ETag; * matches any existing one"), ("If-None-Match" = Option<String>, Header, description = "* to apply only if the identity does not exist yet")),
    request_body = api::GivenIdentity,
    responses((status = 200, description = "updated", body = api::DeviceIdentity), (status = 201, description = "created", body = api::DeviceIdentity)),
)]
pub(super) async fn put(
    call: &Call<'_>,
    request: &mut Request,
    text: &str,
) -> Result<Response<Bytes>, DetailedProblem> {
    let condition = condition::from_request(request)?;
    let given: api::GivenIdentity = body(request, BODY_ERROR).await?;
    if given.client_id.as_ref().is_some_and(|other| other != text) {
        return Err(INVALID.with_detail("the client_id in the body does not match the one in the path").into());
    }

    let summary = summary(&given);
    let invalid = |problem| DetailedProblem::new(INVALID, problem);
    let client_id = new_client_id(text, call.worker.client_id_bytes_max).map_err(invalid)?;
    let only_if = precondition(call, &client_id, &condition).await?;

    // An absent key is random too, so writing it again would count as a change.
    let deletes_keys = given.keyless == Some(true)
        && call
            .in_runtime(call.deps.identities.get(&client_id))
            .await
            .map_err(Problem::from)?
            .is_some_and(|it| it.has_keys());
    let keyless = if deletes_keys { KeyUpdate::Set } else { KeyUpdate::Initial };
    let update = into_change(given, only_if, keyless).map_err(invalid)?;

    let findings = plan_one(call, (client_id.clone(), update.clone())).await?;
    call.review.spend(&findings).map_err(|problem| problem.followed_by("nothing was changed"))?;
    if call.review.is_dry_run() {
        call.review.set_report(Report { findings, ..Report::default() });
        return Ok(condition::no_content());
    }

    let outcome = change(call, &client_id, update, AuditAction::PutDeviceIdentity, &summary).await?;
    let status = status_of(&client_id, outcome)?;

    let identity = find(call, &client_id).await?;
    let tag = identity.tag();
    let warnings = findings.into_iter().filter(|one| one.is_warning()).map(|one| one.message).collect();
    Ok(condition::json_with_etag(
        request,
        status,
        tag,
        &api::DeviceIdentity { warnings, ..with_keys(&client_id, identity) },
    ))
}

async fn precondition(call: &Call<'_>, client_id: &ClientId, condition: &Condition) -> Result<Precondition, Problem> {
    match condition {
        Condition::Always => return Ok(Precondition::None),
        Condition::Absent => return Ok(Precondition::Absent),
        Condition::Present => return Ok(Precondition::Present),
        Condition::Tagged(_) => {}
    }

    let tag = call.in_runtime(call.deps.identities.get(client_id)).await?.map(|identity| identity.tag());
    let tag = tag.filter(|tag| condition.is_met_by(Some(*tag))).ok_or(Problem::PRECONDITION_FAILED)?;

    let has_tags = call.read_state(|state| state.ensure_format_adopted(formats::IDENTITY_TAGS).is_ok())?;
    Ok(if has_tags { Precondition::Tagged(tag) } else { Precondition::Present })
}

async fn plan_one(
    call: &Call<'_>,
    change: (ClientId, IdentityChange),
) -> Result<Vec<api::ChangeFinding>, DetailedProblem> {
    let changes = [change];
    let mut planned = plan::of(call, &changes).await?;

    for planned in &mut planned {
        status_of(&changes[0].0, planned.outcome)?;
        if let Some(conflict) = planned.conflict.take() {
            return Err(DetailedProblem::new(INVALID, conflict));
        }

        // The request itself says this.
        planned.effects.retain(|effect| *effect != Effect::Disabled);
    }

    Ok(plan::findings(&changes, &planned))
}

fn status_of(client_id: &ClientId, outcome: IdentityOutcome) -> Result<StatusCode, DetailedProblem> {
    match outcome {
        IdentityOutcome::Created => Ok(StatusCode::CREATED),
        IdentityOutcome::Updated | IdentityOutcome::Unchanged | IdentityOutcome::Deleted => Ok(StatusCode::OK),
        IdentityOutcome::NotFound | IdentityOutcome::AlreadyExists => Err(Problem::PRECONDITION_FAILED.into()),
        IdentityOutcome::Full => Err(FULL.into()),
        IdentityOutcome::TooManyProperties => Err(DetailedProblem::new(INVALID, plan::too_many_labels(client_id))),
    }
}

/// Deletes a device identity, and disconnects the device.
#[utoipa::path(
    delete,
    path = "/api/v1/device-identities/{client_id}",
    params(("client_id" = String, Path, description = "the client id", min_length = 1)),
    responses((status = 204, description = "success")),
)]
pub(super) async fn delete(call: &Call<'_>, request: &Request, text: &str) -> Result<Response<Bytes>, Problem> {
    condition::reject_preconditions(request)?;
    let client_id = path_client_id(call, text)?;
    let before = call.in_runtime(call.deps.identities.get(&client_id)).await?;

    let outcome = change(call, &client_id, IdentityChange::Delete, AuditAction::DeleteDeviceIdentity, "").await?;
    if outcome != IdentityOutcome::Deleted {
        return Err(NOT_FOUND);
    }

    let had_keys = before.is_some_and(|identity| identity.has_keys());
    device_leftovers::after_identity_deletion(call, &client_id, had_keys).await;
    Ok(condition::no_content())
}

async fn change(
    call: &Call<'_>,
    client_id: &ClientId,
    change: IdentityChange,
    action: AuditAction,
    summary: &str,
) -> Result<IdentityOutcome, Problem> {
    let changes = [(client_id.clone(), change)];
    call.record_audit(action, client_id.as_str(), summary).await?;
    let outcomes = call.in_runtime(call.deps.identities.change(changes.to_vec())).await?;
    effects::disconnect_excluded(call, &changes, &outcomes).await?;
    effects::disconnect_replaced_keys(call, &changes, &outcomes).await?;
    Ok(outcomes.first().copied().ok_or(IdentitiesUnavailable)?)
}
