//! Endpoints for management API tokens. A token's secret is returned only once, when the token is created.

use crate::{
    access::block_rules::{resolve_expiry, shown_end},
    call::Call,
    condition,
    json_body::{body, with_cause},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{
    ApiToken, ClusterState, Condition, FLEET_KIND, ManagedChange, ResourceKey, Restriction, Scope, SignIn,
    TOKEN_REMARK_BYTES_MAX,
};
use rollcall_contracts::{AuthError, Role};
use rollcall_http_gateway::{error_response::Problem, response::json};
use std::sync::Arc;

const BODY_ERROR: &str = "the body must be {\"role\":\"viewer|operator|admin\",\"scopes\":[\"status|call|publish|read|plan\"],\"fleets\":[\"…\"],\"expires_in_s\":3600,\"remark\":\"…\"}; role is required; expires_at (Unix time in milliseconds) may replace expires_in_s";
const INVALID_RESTRICTION: Problem = Problem::invalid("invalid_token", "no token was created");

fn view(state: &ClusterState, token: &ApiToken) -> api::Token {
    api::Token {
        id: token.id.clone(),
        role: token.role.into(),
        remark: token.remark.clone(),
        created_by: token.created_by.clone(),
        created_at: token.created_at.unix_ms(),
        expires_at: shown_end(state, token.end()),
        scopes: scopes(&token.restriction),
        fleets: fleets(&token.restriction),
        person: person(token),
    }
}

fn scopes(restriction: &Restriction) -> Option<Vec<api::OpenEnum<api::Scope>>> {
    Some(restriction.scopes?.iter().map(Into::into).collect())
}

fn fleets(restriction: &Restriction) -> Option<Vec<String>> {
    Some(restriction.fleets.as_ref()?.iter().cloned().collect())
}

fn person(token: &ApiToken) -> Option<api::Person> {
    token.sign_in.clone().map(|SignIn { name, provider, subject }| api::Person { name, provider, subject })
}

/// Returns the caller's name, role, scopes and fleets.
#[utoipa::path(
    get,
    path = "/api/v1/whoami",
    responses((status = 200, description = "success", body = api::Whoami)),
)]
pub(crate) fn whoami(call: &Call<'_>) -> Response<Bytes> {
    let account = call.caller.account();
    let role = match account.role {
        Role::Client => api::Role::Client,
        Role::Viewer => api::Role::Viewer,
        Role::Operator => api::Role::Operator,
        Role::Admin => api::Role::Admin,
    };

    let caller = api::Whoami {
        name: account.username.clone(),
        role: role.into(),
        scopes: scopes(&account.restriction),
        fleets: fleets(&account.restriction),
        person: account.api_token.as_deref().and_then(person),
    };

    json(StatusCode::OK, &caller)
}

/// Lists the API tokens, without their secrets.
#[utoipa::path(
    get,
    path = "/api/v1/tokens",
    responses((status = 200, description = "success", body = api::Tokens)),
)]
pub(crate) fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let now = call.deps.access.now();
    let tokens = call.read_state(|state| {
        let tokens = state.access().tokens().values();
        tokens.filter(|token| !state.has_ended(token.end(), now)).map(|token| view(state, token)).collect()
    })?;
    Ok(json(StatusCode::OK, &api::Tokens { tokens }))
}

/// Returns one API token, without its secret.
#[utoipa::path(
    get,
    path = "/api/v1/tokens/{id}",
    params(("id" = String, Path, description = "the id of the token", min_length = 1)),
    responses((status = 200, description = "success", body = api::Token)),
)]
pub(crate) fn get(call: &Call<'_>, request: &Request, id: &str) -> Result<Response<Bytes>, Problem> {
    let now = call.deps.access.now();
    let found = call.read_state(|state| {
        state.access().tokens().get(id).filter(|token| !state.has_ended(token.end(), now)).cloned()
    })?;
    let token = found.ok_or(Problem::NO_SUCH_TOKEN)?;
    Ok(condition::json_with_etag(request, StatusCode::OK, token.tag(), &call.read_state(|state| view(state, &token))?))
}

