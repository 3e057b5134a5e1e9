//! The two payload formats. Both carry a header with the message's scheduled time and its publisher's number.

pub(super) const HEADER_BYTES: usize = 12;
/// A JSON payload continues with the header in hexadecimal, and with padding in the same string.
const JSON_START: &[u8] = br#"{"temp":35,"header":""#;
const JSON_END: &[u8] = br#""}"#;
const HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";

#[derive(Clone, Copy, Debug)]
pub(super) enum PayloadFormat {
    Binary,
    Json,
}

impl PayloadFormat {
    pub(super) fn bytes_min(self) -> usize {
        match self {
            PayloadFormat::Binary => HEADER_BYTES,
            PayloadFormat::Json => JSON_START.len() + 2 * HEADER_BYTES + JSON_END.len(),
        }
    }

    /// Returns a payload whose header is all zeros. `bytes` must be at least [`Self::bytes_min`].
    pub(super) fn blank(self, bytes: usize) -> Vec<u8> {
        match self {
            PayloadFormat::Binary => vec![0; bytes],
            PayloadFormat::Json => {
                let mut payload = JSON_START.to_vec();
                payload.resize(bytes - JSON_END.len(), b'0');
                payload.extend_from_slice(JSON_END);
                payload
            }
        }
    }

    pub(super) fn write_header(self, payload: &mut [u8], header: [u8; HEADER_BYTES]) {
        match self {
            PayloadFormat::Binary => payload[..HEADER_BYTES].copy_from_slice(&header),
            PayloadFormat::Json => {
                let nibbles = header.into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
                for (digit, nibble) in payload[JSON_START.len()..].iter_mut().zip(nibbles) {
                    *digit = HEX_DIGITS[usize::from(nibble)];
                }
            }
        }
    }

    pub(super) fn read_header(self, payload: &[u8]) -> Option<[u8; HEADER_BYTES]> {
        match self {
            PayloadFormat::Binary => payload.first_chunk().copied(),
            PayloadFormat::Json => {
                let digits = payload.strip_prefix(JSON_START)?.get(..2 * HEADER_BYTES)?;
                let number = u128::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
                number.to_be_bytes().last_chunk().copied()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PayloadFormat::Json;

    #[test]
    fn a_json_payload_has_the_requested_size_a_temperature_and_its_header() {
        assert_eq!(Json.bytes_min(), 47, "the help text states this size");

        let header = [0, 1, 2, 3, 4, 5, 6, 7, 0x8f, 0xa0, 0xcd, 0xff];
        for bytes in [Json.bytes_min(), 64] {
            let mut payload = Json.blank(bytes);
            Json.write_header(&mut payload, header);
            let json: serde_json::Value = serde_json::from_slice(&payload).unwrap();
            assert_eq!((payload.len(), json["temp"].as_u64()), (bytes, Some(35)));
            assert_eq!(Json.read_header(&payload), Some(header));
        }
        assert_eq!(Json.read_header(&[0; 64]), None);
    }
}
