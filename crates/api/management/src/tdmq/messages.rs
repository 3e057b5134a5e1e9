//! The actions that publish a message or search the message history.

use super::{
    ActionResult,
    context::{Context, encoded},
    error::ApiError,
    parameters::{Paging, Parameters},
};
use crate::integration::run;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use jiff::Timestamp;
use rollcall_api_model as api;
use rollcall_contracts::filter_matches;
use rollcall_resources::integration::HistoryQuery;
use rollcall_types::{Record, check_topic_filter, check_topic_name};
use serde_json::{Value, json};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// The first topic level of a message that is addressed to a client.
const POINT_TO_POINT_ROOT: &str = "management";
const BY_TOPIC_DEFAULT: usize = 100;
const BY_TOPIC_MAX: usize = 1024;
/// A list stops counting at this many messages, and no page can go beyond it.
const LISTED_MAX: usize = 10_000;
const RECORDS_PER_PAGE: usize = 1000;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn publish(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let retain = parameters.optional("Retain")?.unwrap_or(false);
    let topic = match (parameters.optional_text("TargetTopic")?, parameters.optional_text("TargetClientId")?) {
        (Some(topic), None) => topic,
        (None, Some(client_id)) if !retain => format!("{POINT_TO_POINT_ROOT}/p2p/{client_id}"),
        (None, None) => return Err(ApiError::missing("TargetTopic or TargetClientId")),
        _ => return Err(ApiError::invalid("TargetClientId cannot be combined with TargetTopic or Retain")),
    };

    let is_base64 = match parameters.optional_text("Encoding")?.as_deref() {
        None | Some("plain") => false,
        Some("base64") => true,
        Some(_) => return Err(ApiError::invalid("Encoding must be plain or base64")),
    };

    let qos = parameters.optional("Qos")?.unwrap_or(1_u8);
    let payload = parameters.required::<String>("Payload")?;
    let (payload, payload_base64) = if is_base64 { (None, Some(payload)) } else { (Some(payload), None) };
    let message = api::GivenMessage { topic, payload, payload_base64, qos, retain, ..Default::default() };
    context.post("messages", &message).await.map(|_| json!({}))
}

/// Returns up to `limit` matching messages, oldest first, as `show` renders them.
async fn search(
    context: &Context<'_>,
    filter: String,
    (from_ms, to_ms): (u64, u64),
    limit: usize,
    show: impl Fn(usize, &Record) -> Value,
) -> Result<Vec<Value>, ApiError> {
    if check_topic_filter(&filter).is_err() || from_ms > to_ms {
        return Err(ApiError::invalid("Topic must be a valid topic, and StartTime must not be after EndTime"));
    }

    let matches = Arc::new(move |record: &Record| filter_matches(&filter, &record.message.topic));
    let mut found = Vec::new();
    let mut cursor = None;
    let began = Instant::now();
    while found.len() < limit {
        if began.elapsed() > SEARCH_TIMEOUT {
            return Err(ApiError::new("LimitExceeded", "the search did not finish in time; narrow the time range"));
        }

        let limit = (limit - found.len()).min(RECORDS_PER_PAGE);
        let query = HistoryQuery { from_ms, to_ms, filter: matches.clone(), newest_first: false, cursor, limit };
        let page = run(&context.call, context.call.deps.integration.messages(query)).await?;
        page.items.iter().for_each(|record| found.push(show(found.len(), record)));
        cursor = page.next;

        if cursor.is_none() {
            break;
        }
    }

    Ok(found)
}

