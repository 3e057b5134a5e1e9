//! The endpoint that shows the oldest queued messages of a persistent session.

use crate::{call::Call, clients::path_client_id, messaging::message::payload_prefix, payloads::PayloadAccess};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{Queue, QueuedMessage};
use rollcall_contracts::QueuedMessages;
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};
use rollcall_types::Message;

pub(super) const LIMIT_DEFAULT: usize = 20;
const LIMIT_MAX: u64 = 100;
const PAYLOAD_BYTES_MAX: usize = 4096;
const PARAMETERS: &[&str] = &["limit", "cursor"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are limit and cursor";

pub(crate) fn queue_response(payloads: &PayloadAccess, queued: QueuedMessages) -> Queue {
    Queue {
        messages: queued.messages.iter().map(|message| truncated(payloads, message)).collect(),
        total: queued.total,
        cursor: queued.next.map(|number| number.to_string()),
    }
}

fn truncated(payloads: &PayloadAccess, message: &Message) -> QueuedMessage {
    let shown = Message {
        topic: message.topic.clone(),
        payload: payload_prefix(&message.payload, PAYLOAD_BYTES_MAX).to_vec(),
        qos: message.qos,
        retain: message.retain,
        properties: message.properties.clone(),
    };

    QueuedMessage { message: payloads.show(shown), bytes: message.payload.len() }
}

/// Returns the oldest queued messages of a persistent session, without removing them.
#[utoipa::path(
    get,
    path = "/api/v1/sessions/{client_id}/messages",
    params(("client_id" = String, Path, description = "the client id, URL-encoded as one path segment", min_length = 1), ("limit" = Option<u32>, Query, minimum = 1, maximum = 100), ("cursor" = Option<String>, Query, description = "the `cursor` value from the previous page")),
    responses((status = 200, description = "success", body = Queue)),
)]
pub(crate) async fn list(call: &Call<'_>, client: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = path_client_id(call, client)?;
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let limit = parameters.number("limit", 1..=LIMIT_MAX, "limit must be an integer from 1 to 100")?;
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(LIMIT_DEFAULT);
    let from = parameters.get("cursor").map_or(Ok(0), str::parse).map_err(|_| Problem::BAD_CURSOR)?;

    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let queued = call.in_runtime(call.deps.diagnostics.queued_messages(&client_id, from, limit)).await?;
    Ok(json(StatusCode::OK, &queue_response(&call.payloads(), queued)))
}
