//! Encodes an outgoing PUBLISH directly into the connection's buffer. This is the hot path, and the codec would make an
//! extra copy of the topic, payload and properties. The Maximum Packet Size check includes the fixed header, as
//! MQTT-3.1.2-24 requires.

use rollcall_session::OutgoingPublish;
use rollcall_types::{MessageProperties, Protocol, QoS};

/// The largest Remaining Length that four bytes can encode (MQTT 5.0, 2.1.4).
const BODY_BYTES_MAX: usize = 268_435_455;

/// The packet type of PUBLISH, in the upper four bits of the first byte.
const PUBLISH_TYPE: u8 = 0x30;

// The property identifiers (MQTT 5.0, 2.2.2.2).
const PAYLOAD_FORMAT_INDICATOR: u8 = 0x01;
const MESSAGE_EXPIRY_INTERVAL: u8 = 0x02;
const CONTENT_TYPE: u8 = 0x03;
const RESPONSE_TOPIC: u8 = 0x08;
const CORRELATION_DATA: u8 = 0x09;
const SUBSCRIPTION_IDENTIFIER: u8 = 0x0B;
const TOPIC_ALIAS: u8 = 0x23;
const USER_PROPERTY: u8 = 0x26;

/// The value of the Payload Format Indicator for UTF-8.
const UTF8_FORMAT: u8 = 0x01;
/// The size of a property identifier.
const PROPERTY_ID_BYTES: usize = 1;
/// The size of the length that precedes a string or binary value.
const LENGTH_PREFIX_BYTES: usize = 2;

/// Writes the packet up to its payload. Returns false and writes nothing if the packet exceeds the size limit of the
/// client or of MQTT. `max` is the client's Maximum Packet Size; 0 means no limit.
#[inline]
pub(crate) fn write_header(publish: &OutgoingPublish, protocol: Protocol, max: u32, buf: &mut Vec<u8>) -> bool {
    let message = &publish.delivery.message;
    let topic = match publish.alias {
        // The client already knows this topic alias, so the topic is omitted.
        Some(alias) if !alias.is_new => "",
        _ => message.topic.as_str(),
    };

    // The variable is `None` for MQTT 3, which has no properties. The function of the same name returns `None` if a
    // property is too long to encode.
    let properties_len = match protocol {
        Protocol::V5 => match properties_len(publish) {
            Some(len) => Some(len),
            None => return false,
        },
        Protocol::V31 | Protocol::V311 => None,
    };

    let packet_id_len = if publish.packet_id.is_some() { size_of::<u16>() } else { 0 };
    let properties_section_len = properties_len.map_or(0, |len| varint_len(len) + len);
    let body_len = LENGTH_PREFIX_BYTES + topic.len() + packet_id_len + properties_section_len + message.payload.len();
    // The fixed header consists of the first byte and the Remaining Length.
    let packet_len = 1 + varint_len(body_len) + body_len;

    let packet_len_max = if max == 0 { usize::MAX } else { usize::try_from(max).unwrap_or(usize::MAX) };
    let Ok(topic_len) = u16::try_from(topic.len()) else { return false };
    if body_len > BODY_BYTES_MAX || packet_len > packet_len_max {
        return false;
    }

    buf.push(first_byte(publish));
    put_varint(body_len, buf);
    buf.extend_from_slice(&topic_len.to_be_bytes());
    buf.extend_from_slice(topic.as_bytes());

    if let Some(packet_id) = publish.packet_id {
        buf.extend_from_slice(&packet_id.get().to_be_bytes());
    }

    if let Some(len) = properties_len {
        put_varint(len, buf);
        if len > 0 {
            put_properties(publish, buf);
        }
    }

    true
}

/// Returns the first byte of the fixed header: the packet type, DUP (bit 3), QoS (bits 2 and 1) and RETAIN (bit 0).
fn first_byte(publish: &OutgoingPublish) -> u8 {
    let qos = match publish.delivery.qos {
        QoS::AtMostOnce => 0,
        QoS::AtLeastOnce => 0x02,
        QoS::ExactlyOnce => 0x04,
    };
    PUBLISH_TYPE | qos | (u8::from(publish.dup) << 3) | u8::from(publish.delivery.retain)
}

