//! MQTT packets for load generators. They are appended to one buffer and parsed in place, without an allocation per
//! packet. The layout is that of MQTT 3.1.1 unless a function states otherwise.

use super::packet::{
    kind::{PUBLISH, PUBREL},
    push_variable, read_variable,
};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The buffer capacity that is reserved before each read.
const READ_BYTES: usize = 64 * 1024;
/// The maximum size of the Remaining Length field (2.2.3).
const LENGTH_BYTES_MAX: usize = 4;

/// Appends a PUBLISH (3.3). The packet id is left out at QoS 0.
pub fn publish(into: &mut Vec<u8>, topic: &str, qos: u8, packet_id: u16, payload: &[u8]) {
    let id_bytes = if qos > 0 { 2 } else { 0 };
    into.push(PUBLISH << 4 | qos << 1);
    push_variable(into, 2 + topic.len() + id_bytes + payload.len());
    into.extend_from_slice(&(topic.len() as u16).to_be_bytes());
    into.extend_from_slice(topic.as_bytes());

    if qos > 0 {
        into.extend_from_slice(&packet_id.to_be_bytes());
    }

    into.extend_from_slice(payload);
}

/// Appends an acknowledgement of type `kind` (3.4 to 3.7).
pub fn acknowledge(into: &mut Vec<u8>, kind: u8, packet_id: u16) {
    let flags = if kind == PUBREL { 2 } else { 0 };
    into.extend_from_slice(&[kind << 4 | flags, 2]);
    into.extend_from_slice(&packet_id.to_be_bytes());
}

/// One packet, borrowed from the read buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Frame<'a> {
    /// The packet type.
    pub kind: u8,
    flags: u8,
    /// The bytes after the Remaining Length field.
    pub body: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Returns the packet id of an acknowledgement.
    pub fn id(&self) -> u16 {
        self.body.first_chunk().map_or(0, |bytes| u16::from_be_bytes(*bytes))
    }

    /// Returns the QoS, packet id and payload of a PUBLISH.
    pub fn message(&self) -> Option<(u8, u16, &'a [u8])> {
        let (topic_bytes, rest) = self.body.split_first_chunk()?;
        let rest = rest.get(usize::from(u16::from_be_bytes(*topic_bytes))..)?;
        match self.flags >> 1 & 3 {
            0 => Some((0, 0, rest)),
            qos => rest.split_first_chunk().map(|(id, payload)| (qos, u16::from_be_bytes(*id), payload)),
        }
    }

    /// Like [`Self::message`], for MQTT 5. Skips the properties.
    pub fn message_v5(&self) -> Option<(u8, u16, &'a [u8])> {
        let (qos, id, rest) = self.message()?;
        let (length, used) = read_variable(rest)?;
        Some((qos, id, rest.get(used + length..)?))
    }
}

/// A buffer of received bytes that have not been split into packets yet.
#[derive(Debug, Default)]
pub struct Frames {
    bytes: Vec<u8>,
    start: usize,
}

impl Frames {
    /// Reads once from the stream into the buffer. EOF is an error.
    pub async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
        self.bytes.drain(..self.start);
        self.start = 0;
        self.bytes.reserve(READ_BYTES);
        match stream.read_buf(&mut self.bytes).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    /// Returns the next packet if it is complete. Fails if the Remaining Length field is longer than four bytes.
    pub fn next_frame(&mut self) -> io::Result<Option<Frame<'_>>> {
        let waiting = &self.bytes[self.start..];
        let Some((first, rest)) = waiting.split_first() else { return Ok(None) };
        let Some((length, used)) = read_variable(rest) else {
            return if rest.len() < LENGTH_BYTES_MAX { Ok(None) } else { Err(io::ErrorKind::InvalidData.into()) };
        };
        let Some(body) = rest.get(used..used + length) else { return Ok(None) };

        self.start += 1 + used + length;
        Ok(Some(Frame { kind: first >> 4, flags: first & 15, body }))
    }
}

#[cfg(test)]
mod tests {
    use super::{Frames, PUBLISH, PUBREL, acknowledge, publish};

    #[tokio::test]
    async fn framing_is_independent_of_chunk_boundaries() {
        let mut bytes = Vec::new();
        publish(&mut bytes, "a/b", 0, 0, b"zero");
        publish(&mut bytes, "a/b", 2, 513, &[7; 300]);
        acknowledge(&mut bytes, PUBREL, 9);

        for step in [1, 2, 3, 7, bytes.len()] {
            let mut frames = Frames::default();
            let mut seen = Vec::new();
            for mut chunk in bytes.chunks(step) {
                frames.fill(&mut chunk).await.unwrap();
                while let Some(packet) = frames.next_frame().unwrap() {
                    seen.push((
                        packet.kind,
                        packet.message().map(|(qos, id, load)| (qos, id, load.len())),
                        packet.id(),
                    ));
                }
            }

            assert_eq!(seen.len(), 3, "{step}");
            assert_eq!((seen[0].0, seen[0].1), (PUBLISH, Some((0, 0, 4))));
            assert_eq!(seen[1].1, Some((2, 513, 300)));
            assert_eq!((seen[2].0, seen[2].2), (PUBREL, 9));
        }
        assert!(Frames::default().fill(&mut &b""[..]).await.is_err(), "the end of the stream");
    }

    #[tokio::test]
    async fn an_unterminated_remaining_length_is_rejected() {
        let mut frames = Frames::default();
        frames.fill(&mut &[0x30, 0x80, 0x80, 0x80, 0x80][..]).await.unwrap();
        assert!(frames.next_frame().is_err());
    }

    #[test]
    fn subscribe_encoding_matches_the_specification() {
        let mut bytes = Vec::new();
        bytes.extend(crate::mqtt::subscribe(crate::mqtt::Version::V311, 1, &[("a/#", 1)]));
        assert_eq!(bytes, [&[0x82, 8, 0, 1, 0, 3][..], b"a/#", &[1]].concat());
    }
}