/// Creates an API token. Its secret is returned only in this response.
#[utoipa::path(
    post,
    path = "/api/v1/tokens",
    request_body = api::GivenToken,
    responses((status = 201, description = "created", body = api::Issued)),
)]
pub(crate) async fn issue(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let given: api::GivenToken = body(request, BODY_ERROR).await?;
    if given.role == api::Role::Client {
        return Err(Problem::invalid("invalid_token", "a token's role must be viewer, operator or admin"));
    }

    if given.remark.len() > TOKEN_REMARK_BYTES_MAX {
        return Err(Problem::invalid("invalid_token", "remark must be at most 256 bytes long"));
    }

    let restriction = checked_restriction(call, request, &given).await?;
    let expires_at = resolve_expiry(call, given.expires_at, given.expires_in_s)?;
    let issued = call.deps.access.issue_token();
    let token = ApiToken {
        id: issued.id,
        secret_hash: issued.secret_hash,
        role: given.role.into(),
        remark: given.remark,
        created_by: call.caller.name().to_owned(),
        created_at: call.deps.access.wall_time(),
        expires_at,
        restriction,
        sign_in: None,
    };

    let shown = call.read_state(|state| view(state, &token))?;
    call.submit_change(Condition::Absent, ManagedChange::AddToken(Box::new(token))).await?;

    // A revocation that was committed after the authentication has missed this token. Its secret is never shown.
    if is_caller_revoked(call)? {
        call.submit_change(Condition::Always, ManagedChange::DeleteToken { id: shown.id }).await?;
        return Err(AuthError::Rejected.into());
    }

    Ok(json(StatusCode::CREATED, &api::Issued { token: issued.plaintext, shown }))
}

fn is_caller_revoked(call: &Call<'_>) -> Result<bool, Problem> {
    let account = call.caller.account();
    if let Some(token) = &account.api_token {
        return call.read_state(|state| !state.access().tokens().contains_key(&token.id));
    }

    let admission = &call.deps.admission;
    Ok(admission.is_deleted(account) || admission.is_credential_replaced(account) || admission.is_demoted(account))
}

async fn checked_restriction(
    call: &Call<'_>,
    request: &Request,
    given: &api::GivenToken,
) -> Result<Restriction, Problem> {
    let restriction = Restriction {
        scopes: given.scopes.as_ref().map(|scopes| scopes.iter().copied().map(Scope::from).collect()),
        fleets: given.fleets.as_ref().map(|fleets| Arc::new(fleets.iter().cloned().collect())),
    };
    if restriction.is_unrestricted() {
        return Ok(restriction);
    }

    let invalid = |cause: String| with_cause(request, INVALID_RESTRICTION, &cause);
    restriction.validate(given.role.into()).map_err(|error| invalid(error.to_string()))?;

    // A fleet may just have been created through another node.
    call.in_runtime(call.deps.access.catch_up()).await.map_err(|_| Problem::NO_QUORUM)?;
    for name in given.fleets.iter().flatten() {
        if call.read_state(|state| state.resources().get(&ResourceKey::new(FLEET_KIND, name)).is_none())? {
            return Err(invalid(format!("there is no fleet named {name:?}")));
        }
    }

    Ok(restriction)
}

/// Deletes an API token, and the tokens that were created with it.
#[utoipa::path(
    delete,
    path = "/api/v1/tokens/{id}",
    params(("id" = String, Path, description = "the id of the token", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object")),
    responses((status = 204, description = "success")),
)]
pub(crate) async fn delete(call: &Call<'_>, request: &mut Request, id: String) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    call.submit_change(only_if, ManagedChange::DeleteToken { id }).await?;
    Ok(condition::no_content())
}
