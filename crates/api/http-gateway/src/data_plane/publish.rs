//! `POST /topics/{topic}`: publishes a message through the same code path as an MQTT PUBLISH.

use crate::{
    config::{Dependencies, PublishLimits},
    data_plane::{
        context::{Worker, WriteLimits},
        publish_parameters::PublishParameters,
    },
    error_response::Problem,
    in_runtime::InRuntime,
    metrics::LIMITED_TOTAL,
    permits::Permit,
    request::{
        acting_client,
        authentication::{self, certificate_client_id, source_address},
        body,
        client_id_path::{BadClientId, percent_decoded},
        connection_number::default_client_id,
        visibility::limits_publishing,
    },
    response::uncached_response,
    route::{Route, topic_segment},
};
use actix_http::{
    Request, Response, StatusCode,
    header::{CONTENT_TYPE, HeaderName, HeaderValue},
};
use bytes::Bytes;
use rollcall_contracts::{Account, HttpPublisher, payload_and_property_bytes, wall_clock};
use rollcall_types::{ClientId, Message, MessageId, TopicNameError, check_topic_name, topic_levels};
use std::{pin::pin, sync::Arc};

/// Each message counts as at least this many bytes against the limit on in-flight payloads.
pub const MESSAGE_BYTES_MIN: usize = 1024;

const MESSAGE_ID: HeaderName = HeaderName::from_static("x-message-id");
const MATCHED: HeaderName = HeaderName::from_static("rollcall-matched");

/// The parts of a publish request that are known before its body is read.
struct PublishHead {
    publisher: HttpPublisher,
    topic: String,
    parameters: PublishParameters,
}

/// Checks a publish request, reads its payload and passes the message to the broker.
pub(crate) async fn handle(worker: &Worker, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let head = body::drain_on_error(check_publish_head(worker, request).await, request).await?;
    let (payload, _permit) = read_payload(&worker.write_limits, request).await?;
    let PublishHead { publisher, topic, parameters } = head;

    // The caller publishes under a client id, which must not belong to another user or to a device. This is checked
    // after the body is read, because a device can connect with that id during a slow upload.
    acting_client::check_client_id(&worker.deps, request, &publisher.account, &publisher.client_id).await?;

    let PublishParameters { qos, retain, properties, .. } = parameters;
    let message = Message { topic, payload, qos, retain, properties };
    validate_size(&message, worker.write_limits.publish)?;
    let message_id = publisher.message_id;

    // The response says whether a subscription matched, which can reveal that a device is online. A caller that may
    // see only some clients therefore does not get that header.
    let may_report_match = !limits_publishing(&worker.deps, &publisher.account);
    let future = pin!(worker.deps.data_plane.clone().publish(publisher, message));
    let outcome = InRuntime { runtime: &worker.deps.runtime, future }.await?;
    Ok(publish_response(message_id, may_report_match.then_some(outcome.matched)))
}

/// Reads the request body. The returned permit counts the body toward the limit on in-flight payload bytes until it is
/// dropped.
pub(super) async fn read_payload(limits: &WriteLimits, request: &mut Request) -> Result<(Vec<u8>, Permit), Problem> {
    let bytes_max = limits.publish.payload_bytes_max;
    let declared_bytes = body::declared_length(request.head().headers());

    // A body without `Content-Length` reserves the maximum payload size.
    let reserved_bytes = match declared_bytes {
        Some(length) => usize::try_from(length).unwrap_or(usize::MAX).min(bytes_max),
        None => bytes_max,
    };
    let permit = limits
        .payload_permits
        .try_acquire_many(reserved_bytes.max(MESSAGE_BYTES_MIN))
        .ok_or(Problem::TOO_MANY_PUBLISHES)?;

    let payload = body::read(request, bytes_max, Problem::PAYLOAD_TOO_LARGE).await.inspect_err(|problem| {
        if *problem == Problem::PAYLOAD_TOO_LARGE {
            record_limit_hit("payload_bytes_max");
        }
    })?;

    Ok((payload, permit))
}

/// Authenticates the publisher and validates the topic and parameters, before the body is read. The broker runs its
/// own checks later.
async fn check_publish_head(worker: &Worker, request: &Request) -> Result<PublishHead, Problem> {
    let account = authentication::authenticate_writer(&worker.deps, request, Route::Publish).await?;
    let topic = decode_topic(topic_segment(request.path()).unwrap_or_default(), worker.write_limits.publish)?;
    let parameters = PublishParameters::parse(request.uri().query(), worker.client_id_bytes_max)?;
    let publisher = publisher(&worker.deps, request, account, parameters.client_id.clone())?;
    Ok(PublishHead { publisher, topic, parameters })
}

