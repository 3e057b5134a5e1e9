//! The one door through which packets leave for a client.

use crate::{
    config::Transport,
    translate::{self, reason},
    transport::socket::Gate,
    wire::{self, Wire},
};
use ntex::{codec::Encoder, io::IoBoxed, util::BytePages};
use rollcall_broker::Connection;
use rollcall_session::{ConnAck, Ending, Farewell, Outgoing, ReasonCode};
use rollcall_types::{DisconnectReason, Protocol};
use std::{cell::Cell, rc::Rc, sync::Arc};

/// Writes packets, if the gate lets them.
pub(crate) struct Outbound {
    pub(crate) io: IoBoxed,
    pub(crate) wire: Wire,
    pub(crate) gate: Rc<Gate>,
    /// TLS or WebSocket lie between the packets and the socket.
    has_filters: bool,
    /// Bytes of the message sent last, until it is on its way.
    last_message: Cell<usize>,
}

/// Why a packet was not sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NotSent {
    /// The socket is closed.
    Closed,
    /// The gate is shut: only the close is left.
    Shut,
    /// The packet does not fit what the client, or MQTT, can take.
    TooLarge,
}

impl Outbound {
    pub(crate) fn new(io: IoBoxed, wire: Wire, gate: Rc<Gate>, transport: Transport) -> Self {
        Outbound { io, wire, gate, has_filters: transport != Transport::Tcp, last_message: Cell::new(0) }
    }

    pub(crate) fn connection(&self) -> Option<&Arc<Connection>> {
        self.gate.connection()
    }

    /// Bytes that wait to be written, in front of the filters and behind them.
    fn waiting_bytes(&self) -> usize {
        let behind = self.io.with_write_dst_buf(|pages| pages.len());
        // Without filters both are one.
        let before = if self.has_filters { self.io.with_write_buf(|pages| pages.len()).unwrap_or(0) } else { 0 };
        before + behind
    }

    /// Whether more than so many bytes wait that are no message. None is sent while another one waits, so that all beyond
    /// the last one are answers to the client.
    pub(crate) fn answers_exceed(&self, most: usize) -> bool {
        if !self.io.is_wr_backpressure() || self.io.is_closed() {
            self.last_message.set(0);
            return false;
        }
        self.waiting_bytes().saturating_sub(self.last_message.get()) > most
    }

    /// Sends one packet. Socket open, lease valid, no end of the claim seen: looked at here, for each packet, CONNACK
    /// included.
    pub(crate) fn send(&self, outgoing: &Outgoing) -> Result<(), NotSent> {
        if self.io.is_closed() {
            return Err(NotSent::Closed);
        }
        // An AUTH before CONNACK promises nothing and belongs to no claim.
        let may_send = match self.connection() {
            Some(connection) => connection.may_send(),
            None => matches!(outgoing, Outgoing::Auth(_)),
        };
        if !may_send {
            return Err(NotSent::Shut);
        }
        self.encode(outgoing, self.wire.protocol().unwrap_or(Protocol::V311))
    }

    /// Sends the last packet, if there is one and it may go out: a refusal before there is a claim, or the DISCONNECT of
    /// a claim whose lease is valid. A node that drains says where else to connect. True when bytes wait to be flushed.
    pub(crate) fn farewell(&self, ending: &Ending, elsewhere: Option<Arc<str>>) -> bool {
        let has_lease = self.connection().is_none_or(|connection| connection.has_lease());
        if self.io.is_closed() || !has_lease {
            return false;
        }
        let why = ending.why;
        let sent = match ending.farewell {
            Farewell::Silent => return false,
            Farewell::ConnAck(protocol, code) => {
                self.encode(&Outgoing::ConnAck(Box::new(ConnAck::refused(code, why))), protocol)
            }
            Farewell::Disconnect(code) => {
                use ReasonCode::{ServerMoved, ServerShuttingDown, UseAnotherServer};
                let drains = matches!(code, ServerShuttingDown | UseAnotherServer | ServerMoved);
                // The other nodes' addresses are those of plain MQTT, which serve no client of TLS or WebSocket.
                let server_reference = elsewhere.filter(|_| drains && !self.has_filters);
                let goodbye = |server_reference| Outgoing::Disconnect { code, server_reference, why };
                match self.encode(&goodbye(server_reference), Protocol::V5) {
                    Err(NotSent::TooLarge) => self.encode(&goodbye(None), Protocol::V5),
                    sent => sent,
                }
            }
        };
        sent.is_ok()
    }

    /// Whether to send the TLS `close_notify` (RFC 8446, 6.1) and the WebSocket close frame. They are skipped behind unsent
    /// bytes unless the client disconnected itself, so that a dead client does not delay the release of its claim.
    pub(crate) fn can_close_layers(&self, reason: DisconnectReason) -> bool {
        self.has_filters
            && !self.io.is_closed()
            && self.connection().is_none_or(|connection| connection.has_lease())
            && (reason.is_said_by_client() || self.waiting_bytes() == 0)
    }

    fn encode(&self, outgoing: &Outgoing, protocol: Protocol) -> Result<(), NotSent> {
        if let Outgoing::Publish(publish) = outgoing {
            let most = self.wire.client_packet_bytes_max();
            let written = self.io.with_write_buf(|buf| {
                let before = buf.len();
                let written = translate::publish::write(publish, protocol, most, buf);
                if written {
                    self.last_message.set(buf.len() - before);
                }
                written
            });
            return match written {
                Ok(true) => Ok(()),
                Ok(false) => Err(NotSent::TooLarge),
                Err(_) => Err(NotSent::Closed),
            };
        }
        match protocol {
            Protocol::V5 => {
                let why = self.explanation(outgoing);
                if why.is_none()
                    && let Some(bytes) = wire::short_form(outgoing)
                {
                    if !self.fits(bytes.len()) {
                        return Err(NotSent::TooLarge);
                    }
                    return self.io.encode_slice(&bytes).map_err(|_| NotSent::Closed);
                }
                let item = translate::v5::encodable(outgoing, why).ok_or(NotSent::TooLarge)?;
                // Measured here: the codec's own bound is a few bytes short of what the client allows.
                let mut packet = BytePages::default();
                self.wire.v5.encodev(item, &mut packet).map_err(|_| NotSent::TooLarge)?;
                if !self.fits(packet.len()) {
                    return Err(NotSent::TooLarge);
                }
                self.io.with_write_buf(|buf| packet.move_to(buf)).map_err(|_| NotSent::Closed)
            }
            Protocol::V31 | Protocol::V311 => {
                let item = translate::v3::encodable(outgoing, protocol).ok_or(NotSent::TooLarge)?;
                self.io.encode(item, &self.wire.v3).map_err(|_| NotSent::TooLarge)
            }
        }
    }

    /// Whether the client takes packets of so many bytes.
    fn fits(&self, bytes: usize) -> bool {
        let most = self.wire.client_packet_bytes_max();
        most == 0 || u32::try_from(bytes).is_ok_and(|bytes| bytes <= most)
    }

    /// The reason string of a packet: of a refusal, for a client that wants it, if there is room (MQTT-3.2.2-19 and the
    /// like).
    fn explanation(&self, outgoing: &Outgoing) -> Option<&'static str> {
        let why = reason::of(outgoing).filter(|_| self.wire.explains())?;
        self.fits(why.len() + reason::bytes_beside(outgoing)).then_some(why)
    }
}
