//! Converts MQTT 5 packets from and to the types of ntex-mqtt.

use super::qos;
use ntex::util::{ByteString, Bytes};
use ntex_mqtt::v5::codec::{
    Auth as WireAuth, AuthReasonCode, Connect as WireConnect, ConnectAck, ConnectAckReason, Decoded, Disconnect,
    DisconnectReasonCode, Encoded, LastWill, Packet as WirePacket, PublishAck, PublishAck2, PublishAck2Reason,
    PublishAckReason, RetainHandling as WireRetainHandling, Subscribe as WireSubscribe, SubscribeAck,
    SubscribeAckReason, UnsubscribeAck, UnsubscribeAckReason,
};
use rollcall_session::{
    Auth, AuthPurpose, ConnAck, Connect, Outgoing, Packet, Password, ReasonCode, RequestedSubscription, RetainHandling,
    Subscribe, SubscribeResult, UnsubscribeResult,
};
use rollcall_types::{Message, MessageProperties, Protocol, QoS, Will};
use std::num::NonZeroU16;

/// Converts a decoded packet other than PUBLISH.
pub(crate) fn packet(decoded: Decoded) -> Option<Packet> {
    Some(match decoded {
        Decoded::Publish(..) | Decoded::PayloadChunk(..) => return None,
        Decoded::Packet(packet, _) => match packet {
            WirePacket::Connect(connect) => Packet::Connect(Box::new(self::connect(*connect))),
            WirePacket::PublishAck(ack) if is_failure(ack.reason_code) => Packet::PubAckError(ack.packet_id),
            WirePacket::PublishAck(ack) => Packet::PubAck(ack.packet_id),
            WirePacket::PublishReceived(ack) => {
                Packet::PubRec { packet_id: ack.packet_id, refused: is_failure(ack.reason_code) }
            }
            WirePacket::PublishRelease(ack) => Packet::PubRel(ack.packet_id),
            WirePacket::PublishComplete(ack) => Packet::PubComp(ack.packet_id),
            WirePacket::Subscribe(subscribe) => Packet::Subscribe(self::subscribe(subscribe)),
            WirePacket::Unsubscribe(unsubscribe) => Packet::Unsubscribe {
                packet_id: unsubscribe.packet_id,
                filters: unsubscribe.topic_filters.into_iter().map(|filter| filter.as_str().to_owned()).collect(),
                user: string_pairs(unsubscribe.user_properties),
            },
            WirePacket::PingRequest => Packet::PingReq,
            WirePacket::Disconnect(disconnect) => Packet::Disconnect {
                reason: disconnect.reason_code.into(),
                session_expiry_s: disconnect.session_expiry_interval_secs,
            },
            WirePacket::Auth(auth) => Packet::Auth(Box::new(self::auth(*auth))),
            WirePacket::ConnectAck(_)
            | WirePacket::SubscribeAck(_)
            | WirePacket::UnsubscribeAck(_)
            | WirePacket::PingResponse => Packet::ServerOnly,
        },
    })
}

/// Reason codes from 0x80 on are failures (MQTT 5.0, 2.4).
#[inline]
fn is_failure(code: PublishAckReason) -> bool {
    u8::from(code) >= 0x80
}

fn connect(connect: WireConnect) -> Connect {
    Connect {
        protocol: Protocol::V5,
        client_id: connect.client_id.as_str().to_owned(),
        clean_start: connect.clean_start,
        keep_alive_s: connect.keep_alive,
        username: connect.username.map(|name| name.as_str().to_owned()),
        password: connect.password.map(|password| Password(password.to_vec())),
        will: connect.last_will.map(will),
        session_expiry_s: connect.session_expiry_interval_secs,
        receive_maximum: connect.receive_max.map_or(u16::MAX, NonZeroU16::get),
        topic_alias_maximum: connect.topic_alias_max,
        authentication_method: connect.auth_method.map(|method| method.as_str().to_owned()),
        authentication_data: connect.auth_data.map_or_else(Vec::new, |data| data.to_vec()),
        user_properties: string_pairs(connect.user_properties),
    }
}

