//! Endpoints to list, read and delete retained messages.

use crate::{call::Call, condition, payloads::PayloadAccess};
use actix_http::{Response, StatusCode};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use futures_util::future::try_join_all;
use rollcall_api_model::{self as api, RetainedMessages};
use rollcall_cluster::AuditAction;
use rollcall_contracts::{ListedMessage, RetainedCursor, RetainedListing, TopicSelection};
use rollcall_http_gateway::{
    error_response::Problem,
    request::parameters::{BadParameter, Parameters},
    response::json,
};
use rollcall_types::{Message, MessageProperties, QoS, check_topic_filter, check_topic_name, split_shared};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::timeout;

/// The default and the maximum page size.
const PAGE_SIZES: (u64, u64) = (100, 1_000);
/// The number of messages that are deleted at once. It leaves capacity for publishers in the store's queues.
const CLEAR_BATCH_MAX: usize = 1_000;
/// A request to delete messages starts no further batch after this time.
const CLEAR_TIME_MAX: Duration = Duration::from_secs(2);
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);
const PARAMETERS: &[&str] = &["filter", "prefix", "limit", "cursor", "count"];
const UNKNOWN_PARAMETER_ERROR: &str =
    "unknown query parameter; valid parameters are filter, prefix, limit, cursor and count";
const CLEAR_PARAMETERS: &[&str] = &["filter", "prefix", "cursor"];
const UNKNOWN_CLEAR_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are filter, prefix and cursor";
const NO_FILTER_ERROR: &str =
    "filter is required; filter=%23 deletes the messages of all topics that do not start with $";
const INTERRUPTED_ERROR: &str =
    "a partition did not confirm in time; some messages may be deleted, and a retry is safe";
const LIMIT_ERROR: &str = "limit must be an integer from 1 to 1000";
const FILTER_ERROR: &str = "filter must be a valid topic filter, and not a shared subscription";

/// Lists the retained messages that match a topic filter, sorted by topic level.
#[utoipa::path(
    get,
    path = "/api/v1/retained",
    params(("filter" = Option<String>, Query, description = "a topic filter; the default is #"), ("prefix" = Option<String>, Query, description = "only topics that start with this prefix; if that starts with $, a wildcard matches it"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000), ("cursor" = Option<String>, Query, description = "the `cursor` value from the previous page"), ("count" = Option<bool>, Query, description = "also return `total`")),
    responses((status = 200, description = "success", body = RetainedMessages)),
)]
pub(crate) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let limit = parameters.number("limit", 1..=PAGE_SIZES.1, LIMIT_ERROR)?.unwrap_or(PAGE_SIZES.0);
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let is_counted = parameters.flag("count", "count must be true or false")?;
    let selection = select(parameters.get("filter").unwrap_or("#"), parameters.get("prefix"))?;

    let from = parse_cursor::<RetainedCursor>(parameters.get("cursor"))?;
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let page = read_page(call, selection, from, limit).await?;
    let cursor = page.next.as_ref().map(encode_cursor);
    let total = if is_counted {
        let counting = async { timeout(COUNT_TIMEOUT, call.deps.retained.count_selected(selection)).await };
        call.in_runtime(counting).await.ok().transpose()?
    } else {
        None
    };

    let payloads = call.payloads();
    let retained = page.messages.into_iter().map(|one| retained_response(&payloads, one)).collect();
    Ok(json(StatusCode::OK, &RetainedMessages { retained, cursor, total }))
}

