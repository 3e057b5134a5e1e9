//! Looks up MQTT 5 properties in an encoded list, and replaces a packet's properties.

use super::packet::{Packet, kind, read_variable, text, variable};

/// Payload Format Indicator.
pub const PAYLOAD_FORMAT: u8 = 0x01;
/// Message Expiry Interval.
pub const MESSAGE_EXPIRY: u8 = 0x02;
/// Content Type.
pub const CONTENT_TYPE: u8 = 0x03;
/// Response Topic.
pub const RESPONSE_TOPIC: u8 = 0x08;
/// Correlation Data.
pub const CORRELATION_DATA: u8 = 0x09;
/// Subscription Identifier.
pub const SUBSCRIPTION: u8 = 0x0B;
/// Session Expiry Interval.
pub const SESSION_EXPIRY: u8 = 0x11;
/// Assigned Client Identifier.
pub const ASSIGNED_ID: u8 = 0x12;
/// Authentication Method.
pub const METHOD: u8 = 0x15;
/// Authentication Data.
pub const DATA: u8 = 0x16;
/// Request Problem Information.
pub const PROBLEM_INFORMATION: u8 = 0x17;
/// Will Delay Interval.
pub const WILL_DELAY: u8 = 0x18;
/// Response Information.
pub const RESPONSE_INFORMATION: u8 = 0x1A;
/// Reason String.
pub const REASON: u8 = 0x1F;
/// Receive Maximum.
pub const RECEIVE_MAXIMUM: u8 = 0x21;
/// Topic Alias Maximum.
pub const ALIAS_MAXIMUM: u8 = 0x22;
/// Topic Alias.
pub const ALIAS: u8 = 0x23;
/// Maximum QoS.
pub const QOS_MAXIMUM: u8 = 0x24;
/// User Property.
pub const USER: u8 = 0x26;
/// Maximum Packet Size.
pub const PACKET_MAXIMUM: u8 = 0x27;

/// Returns the encoded value of each property with this identifier, in order.
#[must_use]
pub fn values(mut list: &[u8], wanted: u8) -> Vec<&[u8]> {
    let mut found = Vec::new();
    while let Some((identifier, rest)) = list.split_first() {
        let Some((value, after)) = size(*identifier, rest).and_then(|size| rest.split_at_checked(size)) else { break };
        if *identifier == wanted {
            found.push(value);
        }
        list = after;
    }

    found
}

/// Returns the first property with this identifier as a number. Does not work for Subscription Identifiers, which have
/// a variable length.
#[must_use]
pub fn number(list: &[u8], wanted: u8) -> Option<u32> {
    let values = values(list, wanted);
    values.first().map(|value| value.iter().fold(0, |number, byte| number << 8 | u32::from(*byte)))
}

/// Encodes a four-byte property, such as an interval in seconds.
#[must_use]
pub fn interval(identifier: u8, seconds: u32) -> Vec<u8> {
    [&[identifier][..], &seconds.to_be_bytes()].concat()
}

/// Encodes a User Property.
#[must_use]
pub fn user(name: &str, value: &str) -> Vec<u8> {
    [vec![USER], text(name.as_bytes()), text(value.as_bytes())].concat()
}

/// Returns the first string or binary property with this identifier, if it is valid UTF-8.
#[must_use]
pub fn string(list: &[u8], wanted: u8) -> Option<&str> {
    split_string(values(list, wanted).first()?).map(|(string, _)| string)
}

/// Returns the name and value of each User Property, in order.
#[must_use]
pub fn user_pairs(list: &[u8]) -> Vec<(&str, &str)> {
    let names = values(list, USER).into_iter().filter_map(split_string);
    names.filter_map(|(name, rest)| Some((name, split_string(rest)?.0))).collect()
}

