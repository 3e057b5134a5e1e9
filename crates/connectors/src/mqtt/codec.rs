//! Encodes and decodes the packets of a client, and hides the differences between MQTT 3.1.1 and MQTT 5.

use bytes::{Bytes, BytesMut};
use rollcall_resources::integration::{MqttNotification, MqttVersion, SinkRecord, SourceRecord};
use rollcall_types::{MessageProperties, QoS, check_topic_name, is_disallowed_in_mqtt, split_shared};
use rumqttc::{
    mqttbytes::{QoS as QoS3, v4},
    v5::mqttbytes::{Error as Error5, QoS as QoS5, v5},
};

/// The largest packet that is accepted from the broker, except for a PUBLISH.
const INCOMING_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// The number of unacknowledged messages that an MQTT 5 broker may send.
const RECEIVE_MAXIMUM: u16 = 1024;
/// The largest Remaining Length (MQTT 5.0, 1.5.5).
const PACKET_BYTES_MAX: usize = 268_435_455;
const STRING_BYTES_MAX: usize = 65_535;
/// `MQTT` with its length, which the protocol level follows.
const PROTOCOL_NAME_BYTES: usize = 6;
/// Mosquitto and EMQX take a protocol level with this bit for a bridge.
const BRIDGE_LEVEL_BIT: u8 = 0x80;
const STATE_CONNECTED: &str = "1";
const STATE_DISCONNECTED: &str = "0";

pub(super) const CONNACK_BYTE: u8 = 0x20;
const PUBACK_BYTE: u8 = 0x40;
const PUBREC_BYTE: u8 = 0x50;
pub(super) const PUBCOMP_BYTE: u8 = 0x70;
pub(super) const PINGREQ: [u8; 2] = [0xC0, 0];

pub(super) enum Incoming {
    ConnAck { code: u8, session_present: bool, limits: Limits },
    Publish(Box<Delivery>),
    PubAck { id: u16, code: u8 },
    PubRel(u16),
    SubAck { id: u16, code: u8 },
    UnsubAck(u16),
    PingResp,
    Disconnect(u8),
}

pub(super) struct Delivery {
    /// The PUBACK or PUBREC for the message. `None` at QoS 0.
    pub(super) acknowledgement: Option<[u8; 4]>,
    pub(super) duplicate: bool,
    pub(super) record: SourceRecord,
}

/// What the broker announced in CONNACK.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) receive_maximum: usize,
    pub(super) packet_bytes: usize,
    pub(super) supports_qos_1: bool,
    pub(super) supports_retain: bool,
    pub(super) keep_alive_s: Option<u16>,
}

impl Limits {
    pub(super) fn new(properties: Option<&v5::ConnAckProperties>) -> Self {
        let packet_bytes = properties.and_then(|all| all.max_packet_size);
        Limits {
            receive_maximum: properties.and_then(|all| all.receive_max).unwrap_or(u16::MAX).max(1).into(),
            packet_bytes: packet_bytes.map_or(PACKET_BYTES_MAX, |bytes| PACKET_BYTES_MAX.min(bytes as usize)),
            supports_qos_1: properties.and_then(|all| all.max_qos) != Some(0),
            supports_retain: properties.and_then(|all| all.retain_available) != Some(0),
            keep_alive_s: properties.and_then(|all| all.server_keep_alive),
        }
    }
}

pub(super) struct Connect {
    pub(super) client_id: String,
    pub(super) username: String,
    pub(super) password: String,
    pub(super) keep_alive_s: u16,
    /// `None` asks for a clean session.
    pub(super) session_expiry_s: Option<u32>,
    /// Only for MQTT 3.1.1.
    pub(super) is_bridge: bool,
    pub(super) will: Option<MqttNotification>,
    /// What an MQTT 5 broker is assumed to support. It applies to the will.
    pub(super) limits: Limits,
}

