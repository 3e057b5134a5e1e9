//! Describes the reason codes of a server's packets.

use crate::frame::Version;
use bytes::BytesMut;
use rumqttc::{mqttbytes::v4, v5::mqttbytes::v5};
use std::fmt::Debug;

/// A reason code, or a return code of MQTT 3.1.1.
#[derive(Debug, PartialEq, Eq)]
pub struct Reason {
    pub code: u8,
    /// `None` for success. Otherwise the code in words, followed by the server's reason string, which is not escaped.
    pub failure: Option<String>,
}

impl Reason {
    /// Describes the code at `index` among those of `packet`.
    pub(crate) fn new(version: Version, packet: &[u8], index: usize, code: u8) -> Self {
        let is_failure = match packet {
            [0x20..=0x2F, ..] => code != 0,
            [0xE0..=0xEF, ..] => true,
            _ => code >= 0x80,
        };
        let description = || describe(version, packet, index).unwrap_or_else(|| format!("reason code {code:#04X}"));
        Reason { code, failure: is_failure.then(description) }
    }
}

/// Returns `None` if the library cannot read the packet.
fn describe(version: Version, packet: &[u8], index: usize) -> Option<String> {
    let mut bytes = match *packet {
        // The library cannot read the short forms of DISCONNECT.
        [0xE0, 0] => BytesMut::from(&[0xE0_u8, 2, 0, 0][..]),
        [0xE0, 1, code] => BytesMut::from(&[0xE0, 2, code, 0][..]),
        _ => BytesMut::from(packet),
    };

    if version == Version::V311 {
        return match v4::Packet::read(&mut bytes, usize::MAX).ok()? {
            v4::Packet::ConnAck(ack) => Some(words(ack.code, None)),
            _ => Some("MQTT 3.1.1 reports no reason".to_owned()),
        };
    }

    Some(match v5::Packet::read(&mut bytes, None).ok()? {
        v5::Packet::ConnAck(ack) => words(ack.code, ack.properties.and_then(|all| all.reason_string)),
        v5::Packet::PubAck(ack) => words(ack.reason, ack.properties.and_then(|all| all.reason_string)),
        v5::Packet::PubRec(ack) => words(ack.reason, ack.properties.and_then(|all| all.reason_string)),
        v5::Packet::PubComp(ack) => words(ack.reason, ack.properties.and_then(|all| all.reason_string)),
        v5::Packet::SubAck(ack) => {
            words(ack.return_codes.get(index)?, ack.properties.and_then(|all| all.reason_string))
        }
        v5::Packet::Disconnect(end) => words(end.reason_code, end.properties.and_then(|all| all.reason_string)),
        _ => return None,
    })
}

/// Spells a reason code such as `NotAuthorized` as words, followed by the server's reason string.
fn words(code: impl Debug, text: Option<String>) -> String {
    let mut words = String::new();
    let name = format!("{code:?}").replace("QoS", "Qos").replace("NamePassword", "NameOrPassword");
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.push(letter.to_ascii_lowercase());
    }

    match text {
        Some(text) if text != words => format!("{words} ({text})"),
        _ => words,
    }
}