/// Returns the encoded length of the properties, or `None` if a string or binary value exceeds 65,535 bytes.
fn properties_len(publish: &OutgoingPublish) -> Option<usize> {
    let properties = &publish.delivery.message.properties;
    let MessageProperties { utf8_payload, content_type, response_topic, correlation_data, .. } = properties;
    let prefixed_len = |len: usize| u16::try_from(len).is_ok().then_some(LENGTH_PREFIX_BYTES + len);

    let mut total = 0;
    total += if *utf8_payload { PROPERTY_ID_BYTES + size_of::<u8>() } else { 0 };
    total += if publish.expiry_s.is_some() { PROPERTY_ID_BYTES + size_of::<u32>() } else { 0 };
    total += if publish.alias.is_some() { PROPERTY_ID_BYTES + size_of::<u16>() } else { 0 };

    let optional_lens = [
        content_type.as_ref().map(String::len),
        response_topic.as_ref().map(String::len),
        correlation_data.as_ref().map(Vec::len),
    ];
    for len in optional_lens.into_iter().flatten() {
        total += PROPERTY_ID_BYTES + prefixed_len(len)?;
    }

    // These are the User Properties without the broker's trace id.
    for (key, value) in properties.published_user() {
        total += PROPERTY_ID_BYTES + prefixed_len(key.len())? + prefixed_len(value.len())?;
    }

    for id in &publish.delivery.subscription_ids {
        total += PROPERTY_ID_BYTES + varint_len(usize::try_from(id.get()).ok()?);
    }

    Some(total)
}

fn put_properties(publish: &OutgoingPublish, buf: &mut Vec<u8>) {
    let properties = &publish.delivery.message.properties;
    if properties.utf8_payload {
        buf.extend_from_slice(&[PAYLOAD_FORMAT_INDICATOR, UTF8_FORMAT]);
    }

    if let Some(expiry_s) = publish.expiry_s {
        buf.push(MESSAGE_EXPIRY_INTERVAL);
        buf.extend_from_slice(&expiry_s.to_be_bytes());
    }

    if let Some(content_type) = &properties.content_type {
        buf.push(CONTENT_TYPE);
        put_length_prefixed(content_type.as_bytes(), buf);
    }

    if let Some(response_topic) = &properties.response_topic {
        buf.push(RESPONSE_TOPIC);
        put_length_prefixed(response_topic.as_bytes(), buf);
    }

    if let Some(correlation_data) = &properties.correlation_data {
        buf.push(CORRELATION_DATA);
        put_length_prefixed(correlation_data, buf);
    }

    for id in &publish.delivery.subscription_ids {
        buf.push(SUBSCRIPTION_IDENTIFIER);
        put_varint(usize::try_from(id.get()).unwrap_or(0), buf);
    }

    if let Some(alias) = publish.alias {
        buf.push(TOPIC_ALIAS);
        buf.extend_from_slice(&alias.alias.get().to_be_bytes());
    }

    // These are the User Properties without the broker's trace id.
    for (key, value) in properties.published_user() {
        buf.push(USER_PROPERTY);
        put_length_prefixed(key.as_bytes(), buf);
        put_length_prefixed(value.as_bytes(), buf);
    }
}

/// Writes bytes with a two-byte length prefix. [`properties_len`] has already checked the length.
fn put_length_prefixed(bytes: &[u8], buf: &mut Vec<u8>) {
    buf.extend_from_slice(&u16::try_from(bytes.len()).unwrap_or(0).to_be_bytes());
    buf.extend_from_slice(bytes);
}

/// Returns the encoded size of a Variable Byte Integer, which holds seven bits per byte.
fn varint_len(value: usize) -> usize {
    match value {
        0..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        _ => 4,
    }
}