pub(super) fn connect(version: MqttVersion, connect: Connect, out: &mut BytesMut) -> Result<(), String> {
    let Connect { client_id, username, password, keep_alive_s: keep_alive, session_expiry_s, is_bridge, will, limits } =
        connect;
    if password.len() > STRING_BYTES_MAX {
        return Err(format!("the password is longer than {STRING_BYTES_MAX} bytes"));
    }
    let clean = session_expiry_s.is_none();
    if version == MqttVersion::V311 {
        let login = Some(v4::Login { username, password });
        let last_will = will.map(|MqttNotification { topic, retain }| v4::LastWill {
            topic,
            message: STATE_DISCONNECTED.into(),
            qos: QoS3::AtLeastOnce,
            retain,
        });
        let packet = v4::Connect { keep_alive, clean_session: clean, login, last_will, ..v4::Connect::new(client_id) };
        let (start, packet) = (out.len(), v4::Packet::Connect(packet));
        write_3(&packet, PACKET_BYTES_MAX, out)?;
        if is_bridge {
            let level = start + header_bytes(&out[start..]) + PROTOCOL_NAME_BYTES;
            out[level] |= BRIDGE_LEVEL_BIT;
        }
        return Ok(());
    }
    let properties = Some(v5::ConnectProperties {
        session_expiry_interval: session_expiry_s,
        receive_maximum: Some(RECEIVE_MAXIMUM),
        ..v5::ConnectProperties::new()
    });
    let packet = v5::Connect { keep_alive, client_id, clean_start: clean, properties };
    let will = will.map(|MqttNotification { topic, retain }| v5::LastWill {
        topic: topic.into(),
        message: STATE_DISCONNECTED.into(),
        qos: if limits.supports_qos_1 { QoS5::AtLeastOnce } else { QoS5::AtMostOnce },
        retain: retain && limits.supports_retain,
        properties: None,
    });
    write_5(&v5::Packet::Connect(packet, will, Some(v5::Login { username, password })), PACKET_BYTES_MAX, out)
}

/// A packet has one filter, because some brokers limit their number.
pub(super) fn subscribe(
    version: MqttVersion,
    filter: &str,
    pkid: u16,
    is_bridge: bool,
    out: &mut BytesMut,
) -> Result<(), String> {
    let path = filter.to_owned();
    if version == MqttVersion::V311 {
        let filters = vec![v4::SubscribeFilter { path, qos: QoS3::AtLeastOnce }];
        return write_3(&v4::Packet::Subscribe(v4::Subscribe { pkid, filters }), PACKET_BYTES_MAX, out);
    }
    let filters = vec![v5::Filter {
        path,
        qos: QoS5::AtLeastOnce,
        nolocal: is_bridge && split_shared(filter).is_none(),
        preserve_retain: true,
        retain_forward_rule: match is_bridge {
            true => v5::RetainForwardRule::OnEverySubscribe,
            false => v5::RetainForwardRule::OnNewSubscribe,
        },
    }];
    write_5(&v5::Packet::Subscribe(v5::Subscribe { pkid, filters, properties: None }), PACKET_BYTES_MAX, out)
}

pub(super) fn unsubscribe(version: MqttVersion, filter: &str, pkid: u16, out: &mut BytesMut) -> Result<(), String> {
    let filters = vec![filter.to_owned()];
    if version == MqttVersion::V311 {
        return write_3(&v4::Packet::Unsubscribe(v4::Unsubscribe { pkid, topics: filters }), PACKET_BYTES_MAX, out);
    }
    write_5(&v5::Packet::Unsubscribe(v5::Unsubscribe { pkid, filters, properties: None }), PACKET_BYTES_MAX, out)
}

/// A successful PUBACK, PUBREC or PUBCOMP is the same in both versions.
pub(super) fn acknowledgement(first_byte: u8, id: u16) -> [u8; 4] {
    let [high, low] = id.to_be_bytes();
    [first_byte, 2, high, low]
}

/// A message for the broker.
pub(super) struct Outgoing {
    topic: String,
    payload: Bytes,
    retain: bool,
    properties: Option<v5::PublishProperties>,
}

impl Outgoing {
    pub(super) fn connected(MqttNotification { topic, retain }: MqttNotification) -> Self {
        Outgoing { topic, payload: STATE_CONNECTED.into(), retain, properties: None }
    }

    /// Returns `None` if the message has expired. Fails with the reason if the record can never be sent.
    pub(super) fn of_record(
        version: MqttVersion,
        record: &SinkRecord,
        topic: String,
        retain: bool,
        now_ms: u64,
    ) -> Result<Option<Self>, String> {
        check_topic_name(&topic).map_err(|error| error.to_string())?;
        check_string("the topic name", &topic)?;
        let message = &record.record.message;
        let waited_s = u32::try_from(now_ms.saturating_sub(record.record.id.unix_ms()) / 1_000).unwrap_or(u32::MAX);
        let remaining_s = match message.properties.expiry_s {
            // An interval of 0 still allows an immediate delivery.
            Some(expiry_s) if waited_s >= expiry_s.max(1) => return Ok(None),
            expiry_s => expiry_s.map(|expiry_s| expiry_s - waited_s),
        };
        let properties = (version == MqttVersion::V5).then(|| publish_properties(record, remaining_s)).transpose()?;
        Ok(Some(Outgoing { topic, payload: Bytes::copy_from_slice(&message.payload), retain, properties }))
    }
}