fn auth(auth: WireAuth) -> Auth {
    Auth {
        purpose: match auth.reason_code {
            AuthReasonCode::Success => AuthPurpose::Success,
            AuthReasonCode::ContinueAuth => AuthPurpose::Continue,
            AuthReasonCode::ReAuth => AuthPurpose::ReAuthenticate,
        },
        method: auth.auth_method.map_or_else(String::new, |method| method.as_str().to_owned()),
        data: auth.auth_data.map_or_else(Vec::new, |data| data.to_vec()),
    }
}

fn will(will: LastWill) -> Will {
    Will {
        message: Message {
            topic: will.topic.as_str().to_owned(),
            payload: will.message.to_vec(),
            qos: qos(will.qos),
            retain: will.retain,
            properties: MessageProperties {
                utf8_payload: will.is_utf8_payload.unwrap_or(false),
                expiry_s: will.message_expiry_interval,
                content_type: will.content_type.map(|text| text.as_str().to_owned()),
                response_topic: will.response_topic.map(|topic| topic.as_str().to_owned()),
                correlation_data: will.correlation_data.map(|data| data.to_vec()),
                user: string_pairs(will.user_properties),
            },
        },
        delay_s: will.will_delay_interval_sec.unwrap_or(0),
    }
}

fn subscribe(subscribe: WireSubscribe) -> Subscribe {
    Subscribe {
        packet_id: subscribe.packet_id,
        subscription_id: subscribe.id,
        user: string_pairs(subscribe.user_properties),
        filters: subscribe
            .topic_filters
            .into_iter()
            .map(|(filter, options)| RequestedSubscription {
                filter: filter.as_str().to_owned(),
                qos: qos(options.qos),
                no_local: options.no_local,
                retain_as_published: options.retain_as_published,
                retain_handling: match options.retain_handling {
                    WireRetainHandling::AtSubscribe => RetainHandling::AtSubscribe,
                    WireRetainHandling::AtSubscribeNew => RetainHandling::AtNewSubscribe,
                    WireRetainHandling::NoAtSubscribe => RetainHandling::Never,
                },
            })
            .collect(),
    }
}

fn string_pairs(properties: Vec<(ByteString, ByteString)>) -> Vec<(String, String)> {
    properties.into_iter().map(|(key, value)| (key.as_str().to_owned(), value.as_str().to_owned())).collect()
}

/// Converts an outgoing packet other than PUBLISH for the codec.
pub(crate) fn encodable(outgoing: &Outgoing, reason_string: Option<ByteString>) -> Option<Encoded> {
    let packet = match outgoing {
        Outgoing::Publish(_) => return None, // written by `publish.rs`
        Outgoing::ConnAck(connack) => {
            WirePacket::ConnectAck(Box::new(ConnectAck { reason_string, ..self::connack(connack) }))
        }
        Outgoing::PubAck(packet_id, code) => WirePacket::PublishAck(puback_or_pubrec(*packet_id, *code, reason_string)),
        Outgoing::PubRec(packet_id, code) => {
            WirePacket::PublishReceived(puback_or_pubrec(*packet_id, *code, reason_string))
        }
        Outgoing::PubRel(packet_id, code) => WirePacket::PublishRelease(pubrel_or_pubcomp(*packet_id, *code)),
        Outgoing::PubComp(packet_id, code) => WirePacket::PublishComplete(pubrel_or_pubcomp(*packet_id, *code)),
        Outgoing::SubAck(packet_id, results) => WirePacket::SubscribeAck(SubscribeAck {
            packet_id: *packet_id,
            properties: Vec::new(),
            reason_string,
            status: results.iter().map(|result| suback_reason_code(*result)).collect(),
        }),
        Outgoing::UnsubAck(packet_id, results) => WirePacket::UnsubscribeAck(UnsubscribeAck {
            packet_id: *packet_id,
            properties: Vec::new(),
            reason_string: None,
            status: results
                .iter()
                .map(|result| match result {
                    UnsubscribeResult::Removed => UnsubscribeAckReason::Success,
                    UnsubscribeResult::NotSubscribed => UnsubscribeAckReason::NoSubscriptionExisted,
                    UnsubscribeResult::RateLimited => UnsubscribeAckReason::ImplementationSpecificError,
                })
                .collect(),
        }),
        Outgoing::PingResp => WirePacket::PingResponse,
        Outgoing::Auth(auth) => WirePacket::Auth(Box::new(WireAuth {
            reason_code: match auth.purpose {
                AuthPurpose::Success => AuthReasonCode::Success,
                AuthPurpose::Continue => AuthReasonCode::ContinueAuth,
                AuthPurpose::ReAuthenticate => AuthReasonCode::ReAuth,
            },
            auth_method: Some(ByteString::from(auth.method.as_str())),
            auth_data: non_empty_bytes(&auth.data),
            ..WireAuth::default()
        })),
        Outgoing::Disconnect { code, server_reference, .. } => {
            let code = DisconnectReasonCode::try_from(code.byte()).unwrap_or(DisconnectReasonCode::UnspecifiedError);
            let server_reference = server_reference.as_ref().map(|reference| ByteString::from(reference.as_ref()));
            WirePacket::Disconnect(Box::new(Disconnect { server_reference, reason_string, ..Disconnect::new(code) }))
        }
    };

    Some(Encoded::Packet(packet))
}

