//! Encodes and decodes MQTT control packets without validation, so that tests can build malformed ones.

/// The protocol version of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Version {
    V31,
    V311,
    V5,
}

/// The control packet types, as stored in the upper four bits of the first byte.
pub mod kind {
    pub const CONNECT: u8 = 1;
    pub const CONNACK: u8 = 2;
    pub const PUBLISH: u8 = 3;
    pub const PUBACK: u8 = 4;
    pub const PUBREC: u8 = 5;
    pub const PUBREL: u8 = 6;
    pub const PUBCOMP: u8 = 7;
    pub const SUBSCRIBE: u8 = 8;
    pub const SUBACK: u8 = 9;
    pub const UNSUBSCRIBE: u8 = 10;
    pub const UNSUBACK: u8 = 11;
    pub const PINGRESP: u8 = 13;
    pub const DISCONNECT: u8 = 14;
    pub const AUTH: u8 = 15;
}

/// An encoded PINGREQ packet.
pub const PINGREQ: [u8; 2] = [0xC0, 0];
/// An encoded DISCONNECT packet for a normal disconnection.
pub const DISCONNECT: [u8; 2] = [0xE0, 0];

/// A received packet whose body is not decoded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Packet {
    /// The first byte: packet type and flags.
    pub first: u8,
    /// The bytes after the Remaining Length field.
    pub body: Vec<u8>,
}

impl Packet {
    /// Removes the first packet from the buffer and returns it, if it is complete.
    pub fn take(unread: &mut Vec<u8>) -> Option<Packet> {
        let (length, used) = read_variable(unread.get(1..)?)?;
        let packet = Packet { first: unread[0], body: unread.get(1 + used..1 + used + length)?.to_vec() };
        unread.drain(..1 + used + length);
        Some(packet)
    }

    /// Returns the packet type, one of the constants in [`kind`].
    #[must_use]
    pub fn kind(&self) -> u8 {
        self.first >> 4
    }

    /// Returns the first two bytes of the body, which are the packet identifier in most packets.
    #[must_use]
    pub fn id(&self) -> u16 {
        u16::from_be_bytes([self.body.first().copied().unwrap_or(0), self.body.get(1).copied().unwrap_or(0)])
    }
}

/// Encodes a string or binary data with a two-byte length prefix. Truncates it to 65,535 bytes.
#[must_use]
pub fn text(bytes: &[u8]) -> Vec<u8> {
    let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    [&length.to_be_bytes(), &bytes[..usize::from(length)]].concat()
}

/// Encodes a packet from its first byte and its body, and inserts the Remaining Length.
#[must_use]
pub fn packet(first: u8, body: &[u8]) -> Vec<u8> {
    [&[first], variable(body.len()).as_slice(), body].concat()
}

/// Encodes a Variable Byte Integer: seven bits per byte, least significant first.
#[must_use]
pub fn variable(number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    push_variable(&mut bytes, number);
    bytes
}

pub(super) fn push_variable(bytes: &mut Vec<u8>, mut number: usize) {
    loop {
        let seven = u8::try_from(number % 128).unwrap_or(0);
        number /= 128;
        bytes.push(if number > 0 { seven | 0x80 } else { seven });
        if number == 0 {
            return;
        }
    }
}

/// Decodes a Variable Byte Integer and returns its value and its encoded length.
#[must_use]
pub fn read_variable(bytes: &[u8]) -> Option<(usize, usize)> {
    let mut value = 0;
    for (place, byte) in bytes.iter().take(4).enumerate() {
        value |= usize::from(byte & 0x7f) << (7 * place);
        if byte & 0x80 == 0 {
            return Some((value, place + 1));
        }
    }

    None
}

/// Returns the properties with their length prefix in MQTT 5, and no bytes in older versions.
#[must_use]
pub fn property_list(version: Version, properties: &[u8]) -> Vec<u8> {
    if version == Version::V5 { [variable(properties.len()).as_slice(), properties].concat() } else { Vec::new() }
}

/// Encodes a SUBSCRIBE packet. Each filter is paired with its subscription options byte.
#[must_use]
pub fn subscribe(version: Version, id: u16, filters: &[(&str, u8)]) -> Vec<u8> {
    subscribe_with(version, id, &[], filters)
}

/// Like [`subscribe`], with encoded properties. Only MQTT 5 sends them.
#[must_use]
pub fn subscribe_with(version: Version, id: u16, properties: &[u8], filters: &[(&str, u8)]) -> Vec<u8> {
    let mut body = id.to_be_bytes().to_vec();
    body.extend(property_list(version, properties));
    for (filter, options) in filters {
        body.extend(text(filter.as_bytes()));
        body.push(*options);
    }
    packet(0x82, &body)
}

/// Encodes an UNSUBSCRIBE packet.
#[must_use]
pub fn unsubscribe(version: Version, id: u16, filters: &[&str]) -> Vec<u8> {
    let mut body = id.to_be_bytes().to_vec();
    body.extend(property_list(version, &[]));
    filters.iter().for_each(|filter| body.extend(text(filter.as_bytes())));
    packet(0xA2, &body)
}

/// Encodes a PUBACK, PUBREC, PUBREL or PUBCOMP packet, selected by its first byte.
#[must_use]
pub fn acknowledge(first: u8, id: u16) -> Vec<u8> {
    packet(first, &id.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_round_trip() {
        for number in [0, 127, 128, 16_384, 268_435_455] {
            let bytes = variable(number);
            assert_eq!(read_variable(&bytes), Some((number, bytes.len())));
        }
        assert_eq!(read_variable(&[0x80, 0x80, 0x80, 0x80, 1]), None);
    }
}
