//! Converts MQTT 3.1 and 3.1.1 packets from and to the types of ntex-mqtt.

use super::{qos, wire_qos};
use ntex_mqtt::v3::codec::{
    Connect as WireConnect, ConnectAck, ConnectAckReason, Decoded, Encoded, Packet as WirePacket, SubscribeReturnCode,
};
use rollcall_session::{
    Connect, Outgoing, Packet, Password, RequestedSubscription, RetainHandling, Subscribe, SubscribeResult,
};
use rollcall_types::{Message, MessageProperties, Protocol, Will};

/// Converts a decoded packet other than PUBLISH.
pub(crate) fn packet(decoded: Decoded, protocol: Protocol) -> Option<Packet> {
    Some(match decoded {
        Decoded::Publish(..) | Decoded::PayloadChunk(..) => return None,
        Decoded::Packet(packet, _) => match packet {
            WirePacket::Connect(connect) => Packet::Connect(Box::new(self::connect(*connect, protocol))),
            WirePacket::PublishAck { packet_id } => Packet::PubAck(packet_id),
            WirePacket::PublishReceived { packet_id } => Packet::PubRec { packet_id, refused: false },
            WirePacket::PublishRelease { packet_id } => Packet::PubRel(packet_id),
            WirePacket::PublishComplete { packet_id } => Packet::PubComp(packet_id),
            WirePacket::Subscribe { packet_id, topic_filters } => Packet::Subscribe(Subscribe {
                packet_id,
                subscription_id: None,
                user: Vec::new(), // MQTT 3 has no user properties
                filters: topic_filters
                    .into_iter()
                    .map(|(filter, requested_qos)| RequestedSubscription {
                        filter: filter.as_str().to_owned(),
                        qos: qos(requested_qos),
                        no_local: false,
                        retain_as_published: false,
                        retain_handling: RetainHandling::AtSubscribe,
                    })
                    .collect(),
            }),
            WirePacket::Unsubscribe { packet_id, topic_filters } => Packet::Unsubscribe {
                packet_id,
                filters: topic_filters.into_iter().map(|filter| filter.as_str().to_owned()).collect(),
                user: Vec::new(),
            },
            WirePacket::PingRequest => Packet::PingReq,
            // An MQTT 3 DISCONNECT equals the MQTT 5 reason code 0, normal disconnection.
            WirePacket::Disconnect => Packet::Disconnect { reason: 0, session_expiry_s: None },
            WirePacket::ConnectAck(_)
            | WirePacket::SubscribeAck { .. }
            | WirePacket::UnsubscribeAck { .. }
            | WirePacket::PingResponse => Packet::ServerOnly,
        },
    })
}

/// Converts a CONNECT. The fields that only MQTT 5 has get their default values.
fn connect(connect: WireConnect, protocol: Protocol) -> Connect {
    Connect {
        protocol,
        client_id: connect.client_id.as_str().to_owned(),
        clean_start: connect.clean_session,
        keep_alive_s: connect.keep_alive,
        username: connect.username.map(|name| name.as_str().to_owned()),
        password: connect.password.map(|password| Password(password.to_vec())),
        will: connect.last_will.map(|will| Will {
            message: Message {
                topic: will.topic.as_str().to_owned(),
                payload: will.message.to_vec(),
                qos: qos(will.qos),
                retain: will.retain,
                properties: MessageProperties::default(),
            },
            delay_s: 0,
        }),
        session_expiry_s: 0,
        receive_maximum: u16::MAX,
        topic_alias_maximum: 0,
        authentication_method: None,
        authentication_data: Vec::new(),
        user_properties: Vec::new(),
    }
}

/// Converts an outgoing packet for the codec. Returns `None` if the codec does not write it.
pub(crate) fn encodable(outgoing: &Outgoing, protocol: Protocol) -> Option<Encoded> {
    let packet = match outgoing {
        Outgoing::ConnAck(connack) => {
            // Some reason codes have no MQTT 3 equivalent. No CONNACK is sent for them (MQTT-3.2.2-6 in 3.1.1).
            let code = connack.code.v3_return_code()?;
            WirePacket::ConnectAck(ConnectAck {
                return_code: ConnectAckReason::try_from(code).ok()?,
                // MQTT 3.1 has no Session Present flag.
                session_present: connack.session_present && protocol == Protocol::V311,
            })
        }
        Outgoing::SubAck(packet_id, results) => WirePacket::SubscribeAck {
            packet_id: *packet_id,
            status: results.iter().map(|result| return_code(*result, protocol)).collect(),
        },
        Outgoing::UnsubAck(packet_id, _) => WirePacket::UnsubscribeAck { packet_id: *packet_id },
        Outgoing::PingResp => WirePacket::PingResponse,
        // `wire/short_form.rs` writes these acknowledgements without the codec.
        Outgoing::PubAck(..) | Outgoing::PubRec(..) | Outgoing::PubRel(..) | Outgoing::PubComp(..) => return None,
        // `publish.rs` writes PUBLISH. An MQTT 3 server sends neither AUTH nor DISCONNECT.
        Outgoing::Publish(_) | Outgoing::Auth(_) | Outgoing::Disconnect { .. } => return None,
    };

    Some(Encoded::Packet(packet))
}

/// Returns the SUBACK code. MQTT 3.1 has no failure code, so a `Refused` filter is granted QoS 0 and receives no
/// messages. A filter with a syntax error in its `$where` condition gets the failure code even in MQTT 3.1.
fn return_code(result: SubscribeResult, protocol: Protocol) -> SubscribeReturnCode {
    match result {
        SubscribeResult::Granted { qos, .. } => SubscribeReturnCode::Success(wire_qos(qos)),
        SubscribeResult::Refused(_) if protocol == Protocol::V31 => {
            SubscribeReturnCode::Success(ntex_mqtt::QoS::AtMostOnce)
        }
        SubscribeResult::Refused(_) | SubscribeResult::InvalidCondition { .. } => SubscribeReturnCode::Failure,
    }
}
