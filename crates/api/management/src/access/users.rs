//! Endpoints for users and their roles. Responses never contain passwords or password hashes.

use super::{password_strength, previous_password::overlap_end, user_changes};
use crate::{call::Call, condition, consent::ConsentParameter, json_body::body};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{ManagedChange, Role};
use rollcall_http_gateway::error_response::Problem;

const BODY_ERROR: &str = "the body must be {\"role\":\"client|viewer|operator|admin\",\"password\":\"…\"}; for an existing user, either field may be omitted";
const PASSWORD_BODY_ERROR: &str = "the body must be {\"password\":\"…\"}";

/// Returns one user.
#[utoipa::path(
    get,
    path = "/api/v1/users/{username}",
    params(("username" = String, Path, description = "the user name", min_length = 1)),
    responses((status = 200, description = "success", body = api::UserAlone)),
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
        let scram = state.access().scram_keys(name).is_some();
        state.user(name).map(|user| (user.tag(), user.role, scram, overlap_end(state, name, now)))
    })?;

    let (tag, role, scram, overlap_ends_at) = found.ok_or(Problem::NO_SUCH_USER)?;
    Ok(condition::json_with_etag(
        request,
        status,
        tag,
        &api::UserAlone { username: name.to_owned(), role: role.into(), scram, overlap_ends_at },
    ))
}

/// Creates or updates a user.
#[utoipa::path(
    put,
    path = "/api/v1/users/{username}",
    params(("username" = String, Path, description = "the user name", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ("If-None-Match" = Option<String>, Header, description = "* to apply only if the object does not exist yet")),
    request_body = api::GivenUser,
    responses((status = 200, description = "updated", body = api::UserAlone), (status = 201, description = "created", body = api::UserAlone)),
)]
pub(crate) async fn put(call: &Call<'_>, request: &mut Request, username: String) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    let given: api::GivenUser = body(request, BODY_ERROR).await?;
    if given.username.as_ref().is_some_and(|name| *name != username) {
        return Err(Problem::invalid(
            "invalid_user",
            "the username in the body does not match the username in the path",
        ));
    }

    let overlap_ends_at = user_changes::overlap_end(call, given.overlap_s, given.password.is_some())?;

    // A stale copy would reset an omitted role, or miss a user that was just created through another node.
    call.in_runtime(call.deps.access.catch_up()).await.map_err(|_| Problem::NO_QUORUM)?;

    // The checks below would mislead a caller that has read another version.
    let (present, tag) = call.read_state(|state| state.user(&username).map(|user| (user.role, user.tag())))?.unzip();
    if tag.is_some() && !only_if.is_met_by(tag) {
        return Err(Problem::PRECONDITION_FAILED);
    }

    let status = if present.is_some() { StatusCode::OK } else { StatusCode::CREATED };
    match (given.password, given.role.map(Role::from), present) {
        (Some(password), role, present) => {
            let new_role = role.or(present).unwrap_or_default();
            user_changes::validate(&username, new_role)?;
            password_strength::check_password(&username, new_role, &password, given.reject_weak_password)?;
            password_strength::check_overlap(call, &username, new_role, overlap_ends_at.is_some())?;

            match overlap_ends_at.filter(|_| present.is_some()) {
                Some(ends_at) => user_changes::rotate(call, only_if, &username, role, password, ends_at).await?,
                None => user_changes::put(call, only_if, &username, new_role, password).await?,
            }
        }
        (None, Some(role), Some(present)) => {
            password_strength::check_kept_password(present, role)?;
            user_changes::set_role(call, only_if, &username, role).await?;
        }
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
    request_body = api::GivenPassword,
    responses((status = 204, description = "success")),
)]
pub(crate) async fn set_password(
    call: &Call<'_>,
    request: &mut Request,
    username: String,
) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    let api::GivenPassword { password, overlap_s, reject_weak_password } = body(request, PASSWORD_BODY_ERROR).await?;

    // A stale copy would take the same password for a new one, or miss a promotion.
    let overlap_ends_at = user_changes::overlap_end(call, overlap_s, true)?;
    call.in_runtime(call.deps.access.catch_up()).await.map_err(|_| Problem::NO_QUORUM)?;

    // Otherwise the holder of an outgoing password could end its successor.
    if call.deps.admission.has_previous_password(call.caller.account()) && call.caller.name() == username {
        return Err(Problem::FORBIDDEN.with_detail("a replaced password cannot set the next one; use the current one"));
    }

    let role = call.read_state(|state| state.user(&username).map(|user| user.role))?.ok_or(Problem::NO_SUCH_USER)?;
    password_strength::check_password(&username, role, &password, reject_weak_password)?;

    match overlap_ends_at {
        Some(ends_at) => user_changes::rotate(call, only_if, &username, None, password, ends_at).await?,
        None => user_changes::set_password(call, only_if, username, password).await?,
    }
    Ok(condition::no_content())
}

/// Deletes a user.
#[utoipa::path(
    delete,
    path = "/api/v1/users/{username}",
    params(("username" = String, Path, description = "the user name", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ConsentParameter),
    responses((status = 204, description = "success")),
)]
pub(crate) async fn delete(
    call: &Call<'_>,
    request: &mut Request,
    username: String,
) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    let change = ManagedChange::DeleteUser { username };
    call.submit_change(only_if, change).await?;
    Ok(condition::no_content())
}
