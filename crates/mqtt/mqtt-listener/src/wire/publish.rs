//! Validates and decodes a PUBLISH in one pass. References are to MQTT 5.0 unless stated otherwise.

use super::{
    cursor::{Cursor, NamePolicy},
    properties::{self, PropertyContext, Value},
    violation::{CheckResult, Violation},
};
use rollcall_session::Publish;
use rollcall_types::{Message, MessageProperties, Protocol, QoS};
use smallvec::SmallVec;
use std::sync::Arc;

// The flags of the fixed header.
const DUP: u8 = 0x08;
const RETAIN: u8 = 0x01;

#[inline]
pub(super) fn decode(first_byte: u8, body: &[u8], protocol: Protocol, name_policy: NamePolicy) -> CheckResult<Publish> {
    let dup = first_byte & DUP != 0;
    let qos = match (first_byte >> 1) & 0x03 {
        0 if !dup => QoS::AtMostOnce,
        1 => QoS::AtLeastOnce,
        2 => QoS::ExactlyOnce,
        _ => return Err(Violation::Malformed), // MQTT-3.3.1-2, MQTT-3.3.1-4
    };

    let mut cursor = Cursor::new(body);
    let topic = read_topic(&mut cursor, name_policy)?;
    if topic.is_empty() && protocol != Protocol::V5 {
        return Err(Violation::Malformed); // 3.1.1: MQTT-4.7.3-1; in MQTT 5 a topic alias may replace the topic
    }

    let packet_id = match qos {
        QoS::AtMostOnce => None,
        _ => Some(cursor.packet_id()?.ok_or(Violation::Protocol)?), // MQTT-2.2.1-3
    };

    let mut properties = MessageProperties::default();
    let topic_alias = if protocol == Protocol::V5 { read_properties(&mut cursor, &mut properties)? } else { None };
    match topic_alias {
        None if topic.is_empty() => return Err(Violation::Protocol), // 3.3.2.1
        Some(0) => return Err(Violation::Malformed),                 // MQTT-3.3.2-8
        _ => {}
    }

    let retain = first_byte & RETAIN != 0;
    let message = Message { topic: topic.to_owned(), payload: cursor.rest().to_vec(), qos, retain, properties };
    Ok(Publish { message: Arc::new(message), packet_id, dup, topic_alias, has_subscription_id: false })
}

#[inline]
fn read_topic<'a>(cursor: &mut Cursor<'a>, name_policy: NamePolicy) -> CheckResult<&'a str> {
    let topic = cursor.text()?;

    // ASCII from `,` to `~` has no wildcard and no control character, and most topics use nothing else.
    let is_plain = topic.bytes().fold(true, |is_plain, byte| is_plain & matches!(byte, b','..=b'~'));
    if is_plain || (name_policy.allows(topic) && !topic.contains(['+', '#'])) {
        Ok(topic)
    } else {
        Err(Violation::Malformed) // MQTT-3.3.2-2
    }
}

/// Returns the Topic Alias.
fn read_properties(cursor: &mut Cursor<'_>, into: &mut MessageProperties) -> CheckResult<Option<u16>> {
    let mut topic_alias = None;
    let mut pairs = SmallVec::<_, 8>::new();

    properties::read(cursor, PropertyContext::Publish, |identifier, value| match (identifier, value) {
        (_, Value::Pair(name, value)) => pairs.push((name, value)),
        (properties::PAYLOAD_FORMAT, Value::Number(format)) => into.utf8_payload = format == 1,
        (properties::MESSAGE_EXPIRY, Value::Number(seconds)) => into.expiry_s = Some(seconds),
        (properties::CONTENT_TYPE, Value::Text(text)) => into.content_type = Some(text.to_owned()),
        (properties::RESPONSE_TOPIC, Value::Text(topic)) => into.response_topic = Some(topic.to_owned()),
        (properties::CORRELATION_DATA, Value::Binary(data)) => into.correlation_data = Some(data.to_vec()),
        (properties::TOPIC_ALIAS, Value::Number(alias)) => topic_alias = u16::try_from(alias).ok(),
        _ => {}
    })?;

    // Collecting them first gives the list its exact size.
    into.user = pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    Ok(topic_alias)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::num::NonZeroU16;

    #[test]
    fn every_field_and_property_is_decoded() {
        let body = b"\x00\x03a/b\x00\x08\x2a\x01\x01\x02\x00\x00\x01\x0a\x23\x01\x02\x08\x00\x03r/t\x09\x00\x02cd\
                     \x26\x00\x01k\x00\x01v\x03\x00\x04text\x26\x00\x01k\x00\x01wpayload";
        let properties = MessageProperties {
            utf8_payload: true,
            expiry_s: Some(266),
            content_type: Some("text".into()),
            response_topic: Some("r/t".into()),
            correlation_data: Some(b"cd".to_vec()),
            user: vec![("k".into(), "v".into()), ("k".into(), "w".into())],
        };
        let payload = b"payload".to_vec();
        let message = Message { topic: "a/b".into(), payload, qos: QoS::ExactlyOnce, retain: true, properties };

        let decoded = decode(0x3d, body, Protocol::V5, NamePolicy::Any).unwrap();

        assert_eq!(*decoded.message, message);
        assert_eq!((decoded.packet_id, decoded.dup, decoded.topic_alias), (NonZeroU16::new(8), true, Some(258)));
    }

    #[test]
    fn topic_alias_0_is_rejected() {
        assert_eq!(
            decode(0x30, b"\x00\x01a\x03\x23\x00\x00", Protocol::V5, NamePolicy::Any),
            Err(Violation::Malformed)
        );
    }
}