/// Writes nothing and returns the reason if the broker can never accept the message.
pub(super) fn publish(
    version: MqttVersion,
    message: Outgoing,
    pkid: u16,
    limits: Limits,
    out: &mut BytesMut,
) -> Result<(), String> {
    let Outgoing { topic, payload, retain, properties } = message;
    let retain = retain && limits.supports_retain;
    if version == MqttVersion::V311 {
        let packet = v4::Publish { dup: false, qos: QoS3::AtLeastOnce, retain, topic, pkid, payload };
        return write_3(&v4::Packet::Publish(packet), limits.packet_bytes, out);
    }
    let qos = if limits.supports_qos_1 { QoS5::AtLeastOnce } else { QoS5::AtMostOnce };
    let packet = v5::Publish { dup: false, qos, retain, topic: topic.into(), pkid, payload, properties };
    write_5(&v5::Packet::Publish(packet), limits.packet_bytes, out)
}

fn publish_properties(record: &SinkRecord, expiry_s: Option<u32>) -> Result<v5::PublishProperties, String> {
    let message = &record.record.message;
    let MessageProperties { utf8_payload, content_type, response_topic, correlation_data, .. } = &message.properties;
    let own = [
        ("rollcall-stream", record.stream.to_string()),
        ("rollcall-sequence", record.sequence.to_string()),
        ("mqtt-message-id", record.record.id.to_string()),
    ];
    let user = record.user_properties().map(|(name, value)| (name.into_owned(), value.into_owned()));
    let user_properties: Vec<_> = user.chain(own.map(|(name, value)| (name.to_owned(), value))).collect();
    let texts = user_properties.iter().flat_map(|(name, value)| [name, value]);
    texts.chain(content_type).chain(response_topic).try_for_each(|text| check_string("a property", text))?;
    if let Some(topic) = response_topic {
        check_topic_name(topic).map_err(|error| format!("the response topic is invalid: {error}"))?;
    }
    if correlation_data.as_ref().is_some_and(|data| data.len() > STRING_BYTES_MAX) {
        return Err(format!("the correlation data is longer than {STRING_BYTES_MAX} bytes"));
    }
    Ok(v5::PublishProperties {
        // A template may have replaced the payload that the flag described.
        payload_format_indicator: (*utf8_payload && str::from_utf8(&message.payload).is_ok()).then_some(1),
        message_expiry_interval: expiry_s,
        response_topic: response_topic.clone(),
        correlation_data: correlation_data.clone().map(Bytes::from),
        content_type: content_type.clone(),
        user_properties,
        ..v5::PublishProperties::default()
    })
}

/// A broker may close the connection on these characters (MQTT 5.0, 1.5.4), which would block the sink permanently.
fn check_string(what: &str, text: &str) -> Result<(), String> {
    if text.len() > STRING_BYTES_MAX {
        return Err(format!("{what} is longer than {STRING_BYTES_MAX} bytes"));
    }
    match text.chars().find(|c| is_disallowed_in_mqtt(*c)) {
        Some(c) => Err(format!("{what} contains U+{:04X}, which MQTT brokers may refuse", u32::from(c))),
        None => Ok(()),
    }
}

fn write_3(packet: &v4::Packet, limit: usize, out: &mut BytesMut) -> Result<(), String> {
    check_size(packet.size(), limit)?;
    packet.write(out, limit).map(drop).map_err(|error| error.to_string())
}

fn write_5(packet: &v5::Packet, limit: usize, out: &mut BytesMut) -> Result<(), String> {
    check_size(packet.size(), limit)?;
    packet.write(out, None).map(drop).map_err(|error| error.to_string())
}

fn check_size(bytes: usize, limit: usize) -> Result<(), String> {
    if bytes > limit { Err(format!("the packet has {bytes} bytes, but the broker's limit is {limit}")) } else { Ok(()) }
}