pub(super) async fn by_topic(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    if parameters.optional_text("FilterExpression")?.is_some() {
        let message = "jq expressions are not supported; use GET /api/v1/messages?where= with an SQL condition";
        return Err(ApiError::new("UnsupportedOperation", message));
    }

    let limit = parameters.optional("MaxNumber")?.unwrap_or(BY_TOPIC_DEFAULT);
    if limit > BY_TOPIC_MAX {
        return Err(ApiError::invalid(format!("MaxNumber must be at most {BY_TOPIC_MAX}")));
    }

    let show = |_, record: &Record| {
        json!({
            "MessageId": record.id.to_string(),
            "ClientId": record.client_id.as_str(),
            "Qos": (record.message.qos as u8).to_string(),
            "StoreTimestamp": record.id.time().unix_ms(),
            "OriginTopic": record.message.topic,
        })
    };

    let times = (parameters.required("StartTime")?, u64::MAX);
    Ok(json!({"Data": search(context, parameters.text("Topic")?, times, limit, show).await?}))
}

pub(super) async fn list(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let root = parameters.text("Topic")?;
    let paging @ Paging { offset, limit } = parameters.paging()?;
    if offset + limit > LISTED_MAX || check_topic_name(&root).is_err() {
        return Err(ApiError::invalid(format!(
            "Topic must have no wildcard, and Offset plus Limit must be at most {LISTED_MAX}"
        )));
    }

    let show = |position, record: &Record| match (offset..offset + limit).contains(&position) {
        false => Value::Null,
        true => json!({
            "MsgId": record.id.to_string(),
            "ProducerAddr": &*record.address,
            "ProduceTime": utc_time(record.id.time().unix_ms()),
            "SubTopic": record.message.topic.strip_prefix(&root).map(|rest| rest.strip_prefix('/').unwrap_or(rest)),
            "Qos": (record.message.qos as u8).to_string(),
        }),
    };

    let times = (parameters.required("StartTime")?, parameters.required("EndTime")?);
    let mut output = paging.page(search(context, format!("{root}/#"), times, LISTED_MAX, show).await?, |item| item);

    // Every request searches again, so the id only has to be returned.
    output["TaskRequestId"] =
        json!(parameters.optional_text("TaskRequestId")?.unwrap_or_else(|| context.now_ms().to_string()));
    Ok(output)
}

fn utc_time(unix_ms: u64) -> Option<String> {
    let time = Timestamp::from_millisecond(i64::try_from(unix_ms).ok()?).ok()?;
    Some(time.strftime("%F %T").to_string())
}

pub(super) async fn details(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let api::Record { id, at, client_id, message, .. } =
        context.get(&format!("messages/{}", encoded(&parameters.text("MessageId")?))).await?;
    require_payload(&message)?;

    let fields = json!({
        "MessageId": id,
        "Body": message.payload.as_ref().or(message.payload_base64.as_ref()),
        "StoreTimestamp": at,
        "ClientId": client_id,
        "Qos": message.qos.to_string(),
        "OriginTopic": message.topic,
        "Retain": message.retain,
    });

    Ok(show_properties(fields, &message))
}

/// This API has no field that marks a hidden payload, so its caller would take it for an empty one.
pub(super) fn require_payload(message: &api::Message) -> Result<(), ApiError> {
    if !message.payload_hidden {
        return Ok(());
    }

    let topic = &message.topic;
    let why = format!("reading this payload needs role operator, or a policy that allows sub on {topic:?}");
    Err(ApiError::new("UnauthorizedOperation", why))
}

pub(super) fn payload_base64(message: &api::Message) -> Option<String> {
    message.payload.as_ref().map(|text| STANDARD.encode(text)).or_else(|| message.payload_base64.clone())
}

/// Adds the MQTT 5 properties of a message from `/api/v1` to the output.
pub(super) fn show_properties(mut output: Value, message: &api::Message) -> Value {
    let properties = &message.properties;
    output["ContentType"] = json!(properties.content_type);
    output["ResponseTopic"] = json!(properties.response_topic);
    output["CorrelationData"] = json!(properties.correlation_data_base64);
    output["MessageExpiryInterval"] = json!(properties.message_expiry_interval);
    output["PayloadFormatIndicator"] = json!(properties.payload_format_indicator);

    let user = properties.user_properties.iter();
    output["UserProperties"] = user.map(|one| json!({"Key": one.name, "Value": one.value})).collect();
    output
}
