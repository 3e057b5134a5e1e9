//! Endpoints for users and their roles. Responses never contain passwords or password hashes.

use super::user_changes;
use crate::{
    call::Call,
    condition,
    json_body::body,
    schemas::{RoleName, UserShape},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_cluster::{ManagedChange, Role, User};
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};
use serde::{Deserialize, Serialize};
use std::ops::Bound::{Excluded, Unbounded};
use utoipa::ToSchema;

/// The default and the maximum page size.
const PAGE_SIZES: (u64, u64) = (100, 1_000);
const PARAMETERS: &[&str] = &["after", "limit"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are after and limit";
const LIMIT_ERROR: &str = "limit must be an integer from 1 to 1000";
const BODY_ERROR: &str = "the body must be {\"role\":\"client|viewer|operator|admin\",\"password\":\"…\"}; for an existing user, either field may be omitted";
const PASSWORD_BODY_ERROR: &str = "the body must be {\"password\":\"…\"}";

#[derive(Serialize)]
struct UserResponse<'a> {
    username: &'a str,
    role: Role,
    /// Whether the user can authenticate with SCRAM-SHA-256.
    scram: bool,
}

#[derive(Serialize, ToSchema)]
struct Users {
    users: Vec<OwnedUserResponse>,
    /// The value of `after` for the next page; null on the last page.
    next: Option<String>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = User)]
struct OwnedUserResponse {
    username: String,
    #[schema(value_type = RoleName)]
    role: Role,
}

/// A user to create or update. A new user requires a password.
#[derive(Deserialize, ToSchema)] // No `Debug`, because this type holds a password.
#[serde(deny_unknown_fields)]
struct GivenUser {
    #[serde(default)]
    username: Option<String>,
    #[serde(default)]
    #[schema(value_type = Option<RoleName>)]
    role: Option<Role>,
    #[serde(default)]
    password: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct GivenPassword {
    password: String,
}

/// Lists the users, sorted by name.
#[utoipa::path(
    get,
    path = "/api/v1/users",
    params(("after" = Option<String>, Query, description = "the `next` value from the previous page"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000)),
    responses((status = 200, description = "success", body = Users)),
)]
pub(crate) fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let limit = parameters.number("limit", 1..=PAGE_SIZES.1, LIMIT_ERROR)?.unwrap_or(PAGE_SIZES.0);
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let after = parameters.get("after").unwrap_or_default();
    let page = call.read_state(|state| {
        let mut following = state.users().range::<str, _>((Excluded(after), Unbounded)).map(|(_, user)| user);
        let shown = |user: &User| OwnedUserResponse { username: user.username.clone(), role: user.role };
        let users: Vec<OwnedUserResponse> = following.by_ref().take(limit).map(shown).collect();
        let next = following.next().and_then(|_| users.last()).map(|last| last.username.clone());
        Users { users, next }
    })?;
    Ok(json(StatusCode::OK, &page))
}

/// Returns one user.
#[utoipa::path(
    get,
    path = "/api/v1/users/{username}",
    params(("username" = String, Path, description = "the user name", min_length = 1)),
    responses((status = 200, description = "success", body = UserShape)),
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
    let found = call.read_state(|state| {
        let scram = state.access().scram_keys(name).is_some();
        state.user(name).map(|user| (user.tag(), user.role, scram))
    })?;
    let (tag, role, scram) = found.ok_or(Problem::NO_SUCH_USER)?;
    Ok(condition::json_with_etag(request, status, tag, &UserResponse { username: name, role, scram }))
}

/// Creates or updates a user.
#[utoipa::path(
    put,
    path = "/api/v1/users/{username}",
    params(("username" = String, Path, description = "the user name", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ("If-None-Match" = Option<String>, Header, description = "* to apply only if the object does not exist yet")),
    request_body = GivenUser,
    responses((status = 200, description = "updated", body = UserShape), (status = 201, description = "created", body = UserShape)),
)]
pub(crate) async fn put(call: &Call<'_>, request: &mut Request, username: String) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    let given: GivenUser = body(request, BODY_ERROR).await?;
    if given.username.as_ref().is_some_and(|name| *name != username) {
        return Err(Problem::invalid(
            "invalid_user",
            "the username in the body does not match the username in the path",
        ));
    }
    let present = call.read_state(|state| state.user(&username).map(|user| user.role))?;
    let status = if present.is_some() { StatusCode::OK } else { StatusCode::CREATED };
    match (given.password, given.role, present) {
        (Some(password), role, present) => {
            user_changes::put(call, only_if, &username, role.or(present).unwrap_or_default(), password).await?;
        }
        (None, Some(role), Some(_)) => user_changes::set_role(call, only_if, &username, role).await?,
        (None, _, None) => return Err(Problem::invalid("invalid_user", "a new user needs a password")),
        (None, None, Some(_)) => return Err(Problem::bad_json(BODY_ERROR)),
    }
    object_response(call, request, status, &username)
}

/// Changes a user's password.
#[utoipa::path(
    put,
    path = "/api/v1/users/{username}/password",
    params(("username" = String, Path, description = "the user name", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object")),
    request_body = GivenPassword,
    responses((status = 204, description = "success")),
)]
pub(crate) async fn set_password(
    call: &Call<'_>,
    request: &mut Request,
    username: String,
) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    let GivenPassword { password } = body(request, PASSWORD_BODY_ERROR).await?;
    user_changes::set_password(call, only_if, username, password).await?;
    Ok(condition::no_content())
}

/// Deletes a user.
#[utoipa::path(
    delete,
    path = "/api/v1/users/{username}",
    params(("username" = String, Path, description = "the user name", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object")),
    responses((status = 204, description = "success")),
)]
pub(crate) async fn delete(
    call: &Call<'_>,
    request: &mut Request,
    username: String,
) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    call.submit_change(only_if, ManagedChange::DeleteUser { username }).await?;
    Ok(condition::no_content())
}
