//! Encodes and decodes a client's packets. Callers see only MQTT 5 types; MQTT 3.1.1 is converted here.

use super::arguments::Protocol;
use bytes::BytesMut;
use rumqttc::{
    mqttbytes::{self as bytes3, v4},
    v5::mqttbytes::{self as bytes5, QoS, v5},
};
use std::fmt::Debug;

/// The largest Remaining Length (MQTT 5.0, 1.5.5).
pub(super) const PACKET_BYTES_MAX: u32 = 268_435_455;
/// Each command has only one request in flight.
pub(super) const PACKET_ID: u16 = 1;

pub(super) const PINGREQ: [u8; 2] = [0xC0, 0];
pub(super) const DISCONNECT: [u8; 2] = [0xE0, 0];

/// The first byte of PUBACK, PUBREC, PUBREL and PUBCOMP.
#[derive(Clone, Copy)]
pub(super) enum Ack {
    Acknowledge = 0x40,
    Received = 0x50,
    Release = 0x62,
    Complete = 0x70,
}

/// A successful acknowledgement is the same in both versions.
pub(super) fn ack(kind: Ack, id: u16) -> [u8; 4] {
    let [high, low] = id.to_be_bytes();
    [kind as u8, 2, high, low]
}

/// A packet from the server. An `Err` holds the reason for a rejection.
#[derive(Debug, PartialEq)]
pub(super) enum Incoming {
    ConnAck(Result<Limits, String>),
    Publish(Box<v5::Publish>),
    /// PUBACK or PUBREC. `Ok(false)` means that the server reported no matching subscriber.
    Accepted(Result<bool, String>),
    PubRel(u16),
    PubComp(Result<(), String>),
    /// One result per filter.
    SubAck(Vec<Result<(), String>>),
    PingResp,
    Disconnect(String),
}

/// What the server announced in CONNACK.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Limits {
    pub(super) packet_bytes: Option<u32>,
    pub(super) keep_alive_s: Option<u16>,
}

pub(super) fn qos(level: u8) -> QoS {
    bytes5::qos(level).unwrap_or(QoS::ExactlyOnce)
}

fn qos3(qos: QoS) -> bytes3::QoS {
    bytes3::qos(qos as u8).unwrap_or(bytes3::QoS::ExactlyOnce)
}

/// Encodes CONNECT, PUBLISH or SUBSCRIBE. For MQTT 3.1.1, properties are left out.
pub(super) fn encode(protocol: Protocol, packet: v5::Packet) -> Result<BytesMut, String> {
    let mut out = BytesMut::new();
    if protocol == Protocol::V5 {
        return packet.write(&mut out, None).map(|_| out).map_err(|error| error.to_string());
    }
    let packet = match packet {
        v5::Packet::Connect(connect, _, login) => v4::Packet::Connect(v4::Connect {
            keep_alive: connect.keep_alive,
            login: login.map(|login| v4::Login::new(login.username, login.password)),
            ..v4::Connect::new(connect.client_id)
        }),
        v5::Packet::Publish(v5::Publish { dup, qos, retain, topic, pkid, payload, .. }) => {
            let topic = String::from_utf8_lossy(&topic).into_owned();
            v4::Packet::Publish(v4::Publish { dup, qos: qos3(qos), retain, topic, pkid, payload })
        }
        v5::Packet::Subscribe(v5::Subscribe { pkid, filters, .. }) => {
            let filters = filters.into_iter().map(|filter| v4::SubscribeFilter::new(filter.path, qos3(filter.qos)));
            v4::Packet::Subscribe(v4::Subscribe { pkid, filters: filters.collect() })
        }
        _ => return Err("the packet is not supported for MQTT 3.1.1".to_owned()),
    };
    packet.write(&mut out, PACKET_BYTES_MAX as usize).map(|_| out).map_err(|error| error.to_string())
}

