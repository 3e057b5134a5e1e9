//! `GET /clients/{client-id}/presence`: returns the presence details of one client.

use crate::{
    config::Dependencies,
    data_plane::context::Worker,
    error_response::Problem,
    in_runtime::InRuntime,
    request::{body, client_id_path::decode_segment, visibility::Visibility},
    response::json,
    route::presence_segment,
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{Client, ClientPresence, LastDisconnect};
use rollcall_contracts::{KnownClient, PresenceQueryResult, StatusError};
use rollcall_types::ClientId;
use std::pin::pin;

pub fn client_response(client: &KnownClient) -> Client {
    let facts = &client.facts;
    Client {
        client_id: facts.client_id.as_str().to_owned(),
        online: facts.online(),
        epoch: Some(facts.epoch.0),
        node: client.node.as_ref().filter(|_| facts.online()).map(|node| node.0.clone()),
        since: Some(facts.since.0),
        last_disconnect: client
            .last_disconnect
            .map(|end| LastDisconnect { at: end.at.0, reason: end.reason.name().to_owned() }),
        username: Some(&*facts.username).filter(|username| !username.is_empty()).map(str::to_owned),
        protocol_version: Some(facts.protocol.level()),
        keep_alive: Some(facts.keep_alive_s),
    }
}

pub fn presence_response(client_id: &ClientId, answer: &PresenceQueryResult) -> ClientPresence {
    let client = match &answer.client {
        Some(client) => client_response(client),
        None => Client { client_id: client_id.as_str().to_owned(), ..Client::default() },
    };

    let half_open_bound_ms = client.keep_alive.filter(|_| client.online).and_then(half_open_bound_ms);
    ClientPresence {
        client,
        partition: answer.partition.0,
        index: answer.index.0,
        lease_ms: u64::from(answer.lease_ms),
        half_open_bound_ms,
    }
}

pub(crate) async fn handle(worker: &Worker, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    body::ignore(request).await?;
    let account = worker.authorize(request).await?;
    let segment = presence_segment(request.path()).unwrap_or_default();
    let client_id = decode_segment(segment, worker.client_id_bytes_max)?;
    worker.deps.admission.charge(1)?;
    let answer = query_visible_presence(&worker.deps, worker.visibility(&account, request), &client_id).await?;
    Ok(json(StatusCode::OK, &presence_response(&client_id, &answer)))
}

pub(super) async fn query_visible_presence(
    deps: &Dependencies,
    visibility: Visibility<'_>,
    client_id: &ClientId,
) -> Result<PresenceQueryResult, Problem> {
    // This check comes first, because even a failed read can show that a client exists.
    visibility.require(client_id, None).await?;
    let found = query_presence(deps, client_id.clone()).await?;
    if let Some(client) = &found.client {
        visibility.require(client_id, Some(&*client.facts.username)).await?;
    }
    Ok(found)
}

pub(super) async fn query_presence(
    deps: &Dependencies,
    client_id: ClientId,
) -> Result<PresenceQueryResult, StatusError> {
    let future = pin!(deps.queries.presence(client_id));
    InRuntime { runtime: &deps.runtime, future }.await
}

/// Returns how long a client that lost its network may still be reported online: 1.5 times the keep-alive, as MQTT
/// specifies. No other bound holds behind every proxy. Returns `None` if the keep-alive is 0.
fn half_open_bound_ms(keep_alive_s: u16) -> Option<u64> {
    (keep_alive_s > 0).then(|| u64::from(keep_alive_s) * 1500)
}
