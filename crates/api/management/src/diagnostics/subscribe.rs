//! The endpoint that subscribes to a topic filter and streams its messages. As for an operator's publish, policies do
//! not apply.

use super::live_stream::LiveStream;
use crate::{
    call::Call,
    messaging::{message::message_response, subscriptions::qos_from_number},
};
use actix_http::{Request, Response};
use rollcall_api_model::MessageLine;
use rollcall_contracts::wall_clock;
use rollcall_http_gateway::{
    body::Body,
    data_plane::publish::check_topic_limits,
    error_response::Problem,
    request::{
        body,
        parameters::{BadParameter, Parameters},
    },
};
use rollcall_types::{QoS, check_topic_filter};
use std::sync::Arc;

const PARAMETERS: &[&str] = &["filter", "qos"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are filter and qos";
const FILTER_ERROR: &str = "filter is required and must be a valid topic filter, such as fleet/+/state or fleet/#; \
                            URL-encode + as %2B and # as %23";

/// Subscribes to a topic filter, and streams its retained messages and then its new messages.
#[utoipa::path(
    get,
    path = "/api/v1/subscribe",
    params(("filter" = String, Query, description = "a topic filter", min_length = 1), ("qos" = Option<u8>, Query, description = "the maximum QoS; the default is 1", minimum = 0, maximum = 2)),
    responses((status = 200, description = "a stream of JSON Lines with messages and notices; empty lines are heartbeats", body = String, content_type = "application/x-ndjson")),
)]
pub(crate) async fn stream(call: &Call<'_>, request: &mut Request) -> Result<Response<Body>, Problem> {
    body::ignore(request).await?;
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let filter = parameters.get("filter").filter(|filter| check_topic_filter(filter).is_ok());
    let filter = filter.ok_or(BadParameter::Invalid(FILTER_ERROR))?;
    check_topic_limits(filter, call.worker.write_limits.publish).map_err(BadParameter::Invalid)?;

    let qos = parameters.number("qos", 0..=2, "qos must be 0, 1 or 2")?;
    let qos = qos.and_then(|level| qos_from_number(u8::try_from(level).ok()?)).unwrap_or(QoS::AtLeastOnce);
    let stream = LiveStream {
        audit: ("(live subscription)", filter.to_owned()),
        started: match rollcall_contracts::filter_advice(filter) {
            Some(advice) => format!("Subscribed to {filter}, but {advice}."),
            None => format!("Subscribed to {filter}."),
        },
        duration: None,
        to_line: |message, _| MessageLine { at: wall_clock().unix_ms(), message: message_response(message) },
    };

    stream.open(call, request, Arc::clone(&call.deps.diagnostics).subscribe(filter.to_owned(), qos)).await
}
