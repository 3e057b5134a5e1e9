//! Explains to operators why a client was disconnected for a packet that is invalid or exceeds a limit.

use crate::{connection::Engine, wire::OversizedPacket};
use rollcall_broker::Denial;
use rollcall_contracts::RefusedAction;
use rollcall_session::{ClientLimit, DisconnectPlan};
use rollcall_types::DisconnectReason;

impl Engine {
    /// Call it before the socket closes, while an oversized packet's header is still in the read buffer.
    pub(crate) fn describe_violation(&self, ending: &DisconnectPlan) -> Option<Denial> {
        if ending.reason != DisconnectReason::ProtocolError {
            return None;
        }
        let is_open = self.outbound.connection().is_some();
        let action = if is_open { RefusedAction::Packet } else { RefusedAction::Connect };
        let (limits, problem) = (self.session.limits(), ending.reason_string);
        let exceeded = |limit: ClientLimit, max: usize| format!("{problem} (limits.{} is {max})", limit.name());
        let (code, topic, why) = match self.exceeded_limit {
            Some(ClientLimit::PacketBytes) => {
                let OversizedPacket { bytes, topic } =
                    self.outbound.io.with_read_buf(|buf| OversizedPacket::peek(buf))?;
                let packet = topic.as_ref().map_or("a packet".to_owned(), |topic| format!("a PUBLISH to {topic:?}"));
                let max = limits.packet_bytes_max;
                let why = format!("packet too large: {packet} has {bytes} bytes, and limits.packet_bytes_max is {max}");
                ("packet_too_large", topic, why)
            }
            Some(limit @ ClientLimit::PayloadBytes) => {
                ("packet_too_large", None, exceeded(limit, limits.payload_bytes_max as usize))
            }
            Some(limit @ ClientLimit::TopicBytes) => ("protocol_error", None, exceeded(limit, limits.topic_bytes_max)),
            Some(limit @ ClientLimit::TopicLevels) => {
                ("protocol_error", None, exceeded(limit, limits.topic_levels_max))
            }
            _ if !is_open => return None,
            _ if problem.is_empty() => ("protocol_error", None, "the received data is not valid MQTT".to_owned()),
            _ => ("protocol_error", None, problem.to_owned()),
        };
        Some(Denial::new(action, code, topic.as_deref(), why))
    }
}
