//! Encodes and decodes PUBLISH packets.

use super::packet::{Version, packet, property_list, read_variable, text};

/// A PUBLISH packet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Publish {
    pub dup: bool,
    /// The QoS level. The invalid value 3 is allowed.
    pub qos: u8,
    pub retain: bool,
    pub topic: Vec<u8>,
    /// The packet identifier, which is omitted at QoS 0.
    pub id: u16,
    /// The encoded properties, without the length prefix.
    pub properties: Vec<u8>,
    pub payload: Vec<u8>,
}

impl Publish {
    /// Creates a QoS 0 message that is not retained.
    #[must_use]
    pub fn new(topic: &str, payload: impl AsRef<[u8]>) -> Self {
        Publish {
            dup: false,
            qos: 0,
            retain: false,
            topic: topic.as_bytes().to_vec(),
            id: 0,
            properties: Vec::new(),
            payload: payload.as_ref().to_vec(),
        }
    }

    /// Sets the QoS and the packet identifier.
    #[must_use]
    pub fn at(mut self, qos: u8, id: u16) -> Self {
        self.qos = qos;
        self.id = id;
        self
    }

    #[must_use]
    pub fn retained(mut self) -> Self {
        self.retain = true;
        self
    }

    /// Replaces the encoded properties.
    #[must_use]
    pub fn with(mut self, properties: &[u8]) -> Self {
        self.properties = properties.to_vec();
        self
    }

    /// Encodes the packet.
    #[must_use]
    pub fn bytes(&self, version: Version) -> Vec<u8> {
        let mut body = text(&self.topic);
        if self.qos > 0 {
            body.extend(self.id.to_be_bytes());
        }
        body.extend(property_list(version, &self.properties));
        body.extend(&self.payload);
        packet(0x30 | u8::from(self.dup) << 3 | self.qos << 1 | u8::from(self.retain), &body)
    }

    /// Decodes a PUBLISH from its first byte and its body.
    #[must_use]
    pub fn read(version: Version, first: u8, body: &[u8]) -> Option<Self> {
        let length = usize::from(u16::from_be_bytes([*body.first()?, *body.get(1)?]));
        let topic = body.get(2..2 + length)?.to_vec();
        let mut rest = body.get(2 + length..)?;
        let qos = first >> 1 & 3;
        let mut id = 0;

        if qos > 0 {
            id = u16::from_be_bytes([*rest.first()?, *rest.get(1)?]);
            rest = rest.get(2..)?;
        }

        let mut properties = Vec::new();
        if version == Version::V5 {
            let (size, used) = read_variable(rest)?;
            properties = rest.get(used..used + size)?.to_vec();
            rest = rest.get(used + size..)?;
        }

        let dup = first & 8 != 0;
        let retain = first & 1 != 0;
        Some(Publish { dup, qos, retain, topic, id, properties, payload: rest.to_vec() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_publish_is_read_back() {
        for version in [Version::V311, Version::V5] {
            let publish = Publish::new("a/b", "hello").at(2, 77).retained();
            let bytes = publish.bytes(version);
            assert_eq!(Publish::read(version, bytes[0], &bytes[2..]), Some(publish));
        }
    }
}
