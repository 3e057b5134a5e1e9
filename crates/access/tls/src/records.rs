//! Record sizes for clients with small buffers. rustls ignores both extensions that request a size, so they are read
//! here, and honoured without an acknowledgement. Its `max_fragment_size` is not used, because it also fragments
//! handshake messages, which Mbed TLS 2.28 cannot reassemble.

/// The maximum plaintext of any TLS record (RFC 8446, 5.1).
pub const RECORD_BYTES_MAX: usize = 16_384;

const HANDSHAKE: u8 = 22;
/// The message header, version and random of a ClientHello.
const HELLO_FIXED_BYTES: usize = 38;
/// RFC 6066, 4.
const MAX_FRAGMENT_LENGTH: u16 = 1;
/// RFC 8449, 4.
const RECORD_SIZE_LIMIT: u16 = 28;
const RECORD_SIZE_LIMIT_MIN: u16 = 64;

/// Returns the plaintext limit that the ClientHello in these records requests.
#[must_use]
pub fn requested_record_limit(mut records: &[u8]) -> Option<usize> {
    let mut hello = Vec::new();
    while let [HANDSHAKE, _, _, rest @ ..] = records
        && let Some((fragment, rest)) = length_prefixed(rest, 2)
    {
        hello.extend_from_slice(fragment);
        records = rest;
    }

    let (_session_id, rest) = length_prefixed(hello.get(HELLO_FIXED_BYTES..)?, 1)?;
    let (_cipher_suites, rest) = length_prefixed(rest, 2)?;
    let (_compression, rest) = length_prefixed(rest, 1)?;
    let (mut extensions, _) = length_prefixed(rest, 2)?;
    let mut limit = None;
    while let Some((kind, rest)) = extensions.split_first_chunk::<2>() {
        let (value, rest) = length_prefixed(rest, 2)?;
        match (u16::from_be_bytes(*kind), value) {
            (MAX_FRAGMENT_LENGTH, &[code @ 1..=4]) => limit = Some(256_usize << code),
            // This extension takes precedence. In TLS 1.3, its value includes one byte for the content type.
            (RECORD_SIZE_LIMIT, &[high, low]) => {
                return Some(usize::from(u16::from_be_bytes([high, low]).max(RECORD_SIZE_LIMIT_MIN)) - 1);
            }
            _ => {}
        }

        extensions = rest;
    }

    limit
}

/// Gives each handshake message in a server's first record a record of its own. In TLS 1.2, that record is the whole
/// unencrypted flight. Returns `None` unless it consists of complete handshake messages.
#[must_use]
pub fn split_first_record(records: &[u8]) -> Option<Vec<u8>> {
    let [HANDSHAKE, major, minor, rest @ ..] = records else { return None };
    let (mut messages, later_records) = length_prefixed(rest, 2)?;
    let mut split = Vec::new();
    while let [_kind, rest @ ..] = messages {
        let (_, rest) = length_prefixed(rest, 3)?;
        let message = &messages[..messages.len() - rest.len()];
        split.extend([HANDSHAKE, *major, *minor]);
        split.extend(u16::try_from(message.len()).ok()?.to_be_bytes());
        split.extend_from_slice(message);
        messages = rest;
    }

    split.extend_from_slice(later_records);
    Some(split)
}

/// Splits off a value whose length precedes it in `width` bytes.
fn length_prefixed(bytes: &[u8], width: usize) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_at_checked(width)?;
    rest.split_at_checked(length.iter().fold(0, |sum, byte| sum * 256 + usize::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(content: &[u8]) -> Vec<u8> {
        [&[HANDSHAKE, 3, 3, 0, content.len() as u8], content].concat()
    }

    #[test]
    fn the_limit_is_read_from_a_whole_or_fragmented_hello() {
        for (extensions, limit) in [
            (vec![], None),
            (vec![0, 23, 0, 0, 0, 1, 0, 1, 1], Some(512)),
            (vec![0, 1, 0, 1, 4], Some(4096)),
            (vec![0, 1, 0, 1, 200], None),
            (vec![0, 1, 0, 1, 1, 0, 28, 0, 2, 4, 1], Some(1024)),
            (vec![0, 28, 0, 2, 0, 0], Some(63)),
            (vec![0, 28, 0, 9, 4, 1], None),
        ] {
            let lists = vec![0, 0, 2, 0xC0, 0x2F, 1, 0, 0, extensions.len() as u8];
            let hello: Vec<u8> = [vec![1_u8; HELLO_FIXED_BYTES], lists, extensions].concat();
            for size in 1..=hello.len() {
                let records: Vec<u8> = hello.chunks(size).flat_map(record).collect();
                assert_eq!(requested_record_limit(&records), limit, "{records:?}");
                assert_eq!(requested_record_limit(&record(&hello[..size - 1])), None);
            }
        }
    }

    #[test]
    fn only_the_first_record_is_split_and_only_between_messages() {
        let flight = [2, 0, 0, 1, 7, 14, 0, 0, 0];
        let split = [record(&flight[..5]), record(&flight[5..]), record(&flight)].concat();
        assert_eq!(split_first_record(&record(&flight).repeat(2)), Some(split));
        assert_eq!(split_first_record(&record(&flight[..8])), None);
        assert_eq!(split_first_record(&[21, 3, 3, 0, 2, 2, 40]), None);
    }
}
