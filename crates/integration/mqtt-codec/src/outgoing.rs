//! Encodes the packets that a client sends.

use crate::frame::{Version, header_bytes};
use bytes::BytesMut;
use rumqttc::{
    mqttbytes::{QoS as QoS3, v4},
    v5::mqttbytes::{QoS, v5},
};

pub const PINGREQ: [u8; 2] = [0xC0, 0];
pub const DISCONNECT: [u8; 2] = [0xE0, 0];
/// `MQTT` with its length, which the protocol level follows.
const PROTOCOL_NAME_BYTES: usize = 6;
const BRIDGE_LEVEL_BIT: u8 = 0x80;

/// The first byte of PUBACK, PUBREC, PUBREL and PUBCOMP.
#[derive(Clone, Copy)]
pub enum Ack {
    Acknowledge = 0x40,
    Received = 0x50,
    Release = 0x62,
    Complete = 0x70,
}

/// A successful acknowledgement is the same in both versions.
#[must_use]
pub fn ack(kind: Ack, id: u16) -> [u8; 4] {
    let [high, low] = id.to_be_bytes();
    [kind as u8, 2, high, low]
}

/// Appends CONNECT, PUBLISH, SUBSCRIBE or UNSUBSCRIBE. For MQTT 3.1.1, properties and subscription options are left
/// out. Writes nothing if the packet has more than `limit` bytes.
pub fn encode(version: Version, packet: v5::Packet, limit: usize, out: &mut BytesMut) -> Result<(), String> {
    if version == Version::V5 {
        check_size(packet.size(), limit)?;
        return packet.write(out, None).map(drop).map_err(|error| error.to_string());
    }
    let packet = to_v311(packet)?;
    check_size(packet.size(), limit)?;
    packet.write(out, limit).map(drop).map_err(|error| error.to_string())
}

/// Sets the bit in an encoded MQTT 3.1.1 CONNECT by which Mosquitto and EMQX recognize a bridge.
pub fn mark_as_bridge(connect: &mut [u8]) {
    let position = header_bytes(connect) + PROTOCOL_NAME_BYTES;
    if let Some(level) = connect.get_mut(position) {
        *level |= BRIDGE_LEVEL_BIT;
    }
}

fn check_size(bytes: usize, limit: usize) -> Result<(), String> {
    if bytes > limit { Err(format!("the packet has {bytes} bytes, but the broker's limit is {limit}")) } else { Ok(()) }
}

fn to_v311(packet: v5::Packet) -> Result<v4::Packet, String> {
    Ok(match packet {
        v5::Packet::Connect(connect, will, login) => v4::Packet::Connect(v4::Connect {
            keep_alive: connect.keep_alive,
            clean_session: connect.clean_start,
            login: login.map(|login| v4::Login::new(login.username, login.password)),
            last_will: will.map(|will| v4::LastWill {
                topic: String::from_utf8_lossy(&will.topic).into_owned(),
                message: will.message,
                qos: qos3(will.qos),
                retain: will.retain,
            }),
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
        v5::Packet::Unsubscribe(v5::Unsubscribe { pkid, filters, .. }) => {
            v4::Packet::Unsubscribe(v4::Unsubscribe { pkid, topics: filters })
        }
        _ => return Err("the packet is not supported for MQTT 3.1.1".to_owned()),
    })
}

fn qos3(qos: QoS) -> QoS3 {
    match qos {
        QoS::AtMostOnce => QoS3::AtMostOnce,
        QoS::AtLeastOnce => QoS3::AtLeastOnce,
        QoS::ExactlyOnce => QoS3::ExactlyOnce,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connect() -> v5::Packet {
        let connect = v5::Connect { keep_alive: 9, client_id: "c".to_owned(), clean_start: false, properties: None };
        let will = v5::LastWill {
            topic: "t".into(),
            message: "m".into(),
            qos: QoS::AtLeastOnce,
            retain: true,
            properties: None,
        };

        v5::Packet::Connect(connect, Some(will), None)
    }

    #[test]
    fn an_mqtt_3_bridge_connect_keeps_its_session_and_will() {
        let mut out = BytesMut::new();
        encode(Version::V311, connect(), 100, &mut out).unwrap();
        mark_as_bridge(&mut out);
        assert_eq!(&out[..], b"\x10\x13\x00\x04MQTT\x84\x2C\x00\x09\x00\x01c\x00\x01t\x00\x01m");
    }

    #[test]
    fn a_packet_above_the_limit_is_not_written() {
        for version in [Version::V311, Version::V5] {
            let mut out = BytesMut::new();
            assert!(encode(version, connect(), 10, &mut out).unwrap_err().contains("limit is 10"));
            assert!(out.is_empty());
        }
    }
}