/// Writes a Variable Byte Integer (MQTT 5.0, 1.5.5): seven bits per byte, lowest first. The top bit of a byte is set if
/// another byte follows.
fn put_varint(mut value: usize, buf: &mut Vec<u8>) {
    loop {
        let low = u8::try_from(value & 0x7F).unwrap_or(0);
        value >>= 7;
        if value == 0 {
            return buf.push(low);
        }
        buf.push(low | 0x80);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ntex::{codec::Decoder, util::BytesMut};
    use ntex_mqtt::v5::codec::{Codec, Decoded};
    use rollcall_session::{Delivery, OutgoingAlias};
    use rollcall_types::{BootTime, Message};
    use std::{num::NonZeroU16, num::NonZeroU32, sync::Arc};

    fn full(payload: usize) -> OutgoingPublish {
        let properties = MessageProperties {
            utf8_payload: true,
            expiry_s: Some(9),
            content_type: Some("json".into()),
            response_topic: Some("answer".into()),
            correlation_data: Some(vec![1, 2]),
            user: vec![("k".into(), "v".into()), ("k".into(), "x".repeat(300))],
        };

        let message =
            Message {
                topic: "a/ü".into(), payload: vec![7; payload], qos: QoS::ExactlyOnce, retain: true, properties
            };

        let ids = [1, 200, 20_000, 3_000_000].map(|id| NonZeroU32::new(id).unwrap());
        OutgoingPublish {
            delivery: Delivery {
                retain: true,
                subscription_ids: ids.to_vec(),
                ..Delivery::new(Arc::new(message), QoS::ExactlyOnce, BootTime(0))
            },
            packet_id: NonZeroU16::new(258),
            dup: true,
            expiry_s: Some(5),
            alias: Some(OutgoingAlias { alias: NonZeroU16::MIN, is_new: true }),
        }
    }

    fn written(publish: &OutgoingPublish, protocol: Protocol, max: u32) -> Option<Vec<u8>> {
        let mut header = Vec::new();
        let done = write_header(publish, protocol, max, &mut header);
        assert!(done || header.is_empty(), "all or nothing");
        done.then(|| [&header[..], &publish.delivery.message.payload].concat())
    }

    #[test]
    fn an_encoded_publish_is_decoded_by_the_codec() {
        for payload in [0, 100, 20_000, 3_000_000] {
            let publish = full(payload);
            let mut bytes = BytesMut::copy_from_slice(written(&publish, Protocol::V5, 0).unwrap());
            let Some(Decoded::Publish(read, body, _)) = Codec::new().decode(&mut bytes).unwrap() else { panic!() };

            assert!(bytes.is_empty());
            assert_eq!((read.dup, read.retain, read.packet_id), (true, true, NonZeroU16::new(258)));
            assert_eq!((read.topic.as_ref(), body.len()), ("a/ü", payload));

            let properties = read.properties;
            assert_eq!(properties.subscription_ids, publish.delivery.subscription_ids);
            assert_eq!(properties.message_expiry_interval, Some(5));
            assert_eq!(properties.user_properties.len(), 2);
            assert_eq!(properties.user_properties[1].1.len(), 300);

            assert_eq!(properties.topic_alias, NonZeroU16::new(1));
            assert_eq!(properties.response_topic.as_deref(), Some("answer"));
            assert_eq!(properties.content_type.as_deref(), Some("json"));
            assert_eq!(properties.correlation_data.as_deref(), Some(&[1, 2][..]));
            assert!(properties.is_utf8_payload);
        }
    }

    #[test]
    fn mqtt_3_gets_no_properties() {
        let bytes = written(&OutgoingPublish { alias: None, ..full(1) }, Protocol::V311, 0).unwrap();
        assert_eq!(bytes, b"\x3d\x09\x00\x04a/\xc3\xbc\x01\x02\x07");
    }

    #[test]
    fn the_clients_maximum_counts_every_byte_of_the_packet() {
        // MQTT-3.1.2-24
        let publish = full(100);
        let size = u32::try_from(written(&publish, Protocol::V5, 0).unwrap().len()).unwrap();
        assert!(written(&publish, Protocol::V5, size).is_some());
        assert!(written(&publish, Protocol::V5, size - 1).is_none());
    }

    #[test]
    fn a_message_that_mqtt_cannot_represent_is_not_encoded() {
        let with = |change: fn(&mut Message)| {
            let mut publish = full(0);
            let mut message = (*publish.delivery.message).clone();
            change(&mut message);
            publish.delivery.message = Arc::new(message);
            written(&publish, Protocol::V5, 0)
        };

        assert!(with(|message| message.topic = "t".repeat(65_536)).is_none());
        assert!(with(|message| message.properties.content_type = Some("t".repeat(65_536))).is_none());
        assert!(with(|message| message.properties.user.push(("t".repeat(65_536), String::new()))).is_none());
        assert!(with(|message| message.payload = vec![0; BODY_BYTES_MAX]).is_none());
    }
}
