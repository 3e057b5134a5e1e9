//! Parses the fixed header (MQTT 5.0, 2.1) to find packet boundaries.

use rollcall_mqtt_driver::PacketStart;

/// First byte of CONNECT.
pub(crate) const CONNECT: u8 = 0x10;
const PUBLISH: u8 = 0x30;
/// DUP flag, which MQTT 3.1 allows on SUBSCRIBE, UNSUBSCRIBE and PUBREL.
const DUP: u8 = 0x08;
/// The first header byte of PUBREL, SUBSCRIBE and UNSUBSCRIBE when the DUP flag is set.
const WITH_DUP_IN_31: [u8; 3] = [0x6A, 0x8A, 0xAA];

/// The first byte and the size of a packet at the start of the buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Frame {
    first_byte: u8,
    header_len: usize,
    body_len: usize,
}

/// Why a fixed header is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FrameFault {
    /// The Remaining Length does not use the minimum number of bytes (MQTT-1.5.5-1).
    Malformed,
    /// The Remaining Length has more than four bytes, so the packet boundary is unknown.
    LengthOverflow,
    /// The packet is larger than allowed.
    TooLarge,
}

impl Frame {
    /// Returns the size of the whole packet in bytes.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.header_len + self.body_len
    }

    #[inline]
    pub(crate) fn is_connect(&self) -> bool {
        self.first_byte >> 4 == CONNECT >> 4
    }

    #[inline]
    pub(crate) fn is_publish(&self) -> bool {
        self.first_byte >> 4 == PUBLISH >> 4
    }

    /// Returns true if any of the low four bits of the first byte is set. For CONNECT, MQTT 3.1 ignores them and later
    /// versions reserve them.
    pub(crate) fn has_flags(&self) -> bool {
        self.first_byte & 0x0F != 0
    }

    /// Returns the packet without its fixed header. `src` must contain the whole packet.
    #[inline]
    pub(crate) fn body<'a>(&self, src: &'a [u8]) -> &'a [u8] {
        src.get(self.header_len..self.len()).unwrap_or_default()
    }
}

/// Parses a fixed header without consuming it. Returns `None` if more bytes are needed. An oversized packet is rejected
/// as soon as its length is known, before its body arrives.
#[inline]
pub(crate) fn peek(src: &[u8], packet_bytes_max: u32) -> Result<Option<Frame>, FrameFault> {
    let Some((first, rest)) = src.split_first() else {
        return Ok(None);
    };

    // Read the Remaining Length, a variable byte integer of one to four bytes.
    let mut body_len: u32 = 0;
    for byte_index in 0..4 {
        let Some(byte) = rest.get(byte_index) else {
            return Ok(None);
        };

        body_len |= u32::from(byte & 0x7F) << (7 * byte_index);
        let is_last_byte = byte & 0x80 == 0;
        if is_last_byte {
            let is_overlong = byte_index > 0 && *byte == 0;
            if is_overlong {
                return Err(FrameFault::Malformed);
            }

            let header_len = byte_index + 2; // the first byte, and `byte_index + 1` length bytes
            let body_len = usize::try_from(body_len).map_err(|_| FrameFault::TooLarge)?;
            if header_len + body_len > usize::try_from(packet_bytes_max).unwrap_or(usize::MAX) {
                return Err(FrameFault::TooLarge);
            }

            return Ok(Some(Frame { first_byte: *first, header_len, body_len }));
        }
    }

    Err(FrameFault::LengthOverflow)
}

/// Describes the packet at the start of the buffer, which may be incomplete.
pub(crate) fn packet_start(src: &[u8]) -> Option<PacketStart> {
    let frame = peek(src, u32::MAX).ok()??;
    let topic = if frame.is_publish() { src.get(frame.header_len..).and_then(topic_prefix) } else { None };
    Some(PacketStart { bytes: frame.len(), topic })
}

/// Counts up to `max` complete packets of one type at the start of `src`.
pub(crate) fn count_leading(mut src: &[u8], packet_type: u8, max: usize) -> usize {
    let skip_one = || {
        let frame = peek(src, u32::MAX).ok()?.filter(|frame| frame.first_byte >> 4 == packet_type)?;
        src = src.get(frame.len()..)?;
        Some(())
    };

    std::iter::from_fn(skip_one).take(max).count()
}

/// Returns up to `TOPIC_BYTES_MAX` bytes of the topic at the start of a PUBLISH body. Returns `None` if the topic is
/// empty or those bytes have not arrived yet.
fn topic_prefix(body: &[u8]) -> Option<String> {
    let (length_bytes, rest) = body.split_first_chunk::<2>()?;
    let topic_len = usize::from(u16::from_be_bytes(*length_bytes));
    let prefix = rest.get(..topic_len.min(PacketStart::TOPIC_BYTES_MAX))?;
    (!prefix.is_empty()).then(|| String::from_utf8_lossy(prefix).into_owned())
}

/// Clears the DUP flag of SUBSCRIBE, UNSUBSCRIBE and PUBREL. MQTT 3.1 allows it on retransmissions, but later versions
/// and the codec do not.
pub(crate) fn clear_v31_dup_flag(src: &mut [u8]) {
    if let Some(first) = src.first_mut()
        && WITH_DUP_IN_31.contains(first)
    {
        *first &= !DUP;
    }
}
