//! The single path through which packets are sent to a client. It checks that neither the incarnation nor the claim has
//! ended.

use crate::transport::{PacketTooLarge, Transport};
use rollcall_session::{ConnAck, DisconnectPacket, DisconnectPlan, Outgoing, ReasonCode};
use rollcall_types::Protocol;
use std::sync::Arc;

/// Why a packet was not sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SendError {
    /// The socket is closed.
    Closed,
    /// The incarnation or the claim has ended; the connection must close.
    GateClosed,
    /// The packet exceeds the maximum packet size of the client or of MQTT.
    TooLarge,
}

/// Encodes one packet for the next [`Transport::flush`]. For every packet, including CONNACK, checks that the socket is
/// open and that the connection may send.
#[inline]
pub(crate) fn send(transport: &mut impl Transport, outgoing: &Outgoing) -> Result<(), SendError> {
    if transport.is_closed() {
        return Err(SendError::Closed);
    }

    // An AUTH before CONNACK needs no claim, because it does not confirm the connection.
    let may_send = match transport.connection() {
        Some(connection) => connection.may_send(),
        None => matches!(outgoing, Outgoing::Auth(_)),
    };
    if !may_send {
        return Err(SendError::GateClosed);
    }

    let protocol = transport.protocol().unwrap_or(Protocol::V311);
    transport.encode(outgoing, protocol).map_err(|PacketTooLarge| SendError::TooLarge)
}

/// Sends the final packet, if any: a rejection before there is a claim, or a DISCONNECT while the claim's lease is
/// valid. A draining node adds a server reference. Returns true if a packet was written and must be flushed.
pub(crate) fn send_final_packet(
    transport: &mut impl Transport,
    ending: &DisconnectPlan,
    server_reference: Option<Arc<str>>,
) -> bool {
    let has_lease = transport.connection().is_none_or(|connection| connection.has_lease());
    if transport.is_closed() || !has_lease {
        return false;
    }

    let reason_string = ending.reason_string;
    let sent = match ending.disconnect_packet {
        DisconnectPacket::NoPacket => return false,
        DisconnectPacket::ConnAck(protocol, code) => {
            transport.encode(&Outgoing::ConnAck(Box::new(ConnAck::refused(code, reason_string))), protocol)
        }
        DisconnectPacket::Disconnect(code) => {
            use ReasonCode::{ServerMoved, ServerShuttingDown, UseAnotherServer};

            let is_draining = matches!(code, ServerShuttingDown | UseAnotherServer | ServerMoved);

            // The server reference lists plain MQTT addresses, which TLS, WebSocket and QUIC clients cannot use.
            let server_reference = if is_draining && transport.is_plain_tcp() { server_reference } else { None };
            let disconnect = |server_reference| Outgoing::Disconnect { code, server_reference, reason_string };
            match transport.encode(&disconnect(server_reference), Protocol::V5) {
                Err(PacketTooLarge) => transport.encode(&disconnect(None), Protocol::V5),
                sent => sent,
            }
        }
    };

    transport.flush();
    sent.is_ok()
}
