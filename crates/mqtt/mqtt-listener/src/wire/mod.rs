//! Decodes bytes into packets. Each frame is first buffered completely, so no length field points beyond it.
//!
//! PUBLISH and short acknowledgements are decoded here. The ntex-mqtt codecs decode the other packets, after a stricter
//! validation than their own.

pub(crate) mod backlog;
mod bridge;
mod connect_frame;
mod cursor;
mod frame;
mod properties;
mod publish;
mod short_form;
mod strict;
mod traffic;
mod violation;

use connect_frame::ConnectFrame;
pub(crate) use cursor::NamePolicy;
use frame::Frame;
pub(crate) use frame::{count_leading, packet_start};
use ntex::codec::Decoder;
use ntex::util::BytesMut;
use ntex_mqtt::{v3, v5};
use rollcall_broker::{Connection, TrafficCounters};
use rollcall_session::{DecodeFault, Outgoing, Packet};
use rollcall_types::Protocol;
use short_form::ACKNOWLEDGEMENT_BYTES;
pub(crate) use short_form::short_form;
use std::{cell::Cell, sync::Arc};
use traffic::PendingTraffic;

use crate::translate;

/// The buffer for an incomplete packet grows at once to this multiple of what has arrived, and not step by step.
const GROWTH_FACTOR: usize = 8;
/// ntex moves a buffer that has less space left than this.
const SPARE_BYTES: usize = 16 * 1024;

/// The codec of one connection. It detects the protocol version by peeking at the CONNECT.
pub(crate) struct WireCodec {
    protocol: Cell<Option<Protocol>>,
    is_bridge: Cell<bool>,
    packet_bytes_max: u32,
    client_packet_bytes_max: Cell<u32>,
    name_policy: NamePolicy,
    sends_reason_strings: Cell<bool>,
    pub(crate) v3: v3::codec::Codec,
    pub(crate) v5: v5::codec::Codec,
    traffic: Option<PendingTraffic>,
    /// Counts the packets that follow an accepted CONNECT.
    pub(crate) connection: Option<Arc<Connection>>,
}

impl WireCodec {
    /// `packet_bytes_max` limits the packets that the server receives. The client's own limit is 0 (no limit) until its
    /// CONNECT sets one.
    pub(crate) fn new(packet_bytes_max: u32, name_policy: NamePolicy, sends_reason_strings: bool) -> Self {
        WireCodec {
            protocol: Cell::new(None),
            is_bridge: Cell::new(false),
            packet_bytes_max,
            client_packet_bytes_max: Cell::new(0),
            name_policy,
            sends_reason_strings: Cell::new(sends_reason_strings),
            v3: v3::codec::Codec::new(),
            v5: v5::codec::Codec::new(),
            traffic: None,
            connection: None,
        }
    }

    pub(crate) fn with_traffic_counters(self, traffic: Arc<TrafficCounters>) -> Self {
        WireCodec { traffic: Some(PendingTraffic::new(traffic)), ..self }
    }

    #[inline]
    pub(crate) fn count_sent(&self, packet: &Outgoing, bytes: usize) {
        let payload =
            if let Outgoing::Publish(publish) = packet { Some(&publish.delivery.message.payload) } else { None };
        if let Some(traffic) = &self.traffic {
            traffic.sent.add(bytes, payload.map_or(0, Vec::len));
        }

        if let Some(connection) = &self.connection {
            connection.sent.add_packet(bytes, payload.is_some());
        }
    }

    #[inline]
    fn count_received(&self, packet: &Packet, bytes: usize) {
        let payload = if let Packet::Publish(publish) = packet { Some(&publish.message.payload) } else { None };
        if let Some(traffic) = &self.traffic {
            traffic.received.add(bytes, payload.map_or(0, Vec::len));
        }

        if let Some(connection) = &self.connection {
            connection.received.add_packet(bytes, payload.is_some());
        }
    }

    /// Adds the packets since the last call to the node's counters.
    #[inline]
    pub(crate) fn report_traffic(&self) {
        if let Some(traffic) = &self.traffic {
            traffic.report();
        }
    }

