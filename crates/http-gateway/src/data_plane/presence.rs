//! `GET /clients/{client-id}/presence`: returns the presence details of one client.

use crate::{
    data_plane::{route::presence_segment, worker::Worker},
    error_response::Problem,
    in_runtime::InRuntime,
    request::{body, client_id_path::decode_segment},
    response::json,
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_contracts::{KnownClient, PresenceQueryResult, StatusError};
use rollcall_types::ClientId;
use serde::Serialize;
use std::pin::pin;

/// A client's details in JSON responses. For an unknown client, only `client_id` and `online` are set.
#[derive(Serialize, Default)]
pub(crate) struct ClientView<'a> {
    pub(crate) client_id: &'a str,
    online: bool,
    epoch: Option<u64>,
    node: Option<&'a str>,
    since: Option<u64>,
    last_disconnect: Option<LastDisconnect>,
    username: Option<&'a str>,
    protocol_version: Option<u8>,
    keep_alive: Option<u16>,
}

#[derive(Serialize)]
struct LastDisconnect {
    at: u64,
    reason: &'static str,
}

#[derive(Serialize)]
pub struct PresenceResponse<'a> {
    #[serde(flatten)]
    client: ClientView<'a>,
    partition: u16,
    index: u64,
    lease_ms: u32,
    half_open_bound_ms: Option<u64>,
}

impl<'a> ClientView<'a> {
    pub(crate) fn new(client: &'a KnownClient) -> ClientView<'a> {
        let facts = &client.facts;
        ClientView {
            client_id: facts.client_id.as_str(),
            online: facts.online(),
            epoch: Some(facts.epoch.0),
            node: client.node.as_ref().filter(|_| facts.online()).map(|node| node.0.as_str()),
            since: Some(facts.since.0),
            last_disconnect: client
                .last_disconnect
                .map(|end| LastDisconnect { at: end.at.0, reason: end.reason.name() }),
            username: Some(&*facts.username).filter(|username| !username.is_empty()),
            protocol_version: Some(facts.protocol.level()),
            keep_alive: Some(facts.keep_alive_s),
        }
    }
}

impl<'a> PresenceResponse<'a> {
    pub fn new(client_id: &'a ClientId, answer: &'a PresenceQueryResult) -> Self {
        let client = match &answer.client {
            Some(client) => ClientView::new(client),
            None => ClientView { client_id: client_id.as_str(), ..ClientView::default() },
        };
        let half_open_bound_ms = client.keep_alive.filter(|_| client.online).and_then(half_open_bound_ms);
        PresenceResponse {
            client,
            partition: answer.partition.0,
            index: answer.index.0,
            lease_ms: answer.lease_ms,
            half_open_bound_ms,
        }
    }
}

impl Worker {
    pub(crate) async fn presence(&self, request: &mut Request) -> Result<Response<Bytes>, Problem> {
        body::ignore(request).await?;
        self.authorize(request).await?;
        let segment = presence_segment(request.path()).unwrap_or_default();
        let client_id = decode_segment(segment, self.client_id_bytes_max)?;
        self.deps.admission.charge(1)?;
        let answer = self.query_presence(client_id.clone()).await?;
        Ok(json(StatusCode::OK, &PresenceResponse::new(&client_id, &answer)))
    }

    /// Returns a client's details for the management API, where an unknown client gets 404.
    pub async fn presence_for_management(&self, client_id: ClientId) -> Result<Response<Bytes>, Problem> {
        let answer = self.query_presence(client_id.clone()).await?;
        if answer.client.is_none() {
            return Err(Problem::NO_SUCH_CLIENT);
        }
        Ok(json(StatusCode::OK, &PresenceResponse::new(&client_id, &answer)))
    }

    async fn query_presence(&self, client_id: ClientId) -> Result<PresenceQueryResult, StatusError> {
        let future = pin!(self.deps.queries.presence(client_id));
        InRuntime { runtime: &self.deps.runtime, future }.await
    }
}

/// Returns how long a client that lost its network may still be reported online: 1.5 times the keep-alive, as MQTT
/// specifies. No other bound holds behind every proxy. Returns `None` if the keep-alive is 0.
fn half_open_bound_ms(keep_alive_s: u16) -> Option<u64> {
    (keep_alive_s > 0).then(|| u64::from(keep_alive_s) * 1500)
}
