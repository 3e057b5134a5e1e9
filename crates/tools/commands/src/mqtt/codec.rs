//! Turns the server's packets into the outcomes that commands report.

use super::arguments::Protocol;
use bytes::BytesMut;
use rollcall_mqtt_codec::{self as wire, Frame, PACKET_BYTES_MAX, Reason, Version, v5};
use rollcall_terminal::output::printable;

/// Each command has only one request in flight.
pub(super) const PACKET_ID: u16 = 1;

/// The response of an MQTT 3 server to an MQTT 5 CONNECT.
const UNACCEPTABLE_PROTOCOL_VERSION: u8 = 1;
const NO_MATCHING_SUBSCRIBERS: u8 = 0x10;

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

fn version(protocol: Protocol) -> Version {
    match protocol {
        Protocol::V5 => Version::V5,
        Protocol::V311 => Version::V311,
    }
}

pub(super) fn encode(protocol: Protocol, packet: v5::Packet) -> Result<BytesMut, String> {
    let mut out = BytesMut::new();
    // The connection checks the server's limit.
    wire::encode(version(protocol), packet, usize::MAX, &mut out)?;
    Ok(out)
}

/// Removes the first packet from the buffer. Returns `None` if it is incomplete.
pub(super) fn decode(protocol: Protocol, buffer: &mut BytesMut) -> Result<Option<Incoming>, String> {
    let Some(frame) = Frame::take(buffer, PACKET_BYTES_MAX)? else { return Ok(None) };
    Ok(Some(match wire::decode(version(protocol), frame)? {
        wire::Incoming::ConnAck { reason, .. }
            if protocol == Protocol::V5 && reason.code == UNACCEPTABLE_PROTOCOL_VERSION =>
        {
            Incoming::ConnAck(Err("MQTT 5 is not supported; use --protocol 3.1.1".to_owned()))
        }
        wire::Incoming::ConnAck { reason, properties, .. } => {
            let limits =
                properties.map(|all| Limits { packet_bytes: all.max_packet_size, keep_alive_s: all.server_keep_alive });
            Incoming::ConnAck(outcome(&reason).map(|()| limits.unwrap_or_default()))
        }
        wire::Incoming::Publish(publish) => Incoming::Publish(publish),
        wire::Incoming::PubAck { reason, .. } | wire::Incoming::PubRec { reason, .. } => {
            Incoming::Accepted(outcome(&reason).map(|()| reason.code != NO_MATCHING_SUBSCRIBERS))
        }
        wire::Incoming::PubRel(id) => Incoming::PubRel(id),
        wire::Incoming::PubComp { reason, .. } => Incoming::PubComp(outcome(&reason)),
        wire::Incoming::SubAck(ack) => Incoming::SubAck(ack.reasons().map(|reason| outcome(&reason)).collect()),
        wire::Incoming::PingResp => Incoming::PingResp,
        wire::Incoming::Disconnect(reason) => Incoming::Disconnect(outcome(&reason).err().unwrap_or_default()),
        wire::Incoming::UnsubAck(_) => return Err("unexpected packet type".to_owned()),
    }))
}

fn outcome(reason: &Reason) -> Result<(), String> {
    match &reason.failure {
        Some(why) => Err(printable(why).into_owned()),
        None => Ok(()),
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
