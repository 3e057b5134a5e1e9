//! Endpoints to list, inspect and delete persistent sessions.

use crate::{call::Call, clients::path_client_id, condition};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{Session, Sessions};
use rollcall_cluster::AuditAction;
use rollcall_contracts::{ControlError, PersistentSession};
use rollcall_http_gateway::{
    error_response::Problem,
    in_runtime::InRuntime,
    request::parameters::{BadParameter, Parameters},
    response::json,
};
use rollcall_types::ClientId;
use std::pin::pin;

/// The default and the maximum page size.
const PAGE_SIZES: (u64, u64) = (100, 1_000);
const PARAMETERS: &[&str] = &["after", "limit"];

pub(crate) fn session_response(session: PersistentSession) -> Session {
    Session {
        client_id: session.client_id.as_str().to_owned(),
        username: session.username.to_string(),
        connected: session.expires_in_ms.is_none(),
        subscriptions: session.subscriptions,
        queued_messages: session.queued_messages,
        queued_bytes: session.queued_bytes,
        dropped_messages: session.dropped_messages,
        expiry_s: session.expiry_s,
        expires_in_ms: session.expires_in_ms.filter(|_| session.expiry_s != u32::MAX),
    }
}

/// Lists the persistent sessions, sorted by client id.
#[utoipa::path(
    get,
    path = "/api/v1/sessions",
    params(("after" = Option<String>, Query, description = "the `next` value from the previous page"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000)),
    responses((status = 200, description = "success", body = Sessions)),
)]
pub(crate) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse(call.query.as_deref(), PARAMETERS, true).map_err(|error| match error {
        BadParameter::Unknown => BadParameter::Invalid("unknown query parameter; valid parameters are after and limit"),
        other => other,
    })?;
    let limit = parameters
        .number("limit", 1..=PAGE_SIZES.1, "limit must be an integer from 1 to 1000")?
        .unwrap_or(PAGE_SIZES.0);

    let after = parameters.get("after").filter(|after| !after.is_empty()).map(ClientId::new).transpose();
    let after = after.map_err(|_| BadParameter::Invalid("after must be a valid client id"))?;
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let future = pin!(call.deps.clients.persistent_sessions(after, usize::try_from(limit).unwrap_or(1)));
    let page = InRuntime { runtime: &call.deps.runtime, future }.await?;
    let sessions = page.sessions.into_iter().map(session_response).collect();
    Ok(json(StatusCode::OK, &Sessions { sessions, next: page.next.map(|id| id.as_str().to_owned()) }))
}

/// Returns the persistent session of a client.
#[utoipa::path(
    get,
    path = "/api/v1/sessions/{client_id}",
    params(("client_id" = String, Path, description = "the client id, URL-encoded as one path segment", min_length = 1)),
    responses((status = 200, description = "success", body = Session)),
)]
pub(crate) async fn get(call: &Call<'_>, text: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = path_client_id(call, text)?;
    let future = pin!(call.deps.clients.persistent_session(&client_id));
    let session = InRuntime { runtime: &call.deps.runtime, future }.await?;
    Ok(json(StatusCode::OK, &session_response(session)))
}

/// Deletes a client's session with its subscriptions and queued messages, and closes its connection.
#[utoipa::path(
    delete,
    path = "/api/v1/sessions/{client_id}",
    params(("client_id" = String, Path, description = "the client id, URL-encoded as one path segment", min_length = 1)),
    responses((status = 204, description = "success")),
)]
pub(crate) async fn delete(call: &Call<'_>, text: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = path_client_id(call, text)?;
    call.record_audit(AuditAction::DeleteSession, client_id.as_str(), "").await?;

    let future = pin!(call.deps.clients.kick(&client_id, true));
    let deleted = InRuntime { runtime: &call.deps.runtime, future }.await;
    match deleted {
        Ok(()) => Ok(condition::no_content()),
        Err(ControlError::NotConnected) => Err(Problem::NO_SESSION),
        Err(error) => Err(error.into()),
    }
}
