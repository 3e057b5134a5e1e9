//! Control packets as bytes, valid or malformed: nothing is checked here.

/// The protocol version of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Version {
    /// MQTT 3.1.
    V31,
    /// MQTT 3.1.1.
    V311,
    /// MQTT 5.0.
    V5,
}

/// Types of control packets, as the upper half of the first byte.
pub mod kind {
    /// CONNECT.
    pub const CONNECT: u8 = 1;
    /// CONNACK.
    pub const CONNACK: u8 = 2;
    /// PUBLISH.
    pub const PUBLISH: u8 = 3;
    /// PUBACK.
    pub const PUBACK: u8 = 4;
    /// PUBREC.
    pub const PUBREC: u8 = 5;
    /// PUBREL.
    pub const PUBREL: u8 = 6;
    /// PUBCOMP.
    pub const PUBCOMP: u8 = 7;
    /// SUBSCRIBE.
    pub const SUBSCRIBE: u8 = 8;
    /// SUBACK.
    pub const SUBACK: u8 = 9;
    /// UNSUBSCRIBE.
    pub const UNSUBSCRIBE: u8 = 10;
    /// UNSUBACK.
    pub const UNSUBACK: u8 = 11;
    /// PINGRESP.
    pub const PINGRESP: u8 = 13;
    /// DISCONNECT.
    pub const DISCONNECT: u8 = 14;
    /// AUTH.
    pub const AUTH: u8 = 15;
}

/// PINGREQ.
pub const PINGREQ: [u8; 2] = [0xC0, 0];
/// DISCONNECT, normal.
pub const DISCONNECT: [u8; 2] = [0xE0, 0];

/// One packet as it came.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Packet {
    /// Type and flags.
    pub first: u8,
    /// Everything after the remaining length.
    pub body: Vec<u8>,
}

impl Packet {
    /// Takes the first packet out of what has arrived, if all of it is there.
    pub fn take(unread: &mut Vec<u8>) -> Option<Packet> {
        let (length, used) = read_variable(unread.get(1..)?)?;
        let packet = Packet { first: unread[0], body: unread.get(1 + used..1 + used + length)?.to_vec() };
        unread.drain(..1 + used + length);
        Some(packet)
    }

    /// The type, one of [`kind`].
    #[must_use]
    pub fn kind(&self) -> u8 {
        self.first >> 4
    }

    /// The packet identifier at the beginning of most packets.
    #[must_use]
    pub fn id(&self) -> u16 {
        u16::from_be_bytes([self.body.first().copied().unwrap_or(0), self.body.get(1).copied().unwrap_or(0)])
    }
}

/// A string or binary data: two bytes of length, then the bytes as they are. What is too long is cut.
#[must_use]
pub fn text(bytes: &[u8]) -> Vec<u8> {
    let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    [&length.to_be_bytes(), &bytes[..usize::from(length)]].concat()
}

/// First byte, remaining length, body.
#[must_use]
pub fn packet(first: u8, body: &[u8]) -> Vec<u8> {
    [&[first], variable(body.len()).as_slice(), body].concat()
}

/// A number in seven bits a byte, the lowest first.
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

/// Reads such a number; with how many bytes it took.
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

/// The property list of MQTT 5 with its length; nothing in older versions.
#[must_use]
pub fn property_list(version: Version, properties: &[u8]) -> Vec<u8> {
    if version == Version::V5 { [variable(properties.len()).as_slice(), properties].concat() } else { Vec::new() }
}

/// A SUBSCRIBE with this identifier; each filter with its options.
#[must_use]
pub fn subscribe(version: Version, id: u16, filters: &[(&str, u8)]) -> Vec<u8> {
    let mut body = id.to_be_bytes().to_vec();
    body.extend(property_list(version, &[]));
    for (filter, options) in filters {
        body.extend(text(filter.as_bytes()));
        body.push(*options);
    }
    packet(0x82, &body)
}

/// An UNSUBSCRIBE with this identifier.
#[must_use]
pub fn unsubscribe(version: Version, id: u16, filters: &[&str]) -> Vec<u8> {
    let mut body = id.to_be_bytes().to_vec();
    body.extend(property_list(version, &[]));
    filters.iter().for_each(|filter| body.extend(text(filter.as_bytes())));
    packet(0xA2, &body)
}

/// PUBACK, PUBREC, PUBREL or PUBCOMP of this identifier, by its first byte.
#[must_use]
pub fn acknowledge(first: u8, id: u16) -> Vec<u8> {
    packet(first, &id.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_back() {
        for number in [0, 127, 128, 16_384, 268_435_455] {
            let bytes = variable(number);
            assert_eq!(read_variable(&bytes), Some((number, bytes.len())));
        }
        assert_eq!(read_variable(&[0x80, 0x80, 0x80, 0x80, 1]), None);
    }
}