/// Returns the identity under which an HTTP request publishes. Fails unless the policies allow the user to connect with
/// its client id.
///
/// Policies can refer to a client id, so every request gets one: the `client_id` parameter, else the common name of the
/// certificate that authenticated the request, else `http-<connection number>`.
pub(super) fn publisher(
    deps: &Dependencies,
    request: &Request,
    account: Arc<Account>,
    client_id: Option<ClientId>,
) -> Result<HttpPublisher, Problem> {
    let client_id = match client_id {
        Some(client_id) => client_id,
        None => {
            let from_certificate = certificate_client_id(request).and_then(|name| ClientId::new(name).ok());
            match from_certificate {
                Some(client_id) => client_id,
                None => ClientId::new(&default_client_id(request)).map_err(|_| BadClientId::TooLong)?,
            }
        }
    };

    acting_client::check_policies(deps, request, &account, &client_id)?;
    Ok(HttpPublisher { account, client_id, source: source_address(request), message_id: new_message_id() })
}

/// Percent-decodes a topic exactly once and validates it. A `+` is not decoded to a space, so it is rejected as a
/// wildcard.
fn decode_topic(raw: &str, limits: PublishLimits) -> Result<String, Problem> {
    let plus_is_space = false;
    // The decoder is shared with client ids, so it reports its errors as `BadClientId`.
    let topic = percent_decoded(raw, plus_is_space).map_err(|error| match error {
        BadClientId::NotUtf8 => Problem::bad_topic("the topic is not valid UTF-8"),
        _ => {
            Problem::bad_topic("the topic has an invalid percent-escape: % must be followed by two hexadecimal digits")
        }
    })?;
    validate_topic(&topic, limits)?;
    Ok(topic.into_owned())
}

/// Checks that the topic is a valid MQTT topic name within the configured limits.
pub fn validate_topic(topic: &str, limits: PublishLimits) -> Result<(), Problem> {
    check_topic_name(topic).map_err(|error| {
        Problem::bad_topic(match error {
            TopicNameError::Empty => "the topic is empty",
            TopicNameError::TooLong => "the topic is longer than 65535 bytes",
            TopicNameError::Null => "the topic contains U+0000",
            TopicNameError::Wildcard => "cannot publish to a topic that contains a wildcard (+ or #)",
        })
    })?;

    check_topic_limits(topic, limits).map_err(Problem::bad_topic)
}

/// Fails if the payload and the properties together exceed the maximum size of an MQTT packet.
pub fn validate_size(message: &Message, limits: PublishLimits) -> Result<(), Problem> {
    if payload_and_property_bytes(message) > limits.packet_bytes_max {
        record_limit_hit("packet_bytes_max");
        return Err(
            Problem::PAYLOAD_TOO_LARGE.with_detail("the payload and properties are larger than packet_bytes_max")
        );
    }
    Ok(())
}

/// Checks a topic name or filter against the limits that apply to MQTT clients. A limit of 0 is disabled.
pub fn check_topic_limits(topic: &str, limits: PublishLimits) -> Result<(), &'static str> {
    if limits.topic_bytes_max > 0 && topic.len() > limits.topic_bytes_max {
        record_limit_hit("topic_bytes_max");
        return Err("the topic is longer than topic_bytes_max");
    }

    if limits.topic_levels_max > 0 && topic_levels(topic) > limits.topic_levels_max {
        record_limit_hit("topic_levels_max");
        return Err("the topic has more levels than topic_levels_max");
    }

    Ok(())
}

/// Returns an id with 80 random bits, so that the gateway's workers need no shared counter.
pub fn new_message_id() -> MessageId {
    MessageId::new(wall_clock().unix_ms(), rand::random(), rand::random())
}

fn record_limit_hit(kind: &'static str) {
    metrics::counter!(LIMITED_TOTAL, "kind" => kind).increment(1);
}

/// Builds the success response, which has only headers. `matched` says whether any subscription matched the message,
/// and is `None` if the caller may not learn that.
fn publish_response(message_id: MessageId, matched: Option<bool>) -> Response<Bytes> {
    // `uncached_response` always sets a content type. This response has no body, so that header is removed again.
    let mut response = uncached_response(StatusCode::OK, "", Bytes::new());
    let headers = response.headers_mut();
    headers.remove(CONTENT_TYPE);

    // Hex digits are always a valid header value.
    if let Ok(id) = HeaderValue::from_str(&message_id.to_string()) {
        headers.insert(MESSAGE_ID, id);
    }

    if let Some(matched) = matched {
        headers.insert(MATCHED, HeaderValue::from_static(if matched { "true" } else { "false" }));
    }

    response
}
