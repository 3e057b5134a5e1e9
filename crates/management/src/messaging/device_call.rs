//! An operator's call to a device. Policies apply to the device, but not to the operator.

use crate::{
    call::Call,
    json_body::parse_body,
    messaging::{
        message::into_message,
        messages::{operator_publisher, read_message_body},
    },
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{CallResult, GivenCall, GivenMessage};
use rollcall_contracts::Role;
use rollcall_http_gateway::{
    data_plane::call::{CallAuthority, CallOptions},
    error_response::Problem,
    request::client_id_path::parse_client_id,
    response::json,
};
use rollcall_types::Message;

const BODY_ERROR: &str = "the body must be {\"topic\":\"…\",\"payload\":\"…\" or \"payload_base64\":\"…\",\"until\":\"reply\"|\"ack\",\"reply_topic\":\"…\",\"timeout_ms\":10000,\"wait\":false,\"properties\":{…}}; topic is required";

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
    let given: GivenCall = {
        let (bytes, _permit) = read_message_body(call, request).await?;
        parse_body(request, &bytes, BODY_ERROR)?
    };
    let GivenCall { topic, payload, payload_base64, until, reply_topic, timeout_ms, wait, properties } = given;
    let Message { topic, payload, properties, .. } =
        into_message(GivenMessage { topic, payload, payload_base64, properties, ..GivenMessage::default() })?;
    let options = CallOptions { topic, payload, properties, until, reply_topic, timeout_ms, wait };
    let from = operator_publisher(call, None)?;
    let result: CallResult = call
        .worker
        .call_device(request, call.received_at, &from, CallAuthority::Role(Role::Operator), client_id, options)
        .await?;
    Ok(json(StatusCode::OK, &result))
}
