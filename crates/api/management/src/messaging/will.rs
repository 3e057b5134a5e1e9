//! The endpoint that returns a client's will message.

use crate::{call::Call, clients::path_client_id, payloads::PayloadAccess};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::Will;
use rollcall_http_gateway::{error_response::Problem, in_runtime::InRuntime, response::json};
use rollcall_presence::PendingWill;
use std::pin::pin;

pub(crate) fn will_response(payloads: &PayloadAccess, pending: PendingWill) -> Will {
    let delay_s = pending.will.delay_s;
    let due_at = pending.due.map(|due| due.0);
    Will { message: payloads.show(pending.will.message), delay_s, due_at }
}

/// Returns the will message of a connected client, or its pending delayed will after a disconnect.
#[utoipa::path(
    get,
    path = "/api/v1/clients/{client_id}/will",
    params(("client_id" = String, Path, description = "the client id, URL-encoded as one path segment", min_length = 1)),
    responses((status = 200, description = "success", body = Will)),
)]
pub(crate) async fn get(call: &Call<'_>, client: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = path_client_id(call, client)?;
    let future = pin!(call.deps.queries.will(client_id));
    let owed = InRuntime { runtime: &call.deps.runtime, future }.await?.ok_or(Problem::NO_WILL)?;
    Ok(json(StatusCode::OK, &will_response(&call.payloads(), owed)))
}
