//! Explains to operators why a packet was invalid or exceeded a limit.

use crate::{
    connection::packet_trace::PacketTracer,
    transport::{PacketStart, Transport},
};
use rollcall_broker::Denial;
use rollcall_contracts::RefusedAction;
use rollcall_session::{ClientLimit, Connection, DisconnectPlan};
use rollcall_types::{DisconnectReason, Message};

/// Call it before the socket closes, while an undecodable packet's header is still in the read buffer.
pub(crate) fn describe_violation(
    transport: &impl Transport,
    session: &Connection,
    exceeded_limit: Option<ClientLimit>,
    ending: &DisconnectPlan,
) -> Option<Denial> {
    if ending.reason != DisconnectReason::ProtocolError {
        return None;
    }

    let is_open = transport.connection().is_some();
    let action = if is_open { RefusedAction::Packet } else { RefusedAction::Connect };

    let limits = session.limits();
    let problem = ending.reason_string;
    let exceeded = |limit: ClientLimit, max: usize| format!("{problem} (limits.{} is {max})", limit.name());
    let (code, topic, why) = match exceeded_limit {
        Some(ClientLimit::PacketBytes) => {
            let PacketStart { bytes, topic } = transport.peek_packet()?;
            let packet = topic.as_ref().map_or("a packet".to_owned(), |topic| format!("a PUBLISH to {topic:?}"));
            let max = limits.packet_bytes_max;
            let why = format!("packet too large: {packet} has {bytes} bytes, and limits.packet_bytes_max is {max}");
            ("packet_too_large", topic, why)
        }
        Some(limit @ ClientLimit::PayloadBytes) => {
            ("packet_too_large", None, exceeded(limit, limits.payload_bytes_max as usize))
        }
        Some(limit @ ClientLimit::TopicBytes) => ("protocol_error", None, exceeded(limit, limits.topic_bytes_max)),
        Some(limit @ ClientLimit::TopicLevels) => ("protocol_error", None, exceeded(limit, limits.topic_levels_max)),
        _ if !is_open => return None,
        _ if problem.is_empty() => ("protocol_error", None, "the received data is not valid MQTT".to_owned()),
        _ => {
            let topic = buffered_wildcard_topic(transport);
            let why =
                topic.as_ref().map(|topic| format!("cannot publish to {topic:?}: a topic must not contain + or #"));
            ("protocol_error", topic, why.unwrap_or_else(|| problem.to_owned()))
        }
    };

    Some(Denial::new(action, code, topic.as_deref(), why))
}

fn buffered_wildcard_topic(transport: &impl Transport) -> Option<String> {
    transport.peek_packet()?.topic.filter(|topic| topic.contains(['+', '#']))
}

/// Records a message that is discarded because the client does not accept a packet of its size (MQTT-3.1.2-25).
pub(crate) fn record_oversized_delivery(transport: &impl Transport, tracer: &PacketTracer<'_>, message: &Message) {
    let Some(connection) = transport.connection() else { return };
    let topic = &message.topic;
    let max = transport.client_packet_bytes_max();
    let why = format!(
        "a message on {:?} with {} bytes of payload was discarded, because the client's Maximum Packet Size is {max}",
        &topic[..topic.floor_char_boundary(PacketStart::TOPIC_BYTES_MAX)],
        message.payload.len()
    );

    if tracer.broker.packet_traces.is_active() {
        tracer.record(false, "DROPPED", &[topic], None, || why.clone());
    }

    let denial = Denial::new(RefusedAction::Packet, "too_large_for_client", Some(topic), why);
    tracer.broker.refusals.record_for(connection, denial);
}
