//! Encodes commands and outcomes for storage and for the network: one version byte, followed by postcard data.

mod copying;
pub mod stream;

use serde::{Serialize, de::DeserializeOwned};

/// The version of all types whose format has never changed. Decoders support older versions forever and reject newer
/// ones.
pub const FORMAT_VERSION: u8 = 1;
pub const FEED_FORMAT_VERSION: u8 = 2;
/// The version of a partition's snapshots, entries, batches and outcomes.
pub const PARTITION_FORMAT_VERSION: u8 = 10;
/// The newest version of the cluster group's commands and snapshots. They have that of the previous release unless they
/// need this one.
pub const CLUSTER_FORMAT_VERSION: u8 = 11;
/// The version of an inbox group's snapshots and entries.
pub const INBOX_FORMAT_VERSION: u8 = 10;
/// The version of the sessions in a backup.
pub const SESSIONS_BACKUP_VERSION: u8 = 8;

/// Most payloads fit, so that their buffer is allocated once.
const INITIAL_BYTES: usize = 128;

/// Why a payload cannot be encoded or decoded.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PayloadError {
    #[error("the payload is empty")]
    Empty,
    /// A newer release wrote the payload.
    #[error("format version {found} is newer than this program knows ({known}); upgrade this node")]
    UnsupportedVersion {
        found: u8,
        /// The newest version of this payload type that this release can read.
        known: u8,
    },
    #[error("cannot decode the payload: {0}")]
    Malformed(String),
}

/// Encodes a value with [`FORMAT_VERSION`]. Encoding never fails for Rollcall's own types.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, PayloadError> {
    encode_as(FORMAT_VERSION, value)
}

/// Encodes a value with the given version byte. The value must have that version's format.
pub fn encode_as<T: Serialize>(version: u8, value: &T) -> Result<Vec<u8>, PayloadError> {
    let mut bytes = Vec::with_capacity(INITIAL_BYTES);
    bytes.push(version);
    append_encoded(bytes, value)
}

/// Like [`encode`], but preallocates `room` bytes. Intended for hot paths.
pub fn encode_with_capacity<T: Serialize>(value: &T, room: usize) -> Result<Vec<u8>, PayloadError> {
    let mut bytes = Vec::with_capacity(1 + room);
    bytes.push(FORMAT_VERSION);
    append_encoded(bytes, value)
}

fn append_encoded<T: Serialize>(bytes: Vec<u8>, value: &T) -> Result<Vec<u8>, PayloadError> {
    postcard::serialize_with_flavor(value, bytes).map_err(|e| PayloadError::Malformed(e.to_string()))
}

/// Splits a payload into its version and its body.
///
/// # Errors
/// If the payload is empty, or its version is newer than `known`.
pub fn split_version(bytes: &[u8], known: u8) -> Result<(u8, &[u8]), PayloadError> {
    match bytes.split_first() {
        None => Err(PayloadError::Empty),
        Some((&found, rest)) if (FORMAT_VERSION..=known).contains(&found) => Ok((found, rest)),
        Some((&found, _)) => Err(PayloadError::UnsupportedVersion { found, known }),
    }
}

/// Decodes a type whose format has never changed.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, PayloadError> {
    decode_body(split_version(bytes, FORMAT_VERSION)?.1)
}

/// Decodes a type that has the same layout in all versions up to `known`. Newer versions may only have added values.
pub fn decode_up_to<T: DeserializeOwned>(known: u8, bytes: &[u8]) -> Result<T, PayloadError> {
    decode_body(split_version(bytes, known)?.1)
}

/// Decodes the bytes after the version byte.
pub fn decode_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, PayloadError> {
    postcard::from_bytes(body).map_err(|e| PayloadError::Malformed(e.to_string()))
}

/// Encodes a value followed by an optional tail, which holds data that a later release added. Without a tail, the
/// result is identical to that of [`encode`].
pub fn encode_with_tail<T: Serialize, U: Serialize>(value: &T, tail: Option<&U>) -> Result<Vec<u8>, PayloadError> {
    encode_with_tail_as(FORMAT_VERSION, value, tail)
}

/// Like [`encode_with_tail`], with the given version byte.
pub fn encode_with_tail_as<T: Serialize, U: Serialize>(
    version: u8,
    value: &T,
    tail: Option<&U>,
) -> Result<Vec<u8>, PayloadError> {
    let bytes = encode_as(version, value)?;
    match tail {
        None => Ok(bytes),
        Some(tail) => append_encoded(bytes, tail),
    }
}

