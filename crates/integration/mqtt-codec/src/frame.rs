//! Splits a byte stream into packets.

use bytes::BytesMut;
use rumqttc::v5::mqttbytes::{Error, v5};

/// The largest Remaining Length (MQTT 5.0, 1.5.5).
pub const PACKET_BYTES_MAX: u32 = 268_435_455;
pub const CONNACK_BYTE: u8 = 0x20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    V311,
    V5,
}

/// The bytes of one complete packet.
pub struct Frame(pub(crate) BytesMut);

impl Frame {
    /// Removes the first packet from the input, if it is complete. Fails as soon as its header exceeds `bytes_max`.
    pub fn take(input: &mut BytesMut, bytes_max: u32) -> Result<Option<Frame>, String> {
        match v5::check(input.iter(), Some(bytes_max)) {
            Ok(header) => Ok(Some(Frame(input.split_to(header.frame_length())))),
            Err(Error::InsufficientBytes(_)) => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }

    #[must_use]
    pub fn size(&self) -> usize {
        self.0.len()
    }
}

#[must_use]
pub fn starts_with_publish(input: &[u8]) -> bool {
    matches!(input, [0x30..=0x3F, ..])
}

/// Returns the size of a complete packet's fixed header.
pub(crate) fn header_bytes(packet: &[u8]) -> usize {
    2 + packet.iter().skip(1).take_while(|byte| **byte >= 0x80).count()
}