/// Deletes the retained messages that match a topic filter, for up to about two seconds.
#[utoipa::path(
    delete,
    path = "/api/v1/retained",
    params(("filter" = String, Query, description = "a topic filter", min_length = 1), ("prefix" = Option<String>, Query, description = "only topics that start with this prefix; if that starts with $, a wildcard matches it"), ("cursor" = Option<String>, Query, description = "the `cursor` value from the previous response")),
    responses((status = 200, description = "success", body = api::RetainedCleared)),
)]
pub(crate) async fn clear(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), CLEAR_PARAMETERS, UNKNOWN_CLEAR_PARAMETER_ERROR)?;
    let filter = parameters.get("filter").ok_or(BadParameter::Invalid(NO_FILTER_ERROR))?;
    let selection = select(filter, parameters.get("prefix"))?;
    let mut from = parse_cursor::<RetainedCursor>(parameters.get("cursor"))?;
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;

    let detail = match selection.prefix {
        "" => "all matching topics".to_owned(),
        prefix => format!("all matching topics that start with {prefix:?}"),
    };
    call.record_audit(AuditAction::DeleteRetained, filter, &detail).await?;

    let interrupted = |_: Problem| Problem::not_applied(true).with_detail(INTERRUPTED_ERROR);
    let started = Instant::now();
    let mut deleted = 0;
    loop {
        let page = read_page(call, selection, from, CLEAR_BATCH_MAX).await.map_err(interrupted)?;
        try_join_all(page.messages.into_iter().map(|one| clear_topic(call, one.message.topic)))
            .await
            .map_err(interrupted)?;
        deleted += page.count;
        from = page.next;

        if from.is_none() || started.elapsed() >= CLEAR_TIME_MAX {
            return Ok(json(
                StatusCode::OK,
                &api::RetainedCleared { deleted, cursor: from.as_ref().map(encode_cursor) },
            ));
        }
    }
}

fn select<'a>(filter: &'a str, prefix: Option<&'a str>) -> Result<TopicSelection<'a>, BadParameter> {
    if check_topic_filter(filter).is_err() || split_shared(filter).is_some() {
        return Err(BadParameter::Invalid(FILTER_ERROR));
    }
    Ok(TopicSelection { filter, prefix: prefix.unwrap_or_default() })
}

fn retained_response(
    payloads: &PayloadAccess,
    ListedMessage { message, origin }: ListedMessage,
) -> api::RetainedMessage {
    let (stored_at, client_id) = origin.map(|origin| (origin.at_ms, origin.client_id)).unzip();
    api::RetainedMessage { message: payloads.show(message), stored_at, client_id }
}

fn parse_cursor<T: DeserializeOwned>(text: Option<&str>) -> Result<Option<T>, Problem> {
    text.map(|text| decode_cursor(text).ok_or(Problem::BAD_CURSOR)).transpose()
}

/// Encodes a position as an opaque cursor. A cursor grants no access, so a forged one is harmless.
fn encode_cursor<T: Serialize>(position: &T) -> String {
    URL_SAFE_NO_PAD.encode(serde_json::to_vec(position).unwrap_or_default())
}

fn decode_cursor<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

async fn read_page(
    call: &Call<'_>,
    selection: TopicSelection<'_>,
    from: Option<RetainedCursor>,
    limit: usize,
) -> Result<RetainedListing, Problem> {
    Ok(call.in_runtime(call.deps.retained.list(selection, from, limit)).await?)
}

async fn find(call: &Call<'_>, topic: &str) -> Result<ListedMessage, Problem> {
    check_topic_name(topic)
        .map_err(|_| Problem::bad_topic("the topic is empty, too long, or contains a wildcard or U+0000"))?;
    let page = read_page(call, TopicSelection { filter: topic, prefix: "" }, None, 1).await?;
    page.messages.into_iter().next().ok_or(Problem::NO_RETAINED)
}

/// Returns the retained message of one topic.
#[utoipa::path(
    get,
    path = "/api/v1/retained/{topic}",
    params(("topic" = String, Path, description = "the topic, URL-encoded as one path segment", min_length = 1)),
    responses((status = 200, description = "success", body = api::RetainedMessage)),
)]
pub(crate) async fn get(call: &Call<'_>, topic: &str) -> Result<Response<Bytes>, Problem> {
    Ok(json(StatusCode::OK, &retained_response(&call.payloads(), find(call, topic).await?)))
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
    clear_topic(call, topic.to_owned()).await?;
    Ok(condition::no_content())
}

async fn clear_topic(call: &Call<'_>, topic: String) -> Result<(), Problem> {
    let properties = MessageProperties::default();
    let empty = Message { topic, payload: Vec::new(), qos: QoS::AtLeastOnce, retain: true, properties };
    Ok(call.in_runtime(call.deps.retained.store_message(Arc::new(empty), "".into())).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_round_trips_and_other_input_is_rejected() {
        let cursor = RetainedCursor::after("a/ö\u{1}");
        assert_eq!(decode_cursor::<RetainedCursor>(&encode_cursor(&cursor)), Some(cursor));
        for text in ["", "x", "!", "e30"] {
            assert_eq!(decode_cursor::<RetainedCursor>(text), None, "{text}");
        }
    }
}