/// Removes the first packet from the input, if it is complete. Reason codes are read here, because the library fails on
/// codes that brokers do send, such as 0x95 in PUBACK, and on the short forms of DISCONNECT.
pub(super) fn decode(version: MqttVersion, input: &mut BytesMut) -> Result<Option<Incoming>, String> {
    // The connection bounds these packets with `discard_excess`.
    let is_bounded = input.first().is_some_and(|first| *first >> 4 == 3);
    let mut frame = match v5::check(input.iter(), (!is_bounded).then_some(INCOMING_BYTES_MAX)) {
        Ok(header) => input.split_to(header.frame_length()),
        Err(Error5::InsufficientBytes(_)) => return Ok(None),
        Err(error) => return Err(error.to_string()),
    };
    let packet = match (frame[0] >> 4, &frame[header_bytes(&frame)..]) {
        (2, &[flags, code, ..]) => {
            let limits = if code == 0 && version == MqttVersion::V5 { limits(&mut frame)? } else { Limits::new(None) };
            Incoming::ConnAck { code, session_present: flags & 1 == 1, limits }
        }
        (3, _) => Incoming::Publish(Box::new(delivery(version, &mut frame)?)),
        (4, &[high, low, ref rest @ ..]) => {
            Incoming::PubAck { id: u16::from_be_bytes([high, low]), code: rest.first().copied().unwrap_or(0) }
        }
        (6, &[high, low, ..]) => Incoming::PubRel(u16::from_be_bytes([high, low])),
        (9, &[high, low, .., code]) => Incoming::SubAck { id: u16::from_be_bytes([high, low]), code },
        (11, &[high, low, ..]) => Incoming::UnsubAck(u16::from_be_bytes([high, low])),
        (13, _) => Incoming::PingResp,
        (14, body) => Incoming::Disconnect(body.first().copied().unwrap_or(0)),
        (kind, _) => return Err(format!("unexpected packet of type {kind}")),
    };
    Ok(Some(packet))
}

/// Returns the size of a complete packet's fixed header.
fn header_bytes(packet: &[u8]) -> usize {
    2 + packet[1..].iter().take_while(|byte| **byte >= 0x80).count()
}

fn limits(frame: &mut BytesMut) -> Result<Limits, String> {
    match v5::Packet::read(frame, None).map_err(|error| error.to_string())? {
        v5::Packet::ConnAck(connack) => Ok(Limits::new(connack.properties.as_ref())),
        _ => Err("expected CONNACK".to_owned()),
    }
}

fn delivery(version: MqttVersion, frame: &mut BytesMut) -> Result<Delivery, String> {
    let (duplicate, retain) = (frame[0] & 0b1000 != 0, frame[0] & 1 != 0);
    let (qos, response) = match (frame[0] >> 1) & 0b11 {
        0 => (QoS::AtMostOnce, None),
        1 => (QoS::AtLeastOnce, Some(PUBACK_BYTE)),
        // A session that another bridge has left behind can have QoS 2 subscriptions and messages.
        2 => (QoS::AtLeastOnce, Some(PUBREC_BYTE)),
        _ => return Err("PUBLISH with QoS 3".to_owned()),
    };
    // The cut may be inside the properties, so they count as payload.
    let is_shortened = frame.len() > super::oversized::KEPT_BYTES_MAX;
    let (id, topic, payload, properties) = if version == MqttVersion::V311 || is_shortened {
        let packet = v4::Packet::read(frame, PACKET_BYTES_MAX).map_err(|error| error.to_string())?;
        let v4::Packet::Publish(publish) = packet else { return Err("expected PUBLISH".to_owned()) };
        (publish.pkid, publish.topic, publish.payload, v5::PublishProperties::default())
    } else {
        let packet = v5::Packet::read(frame, None).map_err(|error| error.to_string())?;
        let v5::Packet::Publish(publish) = packet else { return Err("expected PUBLISH".to_owned()) };
        let topic = String::from_utf8(publish.topic.to_vec()).map_err(|_| "the topic is not UTF-8")?;
        (publish.pkid, topic, publish.payload, publish.properties.unwrap_or_default())
    };
    let properties = MessageProperties {
        utf8_payload: properties.payload_format_indicator == Some(1),
        expiry_s: properties.message_expiry_interval,
        content_type: properties.content_type,
        response_topic: properties.response_topic,
        correlation_data: properties.correlation_data.map(|data| data.to_vec()),
        user: properties.user_properties,
    };
    let record = SourceRecord {
        topic,
        key: String::new(),
        payload: payload.to_vec(),
        qos: Some(qos),
        retain,
        properties,
        offset: None,
    };
    Ok(Delivery { acknowledgement: response.map(|first_byte| acknowledgement(first_byte, id)), duplicate, record })
}
