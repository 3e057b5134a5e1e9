//! Lists, retries and deletes the dead letters of a source.

use super::{
    limit, run,
    status::{Owner, clear},
};
use crate::{
    call::Call,
    messaging::message::message_response,
    payloads::{PayloadAccess, without_payload},
};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};
use rollcall_resources::integration::{DeadLetterAction, SourceDeadLetter, SourceRecord};
use rollcall_types::{Message, QoS};

fn view(payloads: &PayloadAccess, letter: SourceDeadLetter) -> api::SourceDeadLetter {
    let SourceDeadLetter { failed_at_ms, reason, record, is_truncated } = letter;
    let SourceRecord { topic, key, payload, qos, retain, properties, offset, .. } = record;
    let message = Message { topic, payload, qos: qos.unwrap_or(QoS::AtLeastOnce), retain, properties };
    let (partition, offset) = offset.unzip();

    // The topic is that of the other system, so the policies for our own topics say nothing about it.
    let (key, message) = if payloads.allows_all() {
        (key, message_response(message))
    } else {
        (String::new(), without_payload(message))
    };

    let record = api::SourceRecord { key, partition, offset, message };
    let reason = payloads.show_error(reason);
    api::SourceDeadLetter { failed_at: failed_at_ms, reason, truncated: is_truncated, record }
}

/// Lists the records that a source could not publish, oldest first.
#[utoipa::path(
    get,
    path = "/api/v1/sources/{name}/dead-letters",
    params(("name" = String, Path), ("cursor" = Option<String>, Query), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000)),
    responses((status = 200, description = "success", body = api::SourceDeadLetters)),
)]
pub(crate) async fn list(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    let unknown = "unknown query parameter; valid parameters are cursor and limit";
    let parameters = Parameters::parse_known(call.query.as_deref(), &["cursor", "limit"], unknown)?;
    let cursor = parameters.get("cursor");
    let limit = limit(&parameters)?;
    let page = run(call, call.deps.integration.source_dead_letters(name, cursor, limit)).await?;
    let payloads = call.payloads();
    let dead_letters = page.items.into_iter().map(|letter| view(&payloads, letter)).collect();
    Ok(json(StatusCode::OK, &api::SourceDeadLetters { dead_letters, next: page.next }))
}

/// Queues a source's dead letters to be published with its current settings.
#[utoipa::path(
    post,
    path = "/api/v1/sources/{name}/dead-letters/retry",
    params(("name" = String, Path)),
    responses((status = 200, description = "success", body = api::ClearedDeadLetters)),
)]
pub(crate) async fn retry(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    clear(call, Owner::Source, name, DeadLetterAction::Retry).await
}

/// Deletes a source's dead letters.
#[utoipa::path(
    delete,
    path = "/api/v1/sources/{name}/dead-letters",
    params(("name" = String, Path)),
    responses((status = 200, description = "success", body = api::ClearedDeadLetters)),
)]
pub(crate) async fn delete(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    clear(call, Owner::Source, name, DeadLetterAction::Delete).await
}