    /// Removes up to `max` short acknowledgements from the start of `src`, and passes them to `visit`.
    #[inline]
    pub(crate) fn take_acknowledgements(&self, src: &mut BytesMut, max: usize, mut visit: impl FnMut(Packet)) {
        let (packets, _) = src.as_chunks::<ACKNOWLEDGEMENT_BYTES>();
        let mut taken_bytes = 0;
        for packet in packets.iter().take(max).map_while(|packet| short_form::decode_acknowledgement(packet)) {
            self.count_received(&packet, ACKNOWLEDGEMENT_BYTES);
            taken_bytes += ACKNOWLEDGEMENT_BYTES;
            visit(packet);
        }

        src.advance_to(taken_bytes);
    }

    /// Returns the protocol version, or `None` before CONNECT.
    pub(crate) fn protocol(&self) -> Option<Protocol> {
        self.protocol.get()
    }

    /// Returns the client's Maximum Packet Size; 0 means no limit.
    pub(crate) fn client_packet_bytes_max(&self) -> u32 {
        self.client_packet_bytes_max.get()
    }

    pub(crate) fn sends_reason_strings(&self) -> bool {
        self.sends_reason_strings.get()
    }

    fn malformed(&self) -> DecodeFault {
        DecodeFault::Malformed(self.protocol.get())
    }

    /// Decodes the first packet of a connection, which must be a CONNECT, and records its protocol version.
    fn decode_connect(&self, frame: &Frame, src: &mut BytesMut) -> Result<Option<Packet>, DecodeFault> {
        if !frame.is_connect() {
            return Err(DecodeFault::NotMqtt);
        }

        // Invalid flags in the fixed header take precedence over an error in the body. Whether the flags are invalid
        // depends on the protocol version, so parse the body first and return its error later.
        let parsed = ConnectFrame::parse(frame.body(src), self.name_policy);
        let is_v31 = parsed.as_ref().is_ok_and(|connect| connect.protocol == Protocol::V31);
        if frame.has_flags() && !is_v31 {
            return Err(DecodeFault::NotMqtt); // only MQTT 3.1 allows flags in the fixed header of a CONNECT
        }

        let connect = parsed?;
        self.protocol.set(Some(connect.protocol));
        self.is_bridge.set(connect.is_bridge);

        match connect.protocol {
            Protocol::V5 => self.decode_v5(frame, src),
            Protocol::V311 if !connect.is_bridge => self.decode_v3(frame, src, Protocol::V311),
            // ntex-mqtt rejects the protocol name of MQTT 3.1 and the protocol level of a bridge. The rest of the
            // format is that of 3.1.1, so decode a copy that is rewritten as plain 3.1.1.
            protocol @ (Protocol::V31 | Protocol::V311) => {
                let mut rewritten = BytesMut::copy_from_slice(connect_frame::rewrite_as_311(frame.body(src), protocol));
                src.advance_to(frame.len());
                let Some(rewritten_frame) =
                    frame::peek(&rewritten, self.packet_bytes_max).map_err(|_| self.malformed())?
                else {
                    return Err(self.malformed());
                };
                self.decode_v3(&rewritten_frame, &mut rewritten, protocol)
            }
        }
    }

    /// Decodes the MQTT 3 packet at the start of `src`. It is malformed unless the codec consumes exactly `frame`.
    fn decode_v3(&self, frame: &Frame, src: &mut BytesMut, protocol: Protocol) -> Result<Option<Packet>, DecodeFault> {
        let bytes_after_frame = src.len() - frame.len();
        let decoded = self.v3.decode(src).map_err(|_| self.malformed())?.ok_or_else(|| self.malformed())?;
        if src.len() != bytes_after_frame {
            return Err(self.malformed());
        }
        let packet = translate::v3::packet(decoded, protocol).ok_or_else(|| self.malformed())?;
        Ok(Some(self.adapt(packet)))
    }

    #[inline]
    fn adapt(&self, packet: Packet) -> Packet {
        if self.is_bridge.get() && self.protocol.get() != Some(Protocol::V5) { bridge::adapt(packet) } else { packet }
    }

