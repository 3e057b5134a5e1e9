//! The endpoint that streams the MQTT packets of a client or a topic filter from all nodes.

use super::live_stream::LiveStream;
use crate::{
    call::Call,
    messaging::message::{payload_fields, payload_prefix},
    node_names::NodeNames,
};
use actix_http::{Request, Response};
use rollcall_api_model::PacketLine;
use rollcall_contracts::{PacketFilter, TRACED_PAYLOAD_BYTES_MAX, TracedPacket};
use rollcall_http_gateway::{
    body::Body,
    data_plane::publish::check_topic_limits,
    error_response::Problem,
    request::{
        body,
        parameters::{BadParameter, Parameters, query_client_id},
    },
};
use rollcall_types::{CLIENT_ID_BYTES_MAX, NodeId, check_topic_filter, split_shared};
use std::{sync::Arc, time::Duration};

const SECONDS_DEFAULT: u64 = 60;
const SECONDS_MAX: u64 = 3600;
const PARAMETERS: &[&str] = &["client_id", "topic", "seconds"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are client_id, topic and seconds";
const TOPIC_ERROR: &str = "topic must be a valid topic filter, such as fleet/+/state or fleet/#, and not a shared \
                           subscription";

fn packet_line((node, packet): (Option<NodeId>, TracedPacket), names: &NodeNames) -> PacketLine {
    let shown = packet.payload.map(|payload| payload_prefix(&payload, TRACED_PAYLOAD_BYTES_MAX).to_vec());
    let (payload, payload_base64) = shown.map(payload_fields).unwrap_or_default();
    PacketLine {
        at: packet.at_ms,
        node: names.node_name(node),
        client_id: packet.client_id,
        address: packet.address,
        direction: String::from(if packet.is_inbound { "in" } else { "out" }),
        packet: packet.packet,
        summary: packet.summary,
        topic: packet.topic,
        payload,
        payload_base64,
    }
}

/// Streams the MQTT packets that match a client id, a topic filter or both, from all nodes.
#[utoipa::path(
    get,
    path = "/api/v1/trace",
    params(("client_id" = Option<String>, Query, description = "only packets of this client; required without `topic`"), ("topic" = Option<String>, Query, description = "only packets whose topic matches this filter; required without `client_id`"), ("seconds" = Option<u32>, Query, description = "the duration of the trace; the default is 60", minimum = 1, maximum = 3600)),
    responses((status = 200, description = "a stream of JSON Lines with packets and notices; empty lines are heartbeats", body = String, content_type = "application/x-ndjson")),
)]
pub(crate) async fn stream(call: &Call<'_>, request: &mut Request) -> Result<Response<Body>, Problem> {
    body::ignore(request).await?;
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let seconds = parameters.number("seconds", 1..=SECONDS_MAX, "seconds must be an integer from 1 to 3600")?;
    let seconds = seconds.unwrap_or(SECONDS_DEFAULT);

    // The configured length limit does not apply: a trace should show the CONNECT that exceeds it.
    let client_id = query_client_id(call.query.as_deref(), CLIENT_ID_BYTES_MAX)?.map(|id| id.as_str().to_owned());
    let topic = parameters.get("topic");
    if topic.is_some_and(|topic| check_topic_filter(topic).is_err() || split_shared(topic).is_some()) {
        return Err(BadParameter::Invalid(TOPIC_ERROR).into());
    }

    check_topic_limits(topic.unwrap_or_default(), call.worker.write_limits.publish).map_err(BadParameter::Invalid)?;

    let subject = match (&client_id, topic) {
        (Some(client_id), Some(topic)) => format!("client {client_id} and topic {topic}"),
        (Some(client_id), None) => format!("client {client_id}"),
        (None, Some(topic)) => format!("topic {topic}"),
        (None, None) => return Err(BadParameter::Invalid("a trace needs client_id, topic or both").into()),
    };

    let stream = LiveStream {
        started: format!("Tracing {subject} for {seconds} s."),
        audit: ("(packet trace)", subject),
        duration: Some(Duration::from_secs(seconds)),
        to_line: packet_line,
    };

    let filter = PacketFilter { client_id, topic: topic.map(str::to_owned) };
    stream.open(call, request, Arc::clone(&call.deps.diagnostics).trace_packets(filter)).await
}