fn connack(connack: &ConnAck) -> ConnectAck {
    let reason_code = ConnectAckReason::try_from(connack.code.byte()).unwrap_or(ConnectAckReason::UnspecifiedError);
    if connack.code != ReasonCode::Success {
        return ConnectAck { reason_code, ..ConnectAck::default() };
    }

    ConnectAck {
        session_present: connack.session_present,
        reason_code,
        session_expiry_interval_secs: connack.session_expiry_s,
        receive_max: NonZeroU16::new(connack.receive_maximum).unwrap_or(NonZeroU16::MAX),
        // A limit of 0 means no limit, so the property is omitted.
        max_packet_size: Some(connack.packet_bytes_max).filter(|max| *max > 0),
        assigned_client_id: connack.assigned_client_id.as_deref().map(ByteString::from),
        topic_alias_max: connack.topic_alias_maximum,
        retain_available: true,
        wildcard_subscription_available: true,
        subscription_identifiers_available: true,
        shared_subscription_available: true,
        server_keepalive_sec: connack.server_keep_alive_s,
        auth_method: connack.authentication.as_ref().map(|(method, _)| ByteString::from(method.as_str())),
        auth_data: connack.authentication.as_ref().and_then(|(_, data)| non_empty_bytes(data)),
        ..ConnectAck::default()
    }
}

/// Returns `None` for empty data, so that the property is omitted.
fn non_empty_bytes(data: &[u8]) -> Option<Bytes> {
    (!data.is_empty()).then(|| Bytes::copy_from_slice(data))
}

fn puback_or_pubrec(packet_id: NonZeroU16, code: ReasonCode, reason_string: Option<ByteString>) -> PublishAck {
    let reason_code = PublishAckReason::try_from(code.byte()).unwrap_or(PublishAckReason::UnspecifiedError);
    PublishAck { packet_id, reason_code, properties: Vec::new(), reason_string }
}

fn pubrel_or_pubcomp(packet_id: NonZeroU16, code: ReasonCode) -> PublishAck2 {
    let reason_code = PublishAck2Reason::try_from(code.byte()).unwrap_or(PublishAck2Reason::PacketIdNotFound);
    PublishAck2 { packet_id, reason_code, properties: Vec::new(), reason_string: None }
}

fn suback_reason_code(result: SubscribeResult) -> SubscribeAckReason {
    match result {
        SubscribeResult::Granted { qos, .. } => match qos {
            QoS::AtMostOnce => SubscribeAckReason::GrantedQos0,
            QoS::AtLeastOnce => SubscribeAckReason::GrantedQos1,
            QoS::ExactlyOnce => SubscribeAckReason::GrantedQos2,
        },
        SubscribeResult::InvalidCondition { .. } => SubscribeAckReason::ImplementationSpecificError,
        SubscribeResult::Refused(code) => {
            SubscribeAckReason::try_from(code.byte()).unwrap_or(SubscribeAckReason::UnspecifiedError)
        }
    }
}