    /// Decodes the MQTT 5 packet at the start of `src`. It is malformed unless the codec consumes exactly `frame`.
    fn decode_v5(&self, frame: &Frame, src: &mut BytesMut) -> Result<Option<Packet>, DecodeFault> {
        let bytes_after_frame = src.len() - frame.len();
        let decoded = self.v5.decode(src).map_err(|_| self.malformed())?.ok_or_else(|| self.malformed())?;
        if src.len() != bytes_after_frame {
            return Err(self.malformed());
        }

        if let v5::codec::Decoded::Packet(v5::codec::Packet::Connect(connect), _) = &decoded {
            // MQTT 5.0, 3.1.2.11.7: Request Problem Information 0 forbids reason strings in acknowledgements. This
            // server then omits reason strings from all packets.
            self.sends_reason_strings.set(self.sends_reason_strings() && connect.request_problem_info);
            if let Some(max) = connect.max_packet_size {
                self.client_packet_bytes_max.set(max.get());
            }
        }

        translate::v5::packet(decoded).map(Some).ok_or_else(|| self.malformed())
    }
}

impl Decoder for WireCodec {
    type Item = Packet;
    type Error = DecodeFault;

    #[inline]
    fn decode(&self, src: &mut BytesMut) -> Result<Option<Packet>, DecodeFault> {
        let buffered = src.len();
        let decoded = self.decode_packet(src);
        if let Ok(Some(packet)) = &decoded {
            self.count_received(packet, buffered - src.len());
        }

        decoded
    }
}

impl WireCodec {
    /// Validates and consumes the next packet. Returns `None` until the whole packet has arrived.
    #[inline]
    fn decode_packet(&self, src: &mut BytesMut) -> Result<Option<Packet>, DecodeFault> {
        let protocol = self.protocol.get();
        let packet_type = src.first().map(|first_byte| first_byte >> 4);

        // A wrong packet type shows in the first byte, so report it without waiting for the rest of the packet.
        let awaits_connect = protocol.is_none();
        if awaits_connect && packet_type.is_some_and(|packet_type| packet_type != frame::CONNECT >> 4) {
            return Err(DecodeFault::NotMqtt);
        }

        if !awaits_connect && packet_type == Some(0) {
            return Err(DecodeFault::ProtocolError(protocol)); // MQTT 5.0, table 2-1: packet type 0 is forbidden
        }

        let frame = match frame::peek(src, self.packet_bytes_max) {
            Ok(Some(frame)) => frame,
            Ok(None) => return Ok(None),
            Err(frame::FrameFault::Malformed) => return Err(self.malformed()),
            // The packet boundary is unknown. `NotMqtt` closes the connection without a response.
            Err(frame::FrameFault::LengthOverflow) => return Err(DecodeFault::NotMqtt),
            Err(frame::FrameFault::TooLarge) => return Err(DecodeFault::TooLarge(protocol)),
        };

        if src.len() < frame.len() {
            if !awaits_connect && src.capacity() < frame.len().min(2 * src.len()) {
                src.reserve_exact((frame.len() + SPARE_BYTES).min(GROWTH_FACTOR * src.len()) - src.len());
            }

            return Ok(None);
        }

        let Some(protocol) = protocol else {
            return self.decode_connect(&frame, src);
        };

        let packet = if frame.is_publish() {
            let publish = publish::decode(src[0], frame.body(src), protocol, self.name_policy);
            self.adapt(Packet::Publish(publish.map_err(|violation| violation.into_decode_fault(protocol))?))
        } else if let Some(acknowledgement) = short_form::decode_acknowledgement(&src[..frame.len()]) {
            acknowledgement
        } else {
            return self.decode_with_codec(&frame, src, protocol);
        };

        src.advance_to(frame.len());
        Ok(Some(packet))
    }

    #[inline(never)]
    fn decode_with_codec(
        &self,
        frame: &Frame,
        src: &mut BytesMut,
        protocol: Protocol,
    ) -> Result<Option<Packet>, DecodeFault> {
        if frame.is_connect() && !frame.has_flags() {
            // A second CONNECT is always a protocol error. Do not decode it, because it might use another protocol
            // version. A CONNECT with flags is malformed instead, which `strict::check` reports below.
            src.advance_to(frame.len());
            return Ok(Some(translate::second_connect(protocol)));
        }

        if protocol == Protocol::V31 {
            frame::clear_v31_dup_flag(src);
        }

        let first_byte = src.first().copied().unwrap_or(0);
        strict::check(first_byte, frame.body(src), protocol, self.name_policy)?;
        match protocol {
            Protocol::V5 => self.decode_v5(frame, src),
            Protocol::V31 | Protocol::V311 => self.decode_v3(frame, src, protocol),
        }
    }
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
