//! Encodes packets for a client, and accounts for those that it has not read yet.

use crate::{
    stream::write_batch::{Output, WriteBatch},
    translate::{self, reason},
    transport::gate::Gate,
    wire::{self, WireCodec},
};
use ntex::{
    codec::Encoder,
    io::IoBoxed,
    util::{BytePages, ByteString},
};
use rollcall_broker::LocalDelivery;
use rollcall_mqtt_driver::PacketTooLarge;
use rollcall_session::{ChargedBytes, Outgoing};
use rollcall_types::{DisconnectReason, Protocol};
use std::{cell::Cell, rc::Rc, task::Context};

/// Encodes and writes packets to a client.
pub(crate) struct Outbound {
    pub(crate) io: IoBoxed,
    pub(crate) wire: WireCodec,
    pub(crate) gate: Rc<Gate>,
    /// Whether a TLS or WebSocket filter is layered on the socket.
    has_filters: bool,
    is_quic: bool,
    /// The size of the last PUBLISH written; reset when write backpressure ends.
    last_publish_bytes: Cell<usize>,
    batch: WriteBatch,
    /// Set while bytes wait for the client.
    buffer_charge: Option<ChargedBytes>,
}

impl Outbound {
    pub(crate) fn new(io: IoBoxed, wire: WireCodec, gate: Rc<Gate>, has_filters: bool, is_quic: bool) -> Self {
        Outbound {
            io,
            wire,
            gate,
            has_filters,
            is_quic,
            last_publish_bytes: Cell::new(0),
            batch: WriteBatch::default(),
            buffer_charge: None,
        }
    }

    pub(crate) fn is_plain_tcp(&self) -> bool {
        !self.has_filters && !self.is_quic
    }

    #[inline]
    fn batch_and_output(&mut self) -> (&mut WriteBatch, Output<'_>) {
        let direct = self.is_plain_tcp().then_some(&self.gate);
        (&mut self.batch, Output { io: &self.io, direct })
    }

    fn unsent_bytes(&self) -> usize {
        self.buffered_bytes() + self.batch.deferred_bytes()
    }

    /// Returns the number of bytes in the write buffers on both sides of the TLS or WebSocket layer.
    fn buffered_bytes(&self) -> usize {
        let behind = self.io.with_write_dst(|pages| pages.len());
        // Without TLS or WebSocket there is only one write buffer, which must not be counted twice.
        let before = if self.has_filters { self.io.with_write_src(|pages| pages.len()).unwrap_or(0) } else { 0 };
        before + behind
    }

    /// Returns true if more than `max` bytes of responses (packets other than PUBLISH) are unsent. No PUBLISH is
    /// written under backpressure, so all unsent bytes beyond the last PUBLISH count as responses.
    #[inline]
    pub(crate) fn unsent_responses_exceed(&self, max: usize) -> bool {
        if !self.io.is_wr_backpressure() || !self.io.is_active() {
            self.last_publish_bytes.set(0);
            return false;
        }
        self.unsent_bytes().saturating_sub(self.last_publish_bytes.get()) > max
    }

    /// Passes the encoded packets to the transport. Call it before the connection's task waits.
    pub(crate) fn flush(&mut self) {
        self.wire.report_traffic();

        let (batch, output) = self.batch_and_output();
        batch.flush(output);
    }

    /// Counts what a slow client has not read yet toward the node's queue memory.
    #[inline]
    pub(crate) fn update_memory_charge(&mut self, local: &LocalDelivery, cx: &Context<'_>) {
        drop(self.buffer_charge.take());
        if self.gate.poll_writable(cx).is_pending() || self.io.is_wr_backpressure() {
            self.buffer_charge = Some(self.charge_unsent(local));
        }
    }

    #[cold]
    fn charge_unsent(&mut self, local: &LocalDelivery) -> ChargedBytes {
        // A single page has been shrunk to its contents. Several pages may each be nearly empty.
        let page_count = self.io.with_write_dst(|pages| pages.num_pages());
        let mut bytes = self.buffered_bytes();
        if page_count > 1 {
            bytes = bytes.max(page_count * self.io.cfg().write_size().capacity());
        }

        if let Some((delivery, response_bytes)) = self.batch.partial_mut() {
            local.large_messages.share(delivery);
            bytes += response_bytes;
        }
        local.memory.charge_bytes(bytes)
    }

