//! The wrapper ("envelope") around every stored value. It consists of a format version, a checksum over the value's
//! location and content, and the content. To "seal" a value is to wrap it in this way.
//!
//! All format versions use the same wrapper. The checksum covers the version and is verified first, so corruption is
//! not mistaken for a newer format.

use postcard::SerializerError;
use std::convert::Infallible;

/// The format version that this release writes. All older versions must remain readable.
pub(crate) const FORMAT_VERSION: u8 = 1;

/// Size of the header that precedes every stored value: the format version, then a little-endian CRC32.
pub(crate) const ENVELOPE_HEADER_BYTES: usize = 5;

/// Most values fit, so that their buffer is allocated once.
const INITIAL_CONTENT_BYTES: usize = 256;

/// Serializes the content of a stored value.
pub(crate) fn encode_content(
    value: &impl serde::Serialize,
) -> Result<Vec<u8>, SerializerError<Infallible, Infallible>> {
    postcard::serialize_with_flavor(value, Vec::with_capacity(INITIAL_CONTENT_BYTES))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum EnvelopeError {
    #[error("the data is truncated")]
    Truncated,
    #[error("checksum mismatch")]
    ChecksumMismatch,
    #[error("format version {0} is newer than this program knows ({FORMAT_VERSION})")]
    UnsupportedVersion(u8),
}

/// The location of a stored value. It is part of the checksum, so a value that appears at another location fails
/// verification.
#[derive(Clone, Copy)]
pub(crate) struct ChecksumScope<'a> {
    /// The kind of record or file.
    pub(crate) domain: &'static str,
    /// Bytes that uniquely identify the value among all records or files of the same kind.
    pub(crate) location: &'a [u8],
}

impl ChecksumScope<'_> {
    fn checksum(self, version: u8, content: &[u8]) -> u32 {
        let mut crc = crc32fast::Hasher::new();
        crc.update(self.domain.as_bytes());
        crc.update(&[0, version]);
        crc.update(self.location);
        crc.update(content);
        crc.finalize()
    }

    /// Returns `content` prefixed with the format version and a checksum.
    pub(crate) fn seal(self, content: &[u8]) -> Vec<u8> {
        self.seal_with_version(FORMAT_VERSION, content)
    }

    /// Appends the format version, a checksum and the concatenation of `parts` to `buffer`.
    pub(crate) fn seal_into(self, buffer: &mut Vec<u8>, parts: &[&[u8]]) {
        let start = buffer.len();
        buffer.extend_from_slice(&[FORMAT_VERSION, 0, 0, 0, 0]);
        parts.iter().for_each(|part| buffer.extend_from_slice(part));
        let (frame, content) = buffer[start..].split_at_mut(ENVELOPE_HEADER_BYTES);
        frame[1..].copy_from_slice(&self.checksum(FORMAT_VERSION, content).to_le_bytes());
    }

    pub(crate) fn seal_with_version(self, version: u8, content: &[u8]) -> Vec<u8> {
        let mut sealed = Vec::with_capacity(ENVELOPE_HEADER_BYTES + content.len());
        sealed.push(version);
        sealed.extend_from_slice(&self.checksum(version, content).to_le_bytes());
        sealed.extend_from_slice(content);
        sealed
    }

    /// Verifies a stored value's checksum and format version, and returns the content that follows them.
    pub(crate) fn unseal(self, sealed: &[u8]) -> Result<&[u8], EnvelopeError> {
        let Some((&[version, a, b, c, d], content)) = sealed.split_first_chunk::<ENVELOPE_HEADER_BYTES>() else {
            return Err(EnvelopeError::Truncated);
        };
        if u32::from_le_bytes([a, b, c, d]) != self.checksum(version, content) {
            return Err(EnvelopeError::ChecksumMismatch);
        }

        if version > FORMAT_VERSION {
            return Err(EnvelopeError::UnsupportedVersion(version));
        }

        Ok(content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: ChecksumScope<'_> = ChecksumScope { domain: "test", location: &[1, 2] };

    #[test]
    fn every_bit_flip_and_truncation_is_detected() {
        let sealed = PLACE.seal(b"content");
        assert_eq!(PLACE.unseal(&sealed), Ok(b"content".as_slice()));

        for cut in 0..sealed.len() {
            assert!(PLACE.unseal(&sealed[..cut]).is_err(), "cut at {cut}");
        }

        for bit in 0..sealed.len() * 8 {
            let mut flipped = sealed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(PLACE.unseal(&flipped), Err(EnvelopeError::ChecksumMismatch), "bit {bit}");
        }
    }

    #[test]
    fn bytes_written_for_another_location_are_rejected() {
        let sealed = PLACE.seal(b"content");
        assert_eq!(ChecksumScope { location: &[1, 3], ..PLACE }.unseal(&sealed), Err(EnvelopeError::ChecksumMismatch));
        assert_eq!(ChecksumScope { domain: "tes", ..PLACE }.unseal(&sealed), Err(EnvelopeError::ChecksumMismatch));
    }

    #[test]
    fn a_newer_version_is_distinguished_from_damage() {
        let sealed = PLACE.seal_with_version(FORMAT_VERSION + 1, b"new");
        assert_eq!(PLACE.unseal(&sealed), Err(EnvelopeError::UnsupportedVersion(FORMAT_VERSION + 1)));
    }
}
