//! Converts between the records of sinks and sources and MQTT packets.

use bytes::{Bytes, BytesMut};
use rollcall_mqtt_codec::{self as wire, Ack, Frame, QoS as QoS5, Version, v5};
use rollcall_resources::integration::{MqttNotification, MqttVersion, SinkRecord, SourceRecord};
use rollcall_types::{MessageProperties, QoS, check_topic_name, is_disallowed_in_mqtt, split_shared};

/// The largest packet that is accepted from the broker, except for a PUBLISH.
const INCOMING_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// The number of unacknowledged messages that an MQTT 5 broker may send.
const RECEIVE_MAXIMUM: u16 = 1024;
const PACKET_BYTES_MAX: usize = wire::PACKET_BYTES_MAX as usize;
const STRING_BYTES_MAX: usize = 65_535;
const STATE_CONNECTED: &str = "1";
const STATE_DISCONNECTED: &str = "0";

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
    let limits = if version == MqttVersion::V311 { Limits::new(None) } else { limits };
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

    let start = out.len();
    let packet = v5::Packet::Connect(packet, will, Some(v5::Login { username, password }));
    wire::encode(wire_version(version), packet, PACKET_BYTES_MAX, out)?;

    if is_bridge && version == MqttVersion::V311 {
        wire::mark_as_bridge(&mut out[start..]);
    }

    Ok(())
}

/// A packet has one filter, because some brokers limit their number.
pub(super) fn subscribe(
    version: MqttVersion,
    filter: &str,
    pkid: u16,
    is_bridge: bool,
    out: &mut BytesMut,
) -> Result<(), String> {
    let filters = vec![v5::Filter {
        path: filter.to_owned(),
        qos: QoS5::AtLeastOnce,
        nolocal: is_bridge && split_shared(filter).is_none(),
        preserve_retain: true,
        retain_forward_rule: match is_bridge {
            true => v5::RetainForwardRule::OnEverySubscribe,
            false => v5::RetainForwardRule::OnNewSubscribe,
        },
    }];

    let packet = v5::Packet::Subscribe(v5::Subscribe { pkid, filters, properties: None });
    wire::encode(wire_version(version), packet, PACKET_BYTES_MAX, out)
}

pub(super) fn unsubscribe(version: MqttVersion, filter: &str, pkid: u16, out: &mut BytesMut) -> Result<(), String> {
    let filters = vec![filter.to_owned()];
    let packet = v5::Packet::Unsubscribe(v5::Unsubscribe { pkid, filters, properties: None });
    wire::encode(wire_version(version), packet, PACKET_BYTES_MAX, out)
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

    /// Fails with the reason if the record can never be sent.
    pub(super) fn of_record(
        version: MqttVersion,
        record: &SinkRecord,
        topic: String,
        retain: bool,
        remaining_s: Option<u32>,
    ) -> Result<Self, String> {
        check_topic_name(&topic).map_err(|error| error.to_string())?;
        check_string("the topic name", &topic)?;
        let message = &record.record.message;
        let properties = (version == MqttVersion::V5).then(|| publish_properties(record, remaining_s)).transpose()?;
        Ok(Outgoing { topic, payload: Bytes::copy_from_slice(&message.payload), retain, properties })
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
    let qos = if limits.supports_qos_1 { QoS5::AtLeastOnce } else { QoS5::AtMostOnce };
    let packet = v5::Publish { dup: false, qos, retain, topic: topic.into(), pkid, payload, properties };
    wire::encode(wire_version(version), v5::Packet::Publish(packet), limits.packet_bytes, out)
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

fn wire_version(version: MqttVersion) -> Version {
    if version == MqttVersion::V311 { Version::V311 } else { Version::V5 }
}

/// Removes the first packet from the input, if it is complete.
pub(super) fn decode(version: MqttVersion, input: &mut BytesMut) -> Result<Option<Incoming>, String> {
    // The connection bounds a PUBLISH with `discard_excess`.
    let bytes_max = if wire::starts_with_publish(input) { wire::PACKET_BYTES_MAX } else { INCOMING_BYTES_MAX };
    let Some(frame) = Frame::take(input, bytes_max)? else { return Ok(None) };

    // The cut may be inside the properties, so they count as payload.
    let is_shortened = frame.size() > super::oversized::KEPT_BYTES_MAX;
    let version = if is_shortened { Version::V311 } else { wire_version(version) };
    Ok(Some(match wire::decode(version, frame)? {
        wire::Incoming::ConnAck { reason, session_present, properties } => {
            Incoming::ConnAck { code: reason.code, session_present, limits: Limits::new(properties.as_deref()) }
        }
        wire::Incoming::Publish(publish) => Incoming::Publish(Box::new(delivery(*publish)?)),
        wire::Incoming::PubAck { id, reason } => Incoming::PubAck { id, code: reason.code },
        wire::Incoming::PubRel(id) => Incoming::PubRel(id),
        wire::Incoming::SubAck(ack) => {
            Incoming::SubAck { id: ack.id, code: *ack.codes.last().ok_or("SUBACK without a reason code")? }
        }
        wire::Incoming::UnsubAck(id) => Incoming::UnsubAck(id),
        wire::Incoming::PingResp => Incoming::PingResp,
        wire::Incoming::Disconnect(reason) => Incoming::Disconnect(reason.code),
        wire::Incoming::PubRec { .. } | wire::Incoming::PubComp { .. } => {
            return Err("unexpected acknowledgement for QoS 2".to_owned());
        }
    }))
}

fn delivery(publish: v5::Publish) -> Result<Delivery, String> {
    let v5::Publish { dup: duplicate, qos, retain, topic, pkid, payload, properties } = publish;
    let (qos, response) = match qos {
        QoS5::AtMostOnce => (QoS::AtMostOnce, None),
        QoS5::AtLeastOnce => (QoS::AtLeastOnce, Some(Ack::Acknowledge)),
        // A session that another bridge has left behind can have QoS 2 subscriptions and messages.
        QoS5::ExactlyOnce => (QoS::AtLeastOnce, Some(Ack::Received)),
    };

    let topic = String::from_utf8(topic.to_vec()).map_err(|_| "the topic is not UTF-8")?;
    let properties = properties.unwrap_or_default();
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
        retained_version: None,
    };

    Ok(Delivery { acknowledgement: response.map(|kind| wire::ack(kind, pkid)), duplicate, record })
}