    /// Continues a partly written PUBLISH. Call it whenever write backpressure may have ended.
    #[inline]
    pub(crate) fn resume(&mut self) {
        if self.batch.has_partial() {
            let (batch, output) = self.batch_and_output();
            batch.resume(output);
        }
    }

    /// Waits until the transport has a partly written PUBLISH and the packets behind it, or is closed.
    pub(crate) async fn complete_publish(&mut self) {
        while self.batch.has_partial() && self.io.flush(false).await.is_ok() {
            self.resume();
        }
    }

    /// Returns true if the TLS `close_notify` (RFC 8446, 6.1) and the WebSocket close frame should be sent. If unsent
    /// bytes remain and the client did not send DISCONNECT, both are skipped, so that a dead client does not delay the
    /// release of its claim.
    pub(crate) fn can_close_layers(&self, reason: DisconnectReason) -> bool {
        self.has_filters
            && self.io.is_active()
            && self.gate.connection().is_none_or(|connection| connection.has_lease())
            && (reason.is_client_initiated() || self.unsent_bytes() == 0)
    }

    /// Encodes one packet for the next [`Self::flush`].
    pub(crate) fn encode(&mut self, outgoing: &Outgoing, protocol: Protocol) -> Result<(), PacketTooLarge> {
        if let Outgoing::Publish(publish) = outgoing {
            let buffer = self.batch.buffer();
            let payload = &publish.delivery.message.payload;
            let before = buffer.len();
            if !translate::publish::write_header(publish, protocol, self.wire.client_packet_bytes_max(), buffer) {
                return Err(PacketTooLarge);
            }

            self.last_publish_bytes.set(buffer.len() - before + payload.len());
            self.wire.count_sent(outgoing, self.last_publish_bytes.get());

            let (batch, output) = self.batch_and_output();
            batch.append_payload(&publish.delivery, output);
            return Ok(());
        }

        let why = if protocol == Protocol::V5 { self.reason_string(outgoing) } else { None };
        if why.is_none()
            && let Some(packet) = wire::short_form(outgoing, protocol)
        {
            return self.append(outgoing, &packet);
        }

        let mut packet = BytePages::default();
        let encoded = match protocol {
            Protocol::V5 => translate::v5::encodable(outgoing, why).map(|item| self.wire.v5.encode(item, &mut packet)),
            Protocol::V31 | Protocol::V311 => {
                translate::v3::encodable(outgoing, protocol).map(|item| self.wire.v3.encode(item, &mut packet))
            }
        };
        encoded.and_then(Result::ok).ok_or(PacketTooLarge)?;
        self.append(outgoing, &packet.freeze())
    }

    /// Appends a packet, unless it exceeds the client's Maximum Packet Size.
    #[inline]
    fn append(&mut self, outgoing: &Outgoing, packet: &[u8]) -> Result<(), PacketTooLarge> {
        if !self.fits(packet.len()) {
            return Err(PacketTooLarge);
        }
        self.wire.count_sent(outgoing, packet.len());

        let (batch, output) = self.batch_and_output();
        batch.append(packet, output);
        Ok(())
    }

    /// Returns true if a packet of this size is within the client's Maximum Packet Size.
    fn fits(&self, bytes: usize) -> bool {
        let max = self.wire.client_packet_bytes_max();
        max == 0 || u32::try_from(bytes).is_ok_and(|bytes| bytes <= max)
    }

    /// Returns the reason string for a rejection, if the client accepts reason strings and the packet still fits with
    /// it (MQTT-3.2.2-19 and similar rules).
    fn reason_string(&self, outgoing: &Outgoing) -> Option<ByteString> {
        let why = reason::for_packet(outgoing).filter(|_| self.wire.sends_reason_strings())?;
        self.fits(why.len() + reason::overhead_bytes(outgoing)).then_some(why)
    }
}
