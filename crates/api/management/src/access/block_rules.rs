//! Endpoints for block rules, which deny connections by client id, user name or address.

use crate::{
    access::policies::{policy_error_detail, with_invalid_value},
    call::Call,
    check::lockout,
    condition,
    json_body::{body, with_cause},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{BlockRule, ClusterState, CompiledBlockRules, EndTime, ManagedChange};
use rollcall_contracts::Role;
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_types::WallTime;

const BODY_ERROR: &str = "the body must be {\"kind\":\"client_id|username|address\",\"include\":\"…\",\"excludes\":[…],\"expires_in_s\":60,\"remark\":\"…\"}; kind and include are required; expires_at (Unix time in milliseconds) may replace expires_in_s";
/// Maximum lifetime of a block rule or token that is set with `expires_in_s`.
const EXPIRES_IN_S_MAX: u64 = 10 * 366 * 24 * 3_600;

fn view(state: &ClusterState, rule: &BlockRule) -> api::BlockRule {
    api::BlockRule {
        name: rule.name.clone(),
        kind: rule.kind.into(),
        include: rule.include.clone(),
        excludes: rule.excludes.clone(),
        expires_at: shown_end(state, rule.end()),
        remark: rule.remark.clone(),
    }
}

/// Returns an end by today's wall clock, so that a response can be sent back after that clock has jumped.
pub(crate) fn shown_end(state: &ClusterState, end: Option<EndTime>) -> Option<u64> {
    state.wall_time_of(end).map(WallTime::unix_ms)
}

/// Returns the expiry time for an absolute `at` or a relative `in_s`, or `None` if neither is set.
pub(crate) fn resolve_expiry(call: &Call<'_>, at: Option<u64>, in_s: Option<u64>) -> Result<Option<WallTime>, Problem> {
    let wrong = Problem::invalid(
        "invalid_expiry",
        "expires_in_s must be from 1 to 316224000, expires_at must be in the future, and only one of them may be set",
    );

    let access = &call.deps.access;
    match (at.map(WallTime::from_unix_ms), in_s) {
        (None, None) => Ok(None),
        (Some(at), None) if at > access.wall_time() => Ok(Some(at)),
        (None, Some(seconds)) if (1..=EXPIRES_IN_S_MAX).contains(&seconds) => {
            Ok(Some(access.wall_time_in(seconds * 1_000)))
        }
        _ => Err(wrong),
    }
}

/// Lists the block rules that have not expired.
#[utoipa::path(
    get,
    path = "/api/v1/block-rules",
    responses((status = 200, description = "success", body = api::BlockRules)),
)]
pub(crate) fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let now = call.deps.access.now();
    let block_rules = call.read_state(|state| {
        let rules = state.access().block_rules().values();
        rules.filter(|rule| !state.has_ended(rule.end(), now)).map(|rule| view(state, rule)).collect()
    })?;
    Ok(json(StatusCode::OK, &api::BlockRules { block_rules }))
}

/// Returns one block rule.
#[utoipa::path(
    get,
    path = "/api/v1/block-rules/{name}",
    params(("name" = String, Path, description = "the name of the block rule", min_length = 1)),
    responses((status = 200, description = "success", body = api::BlockRule)),
)]
pub(crate) fn get(call: &Call<'_>, request: &Request, name: &str) -> Result<Response<Bytes>, Problem> {
    object_response(call, request, StatusCode::OK, name)
}

fn object_response(
    call: &Call<'_>,
    request: &Request,
    status: StatusCode,
    name: &str,
) -> Result<Response<Bytes>, Problem> {
    let now = call.deps.access.now();
    let found = call.read_state(|state| {
        state.access().block_rules().get(name).filter(|rule| !state.has_ended(rule.end(), now)).cloned()
    })?;
    let rule = found.ok_or(Problem::NO_SUCH_BLOCK_RULE)?;
    Ok(condition::json_with_etag(request, status, rule.tag(), &call.read_state(|state| view(state, &rule))?))
}

/// Creates or replaces a block rule.
#[utoipa::path(
    put,
    path = "/api/v1/block-rules/{name}",
    params(("name" = String, Path, description = "the name of the block rule", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ("If-None-Match" = Option<String>, Header, description = "* to apply only if the object does not exist yet")),
    request_body = api::GivenBlockRule,
    responses((status = 200, description = "replaced", body = api::BlockRule), (status = 201, description = "created", body = api::BlockRule)),
)]
pub(crate) async fn put(call: &Call<'_>, request: &mut Request, name: String) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    let given: api::GivenBlockRule = body(request, BODY_ERROR).await?;
    if given.name.as_ref().is_some_and(|other| *other != name) {
        return Err(Problem::invalid("invalid_block_rule", "the name in the body does not match the name in the path"));
    }

    let rule = BlockRule {
        name: name.clone(),
        kind: given.kind.into(),
        include: given.include,
        excludes: given.excludes,
        expires_at: resolve_expiry(call, given.expires_at, given.expires_in_s)?,
        remark: given.remark,
    };

    rule.validate().map_err(|error| {
        with_invalid_value(request, &error, Problem::invalid("invalid_block_rule", policy_error_detail(&error)))
    })?;

    let now = call.deps.access.now();
    let caller = &call.caller;
    if CompiledBlockRules::new([&rule]).find_blocking_rule(None, caller.name(), caller.address(), now).is_some() {
        return Err(Problem::RULE_BLOCKS_CALLER);
    }

    if caller.account().role < Role::Admin {
        // An administrator may just have been added through another node.
        call.in_runtime(call.deps.access.catch_up()).await.map_err(|_| Problem::NO_QUORUM)?;

        if let Some(admin) = call.read_state(|state| lockout::blocked_admin(state, &rule))? {
            let cause = format!("this rule would block the administrator {admin:?}");
            return Err(with_cause(request, Problem::RULE_BLOCKS_ADMIN, &cause));
        }
    }

    let exists = call.read_state(|state| state.access().block_rules().contains_key(&name))?;
    call.submit_change(only_if, ManagedChange::PutBlockRule(Box::new(rule))).await?;
    object_response(call, request, if exists { StatusCode::OK } else { StatusCode::CREATED }, &name)
}

/// Deletes a block rule.
#[utoipa::path(
    delete,
    path = "/api/v1/block-rules/{name}",
    params(("name" = String, Path, description = "the name of the block rule", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object")),
    responses((status = 204, description = "success")),
)]
pub(crate) async fn delete(call: &Call<'_>, request: &mut Request, name: String) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    call.submit_change(only_if, ManagedChange::DeleteBlockRule { name }).await?;
    Ok(condition::no_content())
}
