//! Persistent sessions: what is queued for them and how long they are kept.

use crate::{
    error_response::Problem,
    in_runtime::InRuntime,
    management::{Call, clients::named, condition},
    request::parameters::{BadParameter, Parameters},
    response::json,
};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_cluster::Deed;
use rollcall_contracts::{ControlError, PersistentSession};
use rollcall_types::ClientId;
use serde::Serialize;
use std::pin::pin;
use utoipa::ToSchema;

/// Sessions on a page by default, and at most.
const PAGE: (u64, u64) = (100, 1_000);
const PARAMETERS: &[&str] = &["after", "limit"];

#[derive(Serialize, ToSchema)]
struct Sessions {
    sessions: Vec<Session>,
    /// What `after` of the next page is; null on the last one.
    next: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct Session {
    client_id: String,
    /// Empty when anonymous.
    username: String,
    /// A connection holds the session. For presence, ask for the client's status.
    connected: bool,
    subscriptions: usize,
    /// QoS 1 and 2 messages that the client has not acknowledged.
    queued_messages: u32,
    queued_bytes: u64,
    /// Messages that the session has lost because its queue was full.
    dropped_messages: u64,
    /// Seconds that it outlives a connection; 4294967295 for ever.
    #[schema(value_type = u64)]
    expiry_s: u32,
    /// Null while it is connected, and when it never expires.
    expires_in_ms: Option<u64>,
}

impl From<PersistentSession> for Session {
    fn from(session: PersistentSession) -> Self {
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
}

/// Persistent sessions in the order of their client ids.
#[utoipa::path(
    get,
    path = "/api/v1/sessions",
    params(("after" = Option<String>, Query, description = "`next` of the page before"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000)),
    responses((status = 200, description = "done", body = Sessions)),
)]
pub(in crate::management) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::of(call.query.as_deref(), PARAMETERS, true).map_err(|error| match error {
        BadParameter::Unknown => BadParameter::Value("the parameters are after and limit"),
        other => other,
    })?;
    let limit = parameters.number("limit", 1..=PAGE.1, "limit is 1 to 1000")?.unwrap_or(PAGE.0);
    let after = parameters.get("after").filter(|after| !after.is_empty()).map(ClientId::new).transpose();
    let after = after.map_err(|_| BadParameter::Value("after is a client id"))?;
    let _permit = call.worker.lists.take().ok_or(Problem::TOO_MANY_LISTS)?;
    let future = pin!(call.parts.clients.persistent_sessions(after, usize::try_from(limit).unwrap_or(1)));
    let page = InRuntime { runtime: &call.parts.runtime, future }.await?;
    let sessions = page.sessions.into_iter().map(Session::from).collect();
    Ok(json(StatusCode::OK, &Sessions { sessions, next: page.next.map(|id| id.as_str().to_owned()) }))
}

/// The persistent session of a client.
#[utoipa::path(
    get,
    path = "/api/v1/sessions/{client_id}",
    params(("client_id" = String, Path, description = "the client id, one URL-encoded segment", min_length = 1)),
    responses((status = 200, description = "done", body = Session)),
)]
pub(in crate::management) async fn get(call: &Call<'_>, text: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = named(call, text)?;
    let future = pin!(call.parts.clients.persistent_session(&client_id));
    let session = InRuntime { runtime: &call.parts.runtime, future }.await?;
    Ok(json(StatusCode::OK, &Session::from(session)))
}

/// Ends the session of a client, with its subscriptions, its queue and its connection.
#[utoipa::path(
    delete,
    path = "/api/v1/sessions/{client_id}",
    params(("client_id" = String, Path, description = "the client id, one URL-encoded segment", min_length = 1)),
    responses((status = 204, description = "done")),
)]
pub(in crate::management) async fn delete(call: &Call<'_>, text: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = named(call, text)?;
    call.note(Deed::DeleteSession, client_id.as_str(), "").await?;
    let future = pin!(call.parts.clients.kick(&client_id, true));
    let deleted = InRuntime { runtime: &call.parts.runtime, future }.await;
    match deleted {
        Ok(()) => Ok(condition::no_content()),
        Err(ControlError::NotConnected) => Err(Problem::NO_SESSION),
        Err(error) => Err(error.into()),
    }
}
