//! Endpoints for management API tokens. A token's secret is returned only once, when the token is created.

use crate::{access::block_rules::resolve_expiry, call::Call, condition, json_body::body, schemas::RoleName};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_cluster::{ApiToken, Condition, ManagedChange, Role, TOKEN_REMARK_BYTES_MAX};
use rollcall_http_gateway::{error_response::Problem, response::json};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const BODY_ERROR: &str = "the body must be {\"role\":\"viewer|operator|admin\",\"expires_in_s\":3600,\"remark\":\"…\"}; role is required; expires_at (Unix time in milliseconds) may replace expires_in_s";

#[derive(Serialize, ToSchema)]
struct Tokens {
    tokens: Vec<TokenResponse>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Token)]
struct TokenResponse {
    id: String,
    #[schema(value_type = RoleName)]
    role: Role,
    remark: String,
    created_by: String,
    created_at: u64,
    expires_at: Option<u64>,
}

#[derive(Serialize, ToSchema)]
struct Issued {
    /// The bearer token. It is returned only in this response.
    token: String,
    #[serde(flatten)]
    shown: TokenResponse,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct GivenToken {
    #[schema(value_type = RoleName)]
    role: Role,
    #[serde(default)]
    remark: String,
    #[serde(default)]
    expires_at: Option<u64>,
    #[serde(default)]
    expires_in_s: Option<u64>,
}

fn view(token: &ApiToken) -> TokenResponse {
    TokenResponse {
        id: token.id.clone(),
        role: token.role,
        remark: token.remark.clone(),
        created_by: token.created_by.clone(),
        created_at: token.created_at.0,
        expires_at: token.expires_at.map(|at| at.0),
    }
}

/// Lists the API tokens, without their secrets.
#[utoipa::path(
    get,
    path = "/api/v1/tokens",
    responses((status = 200, description = "success", body = Tokens)),
)]
pub(crate) fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let now = call.deps.access.now();
    let tokens = call.read_state(|state| {
        let tokens = state.access().tokens().values();
        tokens.filter(|token| !token.is_expired(now)).map(view).collect()
    })?;
    Ok(json(StatusCode::OK, &Tokens { tokens }))
}

/// Returns one API token, without its secret.
#[utoipa::path(
    get,
    path = "/api/v1/tokens/{id}",
    params(("id" = String, Path, description = "the id of the token", min_length = 1)),
    responses((status = 200, description = "success", body = TokenResponse)),
)]
pub(crate) fn get(call: &Call<'_>, request: &Request, id: &str) -> Result<Response<Bytes>, Problem> {
    let now = call.deps.access.now();
    let found = call.read_state(|state| state.access().tokens().get(id).cloned())?;
    let token = found.filter(|token| !token.is_expired(now)).ok_or(Problem::NO_SUCH_TOKEN)?;
    Ok(condition::json_with_etag(request, StatusCode::OK, token.tag(), &view(&token)))
}

/// Creates an API token. Its secret is returned only in this response.
#[utoipa::path(
    post,
    path = "/api/v1/tokens",
    request_body = GivenToken,
    responses((status = 201, description = "created", body = Issued)),
)]
pub(crate) async fn issue(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let given: GivenToken = body(request, BODY_ERROR).await?;
    if given.role == Role::Client {
        return Err(Problem::invalid("invalid_token", "a token's role must be viewer, operator or admin"));
    }
    if given.remark.len() > TOKEN_REMARK_BYTES_MAX {
        return Err(Problem::invalid("invalid_token", "remark must be at most 256 bytes long"));
    }
    let expires_at = resolve_expiry(call, given.expires_at, given.expires_in_s)?;
    let issued = call.deps.access.issue_token();
    let token = ApiToken {
        id: issued.id,
        secret_hash: issued.secret_hash,
        role: given.role,
        remark: given.remark,
        created_by: call.caller.name().to_owned(),
        created_at: call.deps.access.now(),
        expires_at,
    };
    let shown = view(&token);
    call.submit_change(Condition::Absent, ManagedChange::AddToken(Box::new(token))).await?;
    Ok(json(StatusCode::CREATED, &Issued { token: issued.plaintext, shown }))
}

/// Deletes an API token.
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
