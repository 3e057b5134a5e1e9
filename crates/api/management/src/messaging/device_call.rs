//! An operator's call to a device. Policies apply to the device, but not to the operator.

use crate::{
    call::Call,
    json_body::parse_body,
    messaging::{
        message::into_message,
        messages::{operator_publisher, read_message_body},
    },
};
use actix_http::{HttpMessage as _, Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{CALL_TIMEOUT_MS_DEFAULT, CALL_TIMEOUT_MS_MAX, CallResult, GivenCall, GivenMessage};
use rollcall_http_gateway::{
    data_plane::call::{CallAuthority, CallOptions},
    error_response::Problem,
    request::{
        body::{self, IGNORED_BODY_BYTES_MAX},
        client_id_path::parse_client_id,
    },
    response::json,
};
use rollcall_types::Message;
use std::time::Duration;

const BODY_ERROR: &str = "the body must be {\"topic\":\"…\",\"payload\":\"…\" or \"payload_base64\":\"…\",\"until\":\"reply\"|\"ack\",\"reply_topic\":\"…\",\"id_format\":\"hex\"|\"number\"|\"none\",\"timeout_ms\":10000,\"wait\":false,\"properties\":{…}}; topic is required";

struct ReadBody(Vec<u8>);

/// Reads the body before authentication and keeps it in the request. Returns `None` if the body is invalid, or
/// may be larger than what the node reads from any unauthenticated caller.
pub(crate) async fn read_timeout(request: &mut Request) -> Result<Option<Duration>, Problem> {
    if body::declared_length(request.head().headers()).is_none_or(|bytes| bytes > IGNORED_BODY_BYTES_MAX as u64) {
        return Ok(None);
    }

    let bytes = body::read(request, IGNORED_BODY_BYTES_MAX, Problem::MESSAGE_TOO_LARGE).await?;
    let given = serde_json::from_slice::<GivenCall>(body::strip_bom(&bytes)).ok();
    request.extensions_mut().insert(ReadBody(bytes));

    let timeout_ms = given.map(|given| given.timeout_ms.unwrap_or(CALL_TIMEOUT_MS_DEFAULT).min(CALL_TIMEOUT_MS_MAX));
    Ok(timeout_ms.map(Duration::from_millis))
}

/// Sends a message to one client, and waits for its PUBACK or reply.
#[utoipa::path(
    post,
    path = "/api/v1/clients/{client_id}/call",
    params(("client_id" = String, Path, description = "The client id, URL-encoded.")),
    request_body = GivenCall,
    responses((status = 200, description = "the call has ended, with any result", body = CallResult)),
)]
pub(crate) async fn post(call: &Call<'_>, request: &mut Request, id: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = parse_client_id(id, call.worker.client_id_bytes_max)?;
    let read = request.extensions_mut().remove::<ReadBody>();
    let given: GivenCall = if let Some(ReadBody(bytes)) = read {
        parse_body(request, &bytes, BODY_ERROR)?
    } else {
        let (bytes, _permit) = read_message_body(call, request).await?;
        parse_body(request, &bytes, BODY_ERROR)?
    };

    let GivenCall { topic, payload, payload_base64, until, reply_topic, id_format, timeout_ms, wait, properties } =
        given;
    let Message { topic, payload, properties, .. } =
        into_message(GivenMessage { topic, payload, payload_base64, properties, ..GivenMessage::default() })?;
    let options = CallOptions { topic, payload, properties, until, reply_topic, id_format, timeout_ms, wait };

    let from = operator_publisher(call, None)?;
    let result: CallResult = call
        .worker
        .call_device(request, call.received_at, &from, CallAuthority::Route(call.access), client_id, options)
        .await?;

    Ok(json(StatusCode::OK, &result))
}