fn split_string(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (string, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
    Some((std::str::from_utf8(string).ok()?, rest))
}

fn size(identifier: u8, rest: &[u8]) -> Option<usize> {
    let text = |at: usize| Some(2 + usize::from(u16::from_be_bytes([*rest.get(at)?, *rest.get(at + 1)?])));
    match identifier {
        PAYLOAD_FORMAT | PROBLEM_INFORMATION | 0x19 | QOS_MAXIMUM | 0x25 | 0x28..=0x2A => Some(1),
        0x13 | RECEIVE_MAXIMUM | ALIAS_MAXIMUM | ALIAS => Some(2),
        MESSAGE_EXPIRY | SESSION_EXPIRY | WILL_DELAY | PACKET_MAXIMUM => Some(4),
        SUBSCRIPTION => read_variable(rest).map(|(_, used)| used),
        USER => {
            let name = text(0)?;
            Some(name + text(name)?)
        }
        _ => text(0),
    }
}

/// Returns a packet's encoded property list, which is empty if the packet has none.
#[must_use]
pub fn of(packet: &Packet) -> &[u8] {
    let listed = || {
        let rest = packet.body.get(list_offset(packet)?..)?;
        let (length, used) = read_variable(rest)?;
        rest.get(used..used + length)
    };
    listed().unwrap_or_default()
}

/// Replaces the packet's property list. An omitted reason code is written as 0.
pub fn put(packet: &mut Packet, list: &[u8]) {
    let Some(place) = list_offset(packet) else { return };
    if packet.body.len() < place {
        packet.body.resize(place, 0);
    }
    let own = read_variable(&packet.body[place..]).map_or(0, |(length, used)| used + length);
    let end = (place + own).min(packet.body.len());
    packet.body.splice(place..end, [variable(list.len()).as_slice(), list].concat());
}

/// Returns the offset of the property list in the packet's body.
fn list_offset(packet: &Packet) -> Option<usize> {
    Some(match packet.kind() {
        // The list follows the protocol name "MQTT", the level, the flags and the keep-alive.
        kind::CONNECT => 10,
        kind::CONNACK | kind::SUBSCRIBE | kind::SUBACK | kind::UNSUBSCRIBE | kind::UNSUBACK => 2,
        kind::PUBLISH => 2 + usize::from(packet.id()) + if packet.first & 0x06 == 0 { 0 } else { 2 },
        kind::PUBACK..=kind::PUBCOMP => 3,
        kind::DISCONNECT | kind::AUTH => 1,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::{ALIAS, REASON, RESPONSE_TOPIC, USER, number, of, put, string, user, user_pairs, values};
    use crate::mqtt::{Packet, Publish, Version};

    #[test]
    fn strings_and_user_properties_are_decoded_in_order() {
        let list = [user("b", "1"), vec![REASON, 0, 2, b'n', b'o'], user("a", "")].concat();
        assert_eq!(user_pairs(&list), [("b", "1"), ("a", "")]);
        assert_eq!((string(&list, REASON), string(&list, RESPONSE_TOPIC)), (Some("no"), None));
    }

    #[test]
    fn properties_can_be_found_and_replaced_at_any_position() {
        let list = [0x0B, 0x80, 0x01, USER, 0, 1, b'a', 0, 1, b'b', ALIAS, 1, 2];
        assert_eq!(number(&list, ALIAS), Some(258));
        assert_eq!(values(&list, USER), [[0, 1, b'a', 0, 1, b'b']]);

        let publish = Publish::new("topic", "payload").at(1, 7).with(&list);
        let bytes = publish.bytes(Version::V5);
        let mut packet = Packet { first: bytes[0], body: bytes[2..].to_vec() };
        assert_eq!(of(&packet), list);

        put(&mut packet, &[ALIAS, 0, 1]);
        assert_eq!(packet.body, publish.with(&[ALIAS, 0, 1]).bytes(Version::V5)[2..]);

        let mut short = Packet { first: 0x40, body: vec![0, 7] };
        assert!(of(&short).is_empty());

        put(&mut short, &[]);
        assert_eq!(short.body, [0, 7, 0, 0]);
    }
}
