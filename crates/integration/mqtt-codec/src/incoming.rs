//! Decodes the packets that a client receives.

use crate::{
    frame::{Frame, Version, header_bytes},
    reason::Reason,
};
use bytes::BytesMut;
use rumqttc::{
    mqttbytes::v4,
    v5::mqttbytes::{self as bytes5, QoS, v5},
};

/// The size of the longest Variable Byte Integer (MQTT 5.0, 1.5.5).
const LENGTH_BYTES_MAX: usize = 4;

/// A packet from the server.
#[derive(Debug, PartialEq)]
pub enum Incoming {
    ConnAck { reason: Reason, session_present: bool, properties: Option<Box<v5::ConnAckProperties>> },
    Publish(Box<v5::Publish>),
    PubAck { id: u16, reason: Reason },
    PubRec { id: u16, reason: Reason },
    PubRel(u16),
    PubComp { id: u16, reason: Reason },
    SubAck(SubAck),
    UnsubAck(u16),
    PingResp,
    Disconnect(Reason),
}

#[derive(Debug, PartialEq, Eq)]
pub struct SubAck {
    pub id: u16,
    /// One per filter.
    pub codes: Vec<u8>,
    version: Version,
    packet: BytesMut,
}

impl SubAck {
    /// Describes the codes on demand, because each failure repeats the server's reason string.
    pub fn reasons(&self) -> impl Iterator<Item = Reason> {
        self.codes.iter().enumerate().map(move |(index, code)| Reason::new(self.version, &self.packet, index, *code))
    }
}

/// Returns the QoS with this number, at most 2.
#[must_use]
pub fn qos(level: u8) -> QoS {
    bytes5::qos(level).unwrap_or(QoS::ExactlyOnce)
}

/// Decodes a packet. Reason codes are read here, because the library fails on codes that brokers do send, such as 0x95
/// in PUBACK.
pub fn decode(version: Version, frame: Frame) -> Result<Incoming, String> {
    let mut packet = frame.0;
    let reason = |rest: &[u8]| Reason::new(version, &packet, 0, rest.first().copied().unwrap_or(0));
    let id = |high, low| u16::from_be_bytes([high, low]);
    Ok(match (packet[0] >> 4, &packet[header_bytes(&packet)..]) {
        (2, &[flags, code, ..]) => {
            let reason = reason(&[code]);
            let properties = if code == 0 && version == Version::V5 { connack_properties(&mut packet)? } else { None };
            Incoming::ConnAck { reason, session_present: flags & 1 == 1, properties: properties.map(Box::new) }
        }
        (3, _) => Incoming::Publish(Box::new(publish(version, &mut packet)?)),
        (4, &[high, low, ref rest @ ..]) => Incoming::PubAck { id: id(high, low), reason: reason(rest) },
        (5, &[high, low, ref rest @ ..]) => Incoming::PubRec { id: id(high, low), reason: reason(rest) },
        (6, &[high, low, ..]) => Incoming::PubRel(id(high, low)),
        (7, &[high, low, ref rest @ ..]) => Incoming::PubComp { id: id(high, low), reason: reason(rest) },
        (9, &[high, low, ref rest @ ..]) => {
            let codes = if version == Version::V5 { skip_properties(rest) } else { Some(rest) };
            let codes = codes.filter(|codes| !codes.is_empty()).ok_or("SUBACK without a reason code")?.to_vec();
            Incoming::SubAck(SubAck { id: id(high, low), codes, version, packet })
        }
        (11, &[high, low, ..]) => Incoming::UnsubAck(id(high, low)),
        (13, _) => Incoming::PingResp,
        (14, body) => Incoming::Disconnect(reason(body)),
        (kind, _) => return Err(format!("unexpected packet of type {kind}")),
    })
}

fn skip_properties(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_at(1 + bytes.iter().take(LENGTH_BYTES_MAX).position(|byte| *byte < 0x80)?);
    let length = length.iter().rfold(0_usize, |sum, byte| (sum << 7) | usize::from(*byte & 0x7F));
    rest.get(length..)
}

fn connack_properties(packet: &mut BytesMut) -> Result<Option<v5::ConnAckProperties>, String> {
    match v5::Packet::read(packet, None).map_err(|error| error.to_string())? {
        v5::Packet::ConnAck(connack) => Ok(connack.properties),
        _ => Err("expected CONNACK".to_owned()),
    }
}

fn publish(version: Version, packet: &mut BytesMut) -> Result<v5::Publish, String> {
    if packet[0] & 0b110 == 0b110 {
        return Err("PUBLISH with QoS 3".to_owned());
    }

    if version == Version::V5 {
        return match v5::Packet::read(packet, None).map_err(|error| error.to_string())? {
            v5::Packet::Publish(publish) => Ok(publish),
            _ => Err("expected PUBLISH".to_owned()),
        };
    }

    match v4::Packet::read(packet, usize::MAX).map_err(|error| error.to_string())? {
        v4::Packet::Publish(v4::Publish { dup, qos: level, retain, topic, pkid, payload }) => {
            Ok(v5::Publish { dup, qos: qos(level as u8), retain, topic: topic.into(), pkid, payload, properties: None })
        }
        _ => Err("expected PUBLISH".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(version: Version, bytes: &[u8]) -> Result<Incoming, String> {
        decode(version, Frame::take(&mut BytesMut::from(bytes), 100).unwrap().unwrap())
    }

    #[test]
    fn a_reason_code_that_the_library_rejects_is_reported_by_number() {
        let reason = Reason { code: 0x95, failure: Some("reason code 0x95".to_owned()) };
        assert_eq!(decoded(Version::V5, &[0x40, 3, 0, 7, 0x95]), Ok(Incoming::PubAck { id: 7, reason }));
    }

    #[test]
    fn suback_has_one_reason_per_filter() {
        for (version, bytes, failure) in [
            (Version::V5, &[0x90, 9, 0, 1, 4, 0x1F, 0, 1, b'x', 1, 0x87][..], "not authorized (x)"),
            (Version::V311, &[0x90, 4, 0, 1, 1, 0x80][..], "MQTT 3.1.1 reports no reason"),
        ] {
            let Ok(Incoming::SubAck(ack)) = decoded(version, bytes) else { panic!("expected SUBACK") };
            assert_eq!(
                ack.reasons().map(|reason| reason.failure).collect::<Vec<_>>(),
                [None, Some(failure.to_owned())]
            );
        }
    }

    #[test]
    fn a_packet_with_missing_fields_is_an_error() {
        for bytes in [&[0x20, 0][..], &[0x30, 1, 0], &[0x40, 1, 0], &[0x90, 3, 0, 1, 0], &[0x90, 4, 0, 1, 9, 0]] {
            assert!(decoded(Version::V5, bytes).is_err(), "{bytes:?}");
        }
    }
}
