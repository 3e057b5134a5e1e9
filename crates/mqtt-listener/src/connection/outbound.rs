//! The single path through which packets are sent to a client.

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

/// Encodes and writes packets after checking the gate.
pub(crate) struct Outbound {
    pub(crate) io: IoBoxed,
    pub(crate) wire: Wire,
    pub(crate) gate: Rc<Gate>,
    /// Whether a TLS or WebSocket filter is layered on the socket.
    has_filters: bool,
    /// The size of the last PUBLISH written; reset when write backpressure ends.
    last_message: Cell<usize>,
}

/// Why a packet was not sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NotSent {
    /// The socket is closed.
    Closed,
    /// The lease has expired or the claim has ended; the connection must close.
    Shut,
    /// The packet exceeds the maximum packet size of the client or of MQTT.
    TooLarge,
}

impl Outbound {
    pub(crate) fn new(io: IoBoxed, wire: Wire, gate: Rc<Gate>, transport: Transport) -> Self {
        Outbound { io, wire, gate, has_filters: transport != Transport::Tcp, last_message: Cell::new(0) }
    }

    pub(crate) fn connection(&self) -> Option<&Arc<Connection>> {
        self.gate.connection()
    }

    /// Returns the number of unsent bytes, before and after the filters.
    fn waiting_bytes(&self) -> usize {
        let behind = self.io.with_write_dst_buf(|pages| pages.len());
        // Without filters, both calls refer to the same buffer.
        let before = if self.has_filters { self.io.with_write_buf(|pages| pages.len()).unwrap_or(0) } else { 0 };
        before + behind
    }

    /// Returns true if more than `most` bytes of responses (packets other than PUBLISH) are unsent. No PUBLISH is
    /// written under backpressure, so all unsent bytes beyond the last PUBLISH count as responses.
    pub(crate) fn answers_exceed(&self, most: usize) -> bool {
        if !self.io.is_wr_backpressure() || self.io.is_closed() {
            self.last_message.set(0);
            return false;
        }
        self.waiting_bytes().saturating_sub(self.last_message.get()) > most
    }

    /// Sends one packet. For every packet, including CONNACK, checks that the socket is open, the lease is valid and
    /// the claim is not known to have ended.
    pub(crate) fn send(&self, outgoing: &Outgoing) -> Result<(), NotSent> {
        if self.io.is_closed() {
            return Err(NotSent::Closed);
        }
        // An AUTH before CONNACK needs no claim, because it does not confirm the connection.
        let may_send = match self.connection() {
            Some(connection) => connection.may_send(),
            None => matches!(outgoing, Outgoing::Auth(_)),
        };
        if !may_send {
            return Err(NotSent::Shut);
        }
        self.encode(outgoing, self.wire.protocol().unwrap_or(Protocol::V311))
    }

    /// Sends the final packet, if any: a rejection before there is a claim, or a DISCONNECT while the claim's lease is
    /// valid. A draining node adds a server reference. Returns true if a packet was written and must be flushed.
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
                // The server reference lists plain MQTT addresses, which TLS and WebSocket clients cannot use.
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

    /// Returns true if the TLS `close_notify` (RFC 8446, 6.1) and the WebSocket close frame should be sent. They are
    /// skipped while bytes are unsent, unless the client sent DISCONNECT, so that a dead client does not delay the
    /// release of its claim.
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
                // Check the size here, because the codec's own limit is a few bytes stricter than the client's.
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

    /// Returns true if a packet of this size is within the client's Maximum Packet Size.
    fn fits(&self, bytes: usize) -> bool {
        let most = self.wire.client_packet_bytes_max();
        most == 0 || u32::try_from(bytes).is_ok_and(|bytes| bytes <= most)
    }

    /// Returns the reason string for a rejection, if the client accepts reason strings and the packet still fits with
    /// it (MQTT-3.2.2-19 and similar rules).
    fn explanation(&self, outgoing: &Outgoing) -> Option<&'static str> {
        let why = reason::of(outgoing).filter(|_| self.wire.explains())?;
        self.fits(why.len() + reason::bytes_beside(outgoing)).then_some(why)
    }
}
