//! Endpoints to list, inspect and disconnect clients, and to stream their presence events.

use crate::{call::Call, condition};
use actix_http::{Request, Response};
use bytes::Bytes;
use rollcall_api_model::{ClientPage, ClientPresence};
use rollcall_cluster::AuditAction;
use rollcall_http_gateway::{
    body::Body,
    error_response::Problem,
    in_runtime::InRuntime,
    request::{
        body,
        client_id_path::parse_client_id,
        parameters::{BadParameter, Parameters},
    },
};
use rollcall_types::ClientId;
use std::pin::pin;

const KICK_PARAMETERS: &[&str] = &["delete_session"];

/// Validates a client id from the request path.
pub(super) fn path_client_id(call: &Call<'_>, text: &str) -> Result<ClientId, Problem> {
    Ok(parse_client_id(text, call.worker.client_id_bytes_max)?)
}

/// Lists the clients, sorted by client id.
#[utoipa::path(
    get,
    path = "/api/v1/clients",
    params(("prefix" = Option<String>, Query, description = "only clients whose id starts with this prefix"), ("node" = Option<String>, Query, description = "only clients that are online on the node with this name"), ("username" = Option<String>, Query, description = "only clients whose last connection used this user name"), ("online" = Option<bool>, Query, description = "true for online clients only, false for offline clients only"), ("since" = Option<u64>, Query, description = "only clients that went online or offline at or after this Unix time in milliseconds"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000), ("cursor" = Option<String>, Query, description = "the `cursor` value from the previous page")),
    responses((status = 200, description = "success", body = ClientPage)),
)]
pub(super) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    call.worker.clients_for_management(call.visibility(), call.query.as_deref()).await
}

/// Streams connects, disconnects and alerts.
#[utoipa::path(
    get,
    path = "/api/v1/presence/events",
    params(("client_id" = Option<String>, Query, description = "only events of this client"), ("prefix" = Option<String>, Query, description = "only events of clients whose id starts with this prefix"), ("kinds" = Option<String>, Query, description = "a comma-separated list of client_connected, client_disconnected, alert_raised and alert_cleared; by default the first two"), ("fleet" = Option<String>, Query, description = "only alerts of this fleet"), ("from" = Option<String>, Query, description = "resume after the event with this id")),
    responses((status = 200, description = "a stream of server-sent events", body = String, content_type = "text/event-stream"), (status = 404, description = "no such fleet")),
)]
pub(super) async fn events(call: &Call<'_>, request: &mut Request) -> Result<Response<Body>, Problem> {
    body::ignore(request).await?;
    let reader = call.stream_reader(request);
    call.worker.event_stream(request, reader, call.caller.account().clone().into(), false).await
}

/// Returns the presence details of one client.
#[utoipa::path(
    get,
    path = "/api/v1/clients/{client_id}",
    params(("client_id" = String, Path, description = "the client id, URL-encoded as one path segment", min_length = 1)),
    responses((status = 200, description = "success", body = ClientPresence)),
)]
pub(super) async fn get(call: &Call<'_>, text: &str) -> Result<Response<Bytes>, Problem> {
    call.worker.presence_for_management(call.visibility(), path_client_id(call, text)?).await
}

/// Disconnects a client, and optionally deletes its session.
#[utoipa::path(
    delete,
    path = "/api/v1/clients/{client_id}",
    params(("client_id" = String, Path, description = "the client id, URL-encoded as one path segment", min_length = 1), ("delete_session" = Option<bool>, Query, description = "also delete the client's session")),
    responses((status = 204, description = "success")),
)]
pub(super) async fn kick(call: &Call<'_>, text: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = path_client_id(call, text)?;
    let parameters = Parameters::parse(call.query.as_deref(), KICK_PARAMETERS, true).map_err(|error| match error {
        BadParameter::Unknown => {
            BadParameter::Invalid("unknown query parameter; the only valid parameter is delete_session")
        }
        other => other,
    })?;

    let and_session = match parameters.get("delete_session") {
        None | Some("false") => false,
        Some("true") => true,
        Some(_) => return Err(BadParameter::Invalid("delete_session must be true or false").into()),
    };
    let deed = if and_session { AuditAction::DeleteSession } else { AuditAction::KickClient };
    call.record_audit(deed, client_id.as_str(), "").await?;

    let future = pin!(call.deps.clients.kick(&client_id, and_session));
    InRuntime { runtime: &call.deps.runtime, future }.await?;
    Ok(condition::no_content())
}