/// Decodes the output of [`encode_with_tail`] or [`encode`].
pub fn decode_with_tail<T: DeserializeOwned, U: DeserializeOwned>(
    bytes: &[u8],
) -> Result<(T, Option<U>), PayloadError> {
    decode_body_with_tail(split_version(bytes, FORMAT_VERSION)?.1)
}

/// Like [`decode_with_tail`], for the bytes after the version byte.
pub fn decode_body_with_tail<T: DeserializeOwned, U: DeserializeOwned>(
    body: &[u8],
) -> Result<(T, Option<U>), PayloadError> {
    let malformed = |e: postcard::DeserializerError<_, _>| PayloadError::Malformed(e.to_string());
    let (value, rest) = postcard::take_from_bytes(body).map_err(malformed)?;
    let tail = if rest.is_empty() { None } else { Some(postcard::from_bytes(rest).map_err(malformed)?) };
    Ok((value, tail))
}

/// Encodes a value followed by up to two optional trailing values, which hold data that later releases added. The first
/// trailing value is written if `has_first` is true or the second one is present.
pub fn encode_with_tails<T: Serialize, U: Serialize, V: Serialize>(
    version: u8,
    value: &T,
    (has_first, first): (bool, &U),
    second: Option<&V>,
) -> Result<Vec<u8>, PayloadError> {
    let bytes = encode_with_tail_as(version, value, (has_first || second.is_some()).then_some(first))?;
    match second {
        None => Ok(bytes),
        Some(second) => append_encoded(bytes, second),
    }
}

/// Decodes the output of [`encode_with_tails`], without its version byte.
pub fn decode_body_with_tails<T: DeserializeOwned, U: DeserializeOwned, V: DeserializeOwned>(
    body: &[u8],
) -> Result<(T, Option<U>, Option<V>), PayloadError> {
    let malformed = |e: postcard::DeserializerError<_, _>| PayloadError::Malformed(e.to_string());
    let (value, rest) = postcard::take_from_bytes(body).map_err(malformed)?;
    if rest.is_empty() {
        return Ok((value, None, None));
    }

    let (first, rest) = postcard::take_from_bytes(rest).map_err(malformed)?;
    let second = if rest.is_empty() { None } else { Some(postcard::from_bytes(rest).map_err(malformed)?) };
    Ok((value, Some(first), second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_version_is_refused_and_damage_is_an_error() {
        let bytes = encode(&(1u32, "x".to_owned())).unwrap_or_default();
        assert_eq!(decode::<(u32, String)>(&bytes), Ok((1, "x".to_owned())));
        let mut newer = bytes.clone();
        newer[0] = 9;
        assert_eq!(decode::<(u32, String)>(&newer), Err(PayloadError::UnsupportedVersion { found: 9, known: 1 }));
        assert!(matches!(decode::<(u32, String)>(&bytes[..2]), Err(PayloadError::Malformed(_))));
        assert_eq!(decode::<u8>(&[]), Err(PayloadError::Empty));
    }

    #[test]
    fn an_optional_tail_is_decoded_and_the_encoding_without_it_is_unchanged() {
        let value = 7u32;
        let tail = "later".to_owned();
        let with = encode_with_tail(&value, Some(&tail)).unwrap_or_default();

        let without = encode_with_tail::<_, String>(&value, None).unwrap_or_default();
        assert_eq!(Ok(&without), encode(&value).as_ref());
        assert_eq!(decode_with_tail::<u32, String>(&with), Ok((value, Some(tail.clone()))));
        assert_eq!(decode_with_tail::<u32, String>(&without), Ok((value, None)));
        assert!(matches!(decode_with_tail::<u32, String>(&with[..with.len() - 1]), Err(PayloadError::Malformed(_))));

        let empty = String::new();
        for (first, second) in [(&tail, Some(3u8)), (&empty, Some(3)), (&tail, None), (&empty, None)] {
            let bytes = encode_with_tails(2, &value, (!first.is_empty(), first), second.as_ref()).unwrap_or_default();
            let there = (second.is_some() || !first.is_empty()).then(|| first.clone());
            assert_eq!(decode_body_with_tails::<u32, String, u8>(&bytes[1..]), Ok((value, there, second)));
        }

        assert_eq!(
            decode_with_tail::<u32, String>(&[9, 1]),
            Err(PayloadError::UnsupportedVersion { found: 9, known: 1 })
        );
    }
}
