//! Publishes an operator's message through the same code path as client messages. Policies do not apply, but the
//! broker's reserved topics are still rejected.

use crate::{call::Call, condition, messaging::message::into_message};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{GivenMessage, Published};
use rollcall_contracts::{Account, HttpPublisher};
use rollcall_http_gateway::{
    data_plane::publish::{MESSAGE_BYTES_MIN, new_message_id, validate_size, validate_topic},
    error_response::Problem,
    in_runtime::InRuntime,
    permits::Permit,
    request::{body, client_id_path::parse_client_id},
    response::json,
};
use std::{pin::pin, sync::Arc};

const BODY_ERROR: &str = "the body must be {\"topic\":\"…\",\"payload\":\"…\" or \"payload_base64\":\"…\",\"qos\":0|1|2,\"retain\":false,\"client_id\":\"…\",\"properties\":{…}}; topic is required";
const DEFAULT_CLIENT_ID: &str = "management";
/// Extra body size allowed for the topic, the properties and the field names.
const BODY_OVERHEAD_BYTES: usize = 256 * 1024;

/// Publishes a message.
#[utoipa::path(
    post,
    path = "/api/v1/messages",
    request_body = GivenMessage,
    responses((status = 200, description = "success", body = Published), (status = 204, description = "valid, in a dry run")),
)]
pub(crate) async fn publish(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let changes = &call.worker.write_limits;
    let most = changes.publish.payload_bytes_max;
    let (bytes, _permit) = read_message_body(call, request).await?;
    let given: GivenMessage =
        serde_json::from_slice(body::strip_bom(&bytes)).map_err(|_| Problem::bad_json(BODY_ERROR))?;
    let from = operator_publisher(call, given.client_id.as_deref())?;

    let dry_run = given.dry_run;
    let message = into_message(given)?;
    validate_topic(&message.topic, changes.publish)?;

    if message.payload.len() > most {
        return Err(Problem::PAYLOAD_TOO_LARGE);
    }

    validate_size(&message, changes.publish)?;
    if dry_run {
        return Ok(condition::no_content());
    }

    let future = pin!(call.deps.data_plane.clone().publish(from, message));
    let taken = InRuntime { runtime: &call.deps.runtime, future }.await?;
    Ok(json(StatusCode::OK, &Published { matched: taken.matched }))
}

/// Reads a JSON body with a message, and counts it toward the in-flight payloads until the permit is dropped.
pub(super) async fn read_message_body(call: &Call<'_>, request: &mut Request) -> Result<(Vec<u8>, Permit), Problem> {
    let changes = &call.worker.write_limits;
    let most = changes.publish.payload_bytes_max;

    // Allow for the worst-case encoding: base64 adds a third, and JSON escapes a control character as six bytes.
    let body_bytes_max = most.saturating_mul(6).saturating_add(BODY_OVERHEAD_BYTES);
    let declared = body::declared_length(request.head().headers());
    let weight = declared.map_or(most, |length| usize::try_from(length).unwrap_or(usize::MAX).min(most));
    let permit =
        changes.payload_permits.try_acquire_many(weight.max(MESSAGE_BYTES_MIN)).ok_or(Problem::TOO_MANY_PUBLISHES)?;
    let bytes = body::read(request, body_bytes_max, Problem::MESSAGE_TOO_LARGE).await?;
    Ok((bytes, permit))
}

pub(super) fn operator_publisher(call: &Call<'_>, client_id: Option<&str>) -> Result<HttpPublisher, Problem> {
    Ok(HttpPublisher {
        account: Arc::new(Account { superuser: true, ..call.caller.account().clone() }),
        client_id: parse_client_id(client_id.unwrap_or(DEFAULT_CLIENT_ID), call.worker.client_id_bytes_max)?,
        source: call.caller.address(),
        message_id: new_message_id(),
    })
}
