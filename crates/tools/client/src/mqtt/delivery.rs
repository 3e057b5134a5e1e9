//! Decodes the messages that a subscriber receives and builds their acknowledgements.

use super::{
    packet::{Packet, Version, acknowledge, kind},
    publish::Publish,
};

/// A received PUBLISH packet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivered {
    pub topic: String,
    pub payload: Vec<u8>,
    pub qos: u8,
    pub dup: bool,
    pub retain: bool,
    /// The packet identifier, or `None` at QoS 0.
    pub packet_id: Option<u16>,
}

impl Packet {
    /// Decodes a PUBLISH of any QoS. Returns `None` for other packets.
    #[must_use]
    pub fn delivered(&self, version: Version) -> Option<Delivered> {
        if self.kind() != kind::PUBLISH {
            return None;
        }

        let Publish { dup, qos, retain, topic, id, payload, .. } = Publish::read(version, self.first, &self.body)?;
        Some(Delivered {
            topic: String::from_utf8(topic).ok()?,
            payload,
            qos,
            dup,
            retain,
            packet_id: (qos > 0).then_some(id),
        })
    }

    /// Returns the topic and payload of a PUBLISH.
    #[must_use]
    pub fn publish(&self, version: Version) -> Option<(String, Vec<u8>)> {
        self.delivered(version).map(|message| (message.topic, message.payload))
    }

    /// Returns the packet identifier and reason code of an acknowledgement. An omitted reason code is 0.
    #[must_use]
    pub fn acknowledgement(&self) -> Option<(u16, u8)> {
        if !(kind::PUBACK..=kind::PUBCOMP).contains(&self.kind()) {
            return None;
        }
        let id = u16::from_be_bytes([*self.body.first()?, *self.body.get(1)?]);
        Some((id, self.body.get(2).copied().unwrap_or(0)))
    }

    /// Returns the packet that the receiver must send in response to this one in the QoS 1 or 2 flow (MQTT 5.0, 4.3).
    #[must_use]
    pub fn answer(&self, version: Version) -> Option<Vec<u8>> {
        let (first, id) = match self.kind() {
            kind::PUBLISH => match self.delivered(version)? {
                Delivered { qos: 1, packet_id, .. } => (0x40, packet_id?),
                Delivered { packet_id, .. } => (0x50, packet_id?),
            },
            kind::PUBREC if self.acknowledgement()?.1 < 0x80 => (0x62, self.acknowledgement()?.0),
            kind::PUBREL => (0x70, self.acknowledgement()?.0),
            _ => return None,
        };

        Some(acknowledge(first, id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Packet {
        Packet { first: bytes[0], body: bytes[2..].to_vec() }
    }

    #[test]
    fn a_message_of_any_qos_is_read_back_and_answered_as_the_standard_says() {
        for version in [Version::V311, Version::V5] {
            for (qos, first) in [(0, None), (1, Some(0x40)), (2, Some(0x50))] {
                let sent =
                    read(&Publish { retain: qos == 1, ..Publish::new("a/b", "hello").at(qos, 513) }.bytes(version));
                let delivered = sent.delivered(version).unwrap();
                assert_eq!((delivered.topic.as_str(), delivered.payload.as_slice()), ("a/b", &b"hello"[..]));
                assert_eq!((delivered.qos, delivered.dup, delivered.retain), (qos, false, qos == 1));
                assert_eq!(delivered.packet_id, (qos > 0).then_some(513));
                assert_eq!(sent.answer(version), first.map(|first| vec![first, 2, 2, 1]));
            }
        }
    }

    #[test]
    fn the_qos_2_handshake_continues_unless_rejected() {
        let pubrec = read(&[0x50, 2, 2, 1]);
        assert_eq!((pubrec.acknowledgement(), pubrec.answer(Version::V5)), (Some((513, 0)), Some(vec![0x62, 2, 2, 1])));
        let refused = read(&[0x50, 3, 2, 1, 0x97]);
        assert_eq!((refused.acknowledgement(), refused.answer(Version::V5)), (Some((513, 0x97)), None));
        assert_eq!(read(&[0x62, 2, 2, 1]).answer(Version::V311), Some(vec![0x70, 2, 2, 1]));
        assert_eq!(read(&[0x70, 2, 2, 1]).answer(Version::V311), None);
    }
}