/// Removes the first packet from the buffer. Returns `None` if it is incomplete.
pub(super) fn decode(protocol: Protocol, buffer: &mut BytesMut) -> Result<Option<Incoming>, String> {
    let length = buffer.len();
    if protocol == Protocol::V311 {
        return match v4::Packet::read(buffer, PACKET_BYTES_MAX as usize) {
            Ok(packet) => from_v311(packet).map(Some),
            Err(bytes3::Error::InsufficientBytes(_)) if buffer.len() == length => Ok(None),
            Err(error) => Err(error.to_string()),
        };
    }
    // rumqttc cannot read these short forms. Each of them ends the connection, so the rest of the buffer is unused.
    match buffer[..] {
        [0xE0, 0, ..] => *buffer = BytesMut::from(&[0xE0, 2, 0, 0][..]),
        [0xE0, 1, code, ..] => *buffer = BytesMut::from(&[0xE0, 2, code, 0][..]),
        [0x20, 2, 0, 1, ..] => {
            return Ok(Some(Incoming::ConnAck(Err("MQTT 5 is not supported; use --protocol 3.1.1".to_owned()))));
        }
        _ => {}
    }
    let length = buffer.len();
    match v5::Packet::read(buffer, Some(PACKET_BYTES_MAX)) {
        Ok(packet) => from_v5(packet).map(Some),
        Err(bytes5::Error::InsufficientBytes(_)) if buffer.len() == length => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

fn from_v5(packet: v5::Packet) -> Result<Incoming, String> {
    Ok(match packet {
        v5::Packet::ConnAck(v5::ConnAck { code, properties, .. }) => Incoming::ConnAck(match code {
            v5::ConnectReturnCode::Success => Ok(properties.map_or_else(Limits::default, |all| Limits {
                packet_bytes: all.max_packet_size,
                keep_alive_s: all.server_keep_alive,
            })),
            code => Err(reason(code, properties.and_then(|all| all.reason_string))),
        }),
        v5::Packet::Publish(publish) => Incoming::Publish(Box::new(publish)),
        v5::Packet::PubAck(ack) => Incoming::Accepted(match ack.reason {
            v5::PubAckReason::Success => Ok(true),
            v5::PubAckReason::NoMatchingSubscribers => Ok(false),
            code => Err(reason(code, ack.properties.and_then(|all| all.reason_string))),
        }),
        v5::Packet::PubRec(ack) => Incoming::Accepted(match ack.reason {
            v5::PubRecReason::Success => Ok(true),
            v5::PubRecReason::NoMatchingSubscribers => Ok(false),
            code => Err(reason(code, ack.properties.and_then(|all| all.reason_string))),
        }),
        v5::Packet::PubRel(release) => Incoming::PubRel(release.pkid),
        v5::Packet::PubComp(ack) => Incoming::PubComp(match ack.reason {
            v5::PubCompReason::Success => Ok(()),
            code => Err(reason(code, ack.properties.and_then(|all| all.reason_string))),
        }),
        v5::Packet::SubAck(ack) => {
            let text = ack.properties.and_then(|all| all.reason_string);
            let result = |code| match code {
                v5::SubscribeReasonCode::Success(_) => Ok(()),
                code => Err(reason(code, text.clone())),
            };
            Incoming::SubAck(ack.return_codes.into_iter().map(result).collect())
        }
        v5::Packet::PingResp(_) => Incoming::PingResp,
        v5::Packet::Disconnect(end) => {
            Incoming::Disconnect(reason(end.reason_code, end.properties.and_then(|all| all.reason_string)))
        }
        _ => return Err("unexpected packet type".to_owned()),
    })
}

fn from_v311(packet: v4::Packet) -> Result<Incoming, String> {
    Ok(match packet {
        v4::Packet::ConnAck(ack) => Incoming::ConnAck(match ack.code {
            v4::ConnectReturnCode::Success => Ok(Limits::default()),
            code => Err(reason(code, None)),
        }),
        v4::Packet::Publish(v4::Publish { dup, qos: level, retain, topic, pkid, payload }) => {
            let (qos, topic) = (qos(level as u8), topic.into());
            Incoming::Publish(Box::new(v5::Publish { dup, qos, retain, topic, pkid, payload, properties: None }))
        }
        v4::Packet::PubAck(_) | v4::Packet::PubRec(_) => Incoming::Accepted(Ok(true)),
        v4::Packet::PubRel(release) => Incoming::PubRel(release.pkid),
        v4::Packet::PubComp(_) => Incoming::PubComp(Ok(())),
        v4::Packet::SubAck(ack) => {
            let result = |code| match code {
                v4::SubscribeReasonCode::Success(_) => Ok(()),
                v4::SubscribeReasonCode::Failure => Err("MQTT 3.1.1 reports no reason".to_owned()),
            };
            Incoming::SubAck(ack.return_codes.into_iter().map(result).collect())
        }
        v4::Packet::PingResp => Incoming::PingResp,
        _ => return Err("unexpected packet type".to_owned()),
    })
}

/// Spells a reason code such as `NotAuthorized` as words, followed by the server's reason string.
fn reason(code: impl Debug, text: Option<String>) -> String {
    let mut words = String::new();
    let name = format!("{code:?}").replace("QoS", "Qos").replace("NamePassword", "NameOrPassword");
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.push(letter.to_ascii_lowercase());
    }
    match text {
        Some(text) if text != words => format!("{words} ({})", rollcall_terminal::output::printable(&text)),
        _ => words,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(bytes: &[u8]) -> Option<Incoming> {
        decode(Protocol::V5, &mut BytesMut::from(bytes)).unwrap()
    }

    #[test]
    fn a_failing_reason_code_is_a_rejection() {
        assert_eq!(decoded(&[0x40, 2, 0, 1]), Some(Incoming::Accepted(Ok(true))));
        assert_eq!(decoded(&[0x40, 3, 0, 1, 0x10]), Some(Incoming::Accepted(Ok(false))));
        assert_eq!(decoded(&[0x40, 3, 0, 1, 0x87]), Some(Incoming::Accepted(Err("not authorized".to_owned()))));
        assert_eq!(decoded(&[0x50, 3, 0, 1, 0x97]), Some(Incoming::Accepted(Err("quota exceeded".to_owned()))));
    }

    #[test]
    fn every_form_of_disconnect_is_read() {
        let too_large = Some(Incoming::Disconnect("packet too large".to_owned()));
        assert_eq!(decoded(&[0xE0, 1, 0x95]), too_large);
        assert_eq!(decoded(&[0xE0, 2, 0x95, 0]), too_large);
        assert_eq!(decoded(&[0xE0, 0]), Some(Incoming::Disconnect("normal disconnection".to_owned())));
    }

    #[test]
    fn an_incomplete_packet_waits_for_more() {
        for bytes in [&[][..], &[0xE0], &[0xE0, 1], &[0x40, 3, 0, 1]] {
            assert_eq!(decoded(bytes), None);
        }
    }
}
