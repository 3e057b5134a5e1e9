//! Endpoints to list, read and delete retained messages.

use crate::{call::Call, condition, messaging::message::message_response};
use actix_http::{Response, StatusCode};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use rollcall_api_model::{self as api, RetainedMessages};
use rollcall_cluster::AuditAction;
use rollcall_contracts::{RetainedPage, RetainedPosition};
use rollcall_http_gateway::{
    error_response::Problem,
    in_runtime::InRuntime,
    request::parameters::{BadParameter, Parameters},
    response::json,
};
use rollcall_types::{Message, MessageProperties, QoS, check_topic_filter, check_topic_name, split_shared};
use std::{pin::pin, sync::Arc};

/// The default and the maximum page size.
const PAGE_SIZES: (u64, u64) = (100, 1_000);
/// Maximum number of reads from the retained message store for one response page. Several may be needed, because the
/// `prefix` parameter may exclude most of the messages read.
const STORE_READS_MAX: usize = 16;
const PARAMETERS: &[&str] = &["filter", "prefix", "limit", "cursor"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are filter, prefix, limit and cursor";
const LIMIT_ERROR: &str = "limit must be an integer from 1 to 1000";
const FILTER_ERROR: &str = "filter must be a valid topic filter, and not a shared subscription";

/// Lists the retained messages that match a topic filter.
#[utoipa::path(
    get,
    path = "/api/v1/retained",
    params(("filter" = Option<String>, Query, description = "a topic filter; the default is #"), ("prefix" = Option<String>, Query, description = "only topics that start with this prefix"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000), ("cursor" = Option<String>, Query, description = "the `cursor` value from the previous page")),
    responses((status = 200, description = "success", body = RetainedMessages)),
)]
pub(crate) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse(call.query.as_deref(), PARAMETERS, true).map_err(|error| match error {
        BadParameter::Unknown => BadParameter::Invalid(UNKNOWN_PARAMETER_ERROR),
        other => other,
    })?;
    let limit = parameters.number("limit", 1..=PAGE_SIZES.1, LIMIT_ERROR)?.unwrap_or(PAGE_SIZES.0);
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let filter = parameters.get("filter").unwrap_or("#");
    if check_topic_filter(filter).is_err() || split_shared(filter).is_some() {
        return Err(BadParameter::Invalid(FILTER_ERROR).into());
    }
    let prefix = parameters.get("prefix").unwrap_or_default();
    let mut place = match parameters.get("cursor") {
        None => Some(RetainedPosition::default()),
        Some(text) => Some(decode_cursor(text).ok_or(Problem::BAD_CURSOR)?),
    };
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let mut retained = Vec::new();
    for _ in 0..STORE_READS_MAX {
        let Some(from) = place.take() else { break };
        let partition = from.partition;
        let RetainedPage { messages, next, .. } = read_page(call, filter, from).await?;
        let mut fitting = messages.into_iter().filter(|message| message.topic.starts_with(prefix));
        let room = limit - retained.len();
        retained.extend(fitting.by_ref().take(room));
        let is_cut = fitting.next().is_some();
        place = match retained.last() {
            Some(last) if is_cut => Some(RetainedPosition::after_topic(partition, &last.topic)),
            _ => next,
        };
        if retained.len() >= limit {
            break;
        }
    }
    let cursor = place.map(|place| encode_cursor(&place));
    Ok(json(
        StatusCode::OK,
        &RetainedMessages { retained: retained.into_iter().map(message_response).collect(), cursor },
    ))
}

/// Encodes a position as an opaque cursor. A cursor grants no access, so a forged one is harmless.
fn encode_cursor(place: &RetainedPosition) -> String {
    URL_SAFE_NO_PAD.encode(serde_json::to_vec(place).unwrap_or_default())
}

fn decode_cursor(text: &str) -> Option<RetainedPosition> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

async fn read_page(call: &Call<'_>, filter: &str, from: RetainedPosition) -> Result<RetainedPage, Problem> {
    let future = pin!(call.deps.retained.matching(filter, from));
    Ok(InRuntime { runtime: &call.deps.runtime, future }.await?)
}

async fn find(call: &Call<'_>, topic: &str) -> Result<Message, Problem> {
    check_topic_name(topic)
        .map_err(|_| Problem::bad_topic("the topic is empty, too long, or contains a wildcard or U+0000"))?;
    let page = read_page(call, topic, RetainedPosition::default()).await?;
    page.messages.into_iter().next().ok_or(Problem::NO_RETAINED)
}

/// Returns the retained message of one topic.
#[utoipa::path(
    get,
    path = "/api/v1/retained/{topic}",
    params(("topic" = String, Path, description = "the topic, URL-encoded as one path segment", min_length = 1)),
    responses((status = 200, description = "success", body = api::Message)),
)]
pub(crate) async fn get(call: &Call<'_>, topic: &str) -> Result<Response<Bytes>, Problem> {
    Ok(json(StatusCode::OK, &message_response(find(call, topic).await?)))
}

/// Deletes a retained message.
#[utoipa::path(
    delete,
    path = "/api/v1/retained/{topic}",
    params(("topic" = String, Path, description = "the topic, URL-encoded as one path segment", min_length = 1)),
    responses((status = 204, description = "success")),
)]
pub(crate) async fn delete(call: &Call<'_>, topic: &str) -> Result<Response<Bytes>, Problem> {
    find(call, topic).await?;
    call.record_audit(AuditAction::DeleteRetained, topic, "").await?;
    let cleared = Message {
        topic: topic.to_owned(),
        payload: Vec::new(),
        qos: QoS::AtLeastOnce,
        retain: true,
        properties: MessageProperties::default(),
    };
    let future = pin!(call.deps.retained.store_message(Arc::new(cleared)));
    InRuntime { runtime: &call.deps.runtime, future }.await?;
    Ok(condition::no_content())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::PartitionId;

    #[test]
    fn a_cursor_round_trips_and_other_input_is_rejected() {
        let place = RetainedPosition::after_topic(PartitionId(3), "a/ö\u{1}");
        assert_eq!(decode_cursor(&encode_cursor(&place)), Some(place));
        for text in ["", "x", "!", "e30"] {
            assert_eq!(decode_cursor(text), None, "{text}");
        }
    }
}
