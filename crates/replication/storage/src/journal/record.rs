//! The journal's on-disk format. A record is a length (4 bytes, little-endian) followed by a header and a body, which
//! are wrapped with a format version and a checksum (see [`envelope`](crate::envelope)). The checksum also covers the
//! data directory id, the segment number and the offset.
//!
//! Records count only once a [`Commit`] follows them, which makes one write atomic over all groups.

use crate::{
    envelope::{ChecksumScope, EnvelopeError, encode_content},
    header::DirectoryId,
    log::record::{ENTRY_BYTES_MAX, EncodedEntry, LogMetadata},
    raft_types::Entry,
    stored_form::StoredForm as _,
};
use rollcall_types::GroupId;
use serde::{Deserialize, Serialize};
use std::io;

/// Size of the length prefix of each record.
pub(crate) const LENGTH_BYTES: usize = 4;

/// The maximum record size: the largest body plus its header. A larger length prefix indicates corruption.
pub(crate) const RECORD_BYTES_MAX: usize = ENTRY_BYTES_MAX + 64;

const DOMAIN: &str = "rollcall journal";

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum RecordHeader {
    /// The record's body replaces any earlier value with this key.
    Value(RecordKey),
    Commit(Commit),
}

/// Identifies a log entry or its excerpt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordKey {
    pub(crate) group: GroupId,
    pub(crate) index: u64,
    pub(crate) is_excerpt: bool,
}

/// The record that ends an atomic write.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Commit {
    /// Increases by one with each commit, so that recovery detects a lost write.
    pub(crate) sequence: u64,
    /// The number of the oldest journal segment that is still needed. Earlier segments contain no live records.
    pub(crate) first_segment: u64,
    /// The log metadata of the groups that this write changed.
    pub(crate) marks: Vec<(GroupId, LogMetadata)>,
}

/// The position at which a record starts.
#[derive(Clone, Copy)]
pub(crate) struct RecordAddress {
    pub(crate) directory: DirectoryId,
    pub(crate) segment: u64,
    pub(crate) offset: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    #[error("the record cannot be decoded: {0}")]
    Malformed(#[from] postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>),
}

impl RecordAddress {
    fn bytes(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        bytes[..16].copy_from_slice(&self.directory.0);
        bytes[16..24].copy_from_slice(&self.segment.to_be_bytes());
        bytes[24..].copy_from_slice(&self.offset.to_be_bytes());
        bytes
    }
}

/// Appends a record to `buffer`. Returns its length, excluding the length prefix.
pub(crate) fn encode(
    buffer: &mut Vec<u8>,
    address: RecordAddress,
    head: &RecordHeader,
    body: &[u8],
) -> io::Result<u32> {
    let head = encode_content(head).map_err(io::Error::other)?;
    let start = buffer.len();
    buffer.extend_from_slice(&[0; LENGTH_BYTES]);
    ChecksumScope { domain: DOMAIN, location: &address.bytes() }.seal_into(buffer, &[&head, body]);
    let length = u32::try_from(buffer.len() - start - LENGTH_BYTES).map_err(io::Error::other)?;
    buffer[start..start + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
    Ok(length)
}

/// Decodes the header and body of a journal record. `sealed` is the stored record without its length prefix.
pub(crate) fn decode(address: RecordAddress, sealed: &[u8]) -> Result<(RecordHeader, &[u8]), RecordError> {
    Ok(postcard::take_from_bytes(ChecksumScope { domain: DOMAIN, location: &address.bytes() }.unseal(sealed)?)?)
}

/// Encodes a log entry as the body of a journal record. Unlike in sled, a large entry is never split into parts.
pub(crate) fn encode_entry(group: GroupId, entry: &Entry) -> Result<EncodedEntry, String> {
    let body = encode_content(&entry.to_layout()).map_err(|error| error.to_string())?;
    let index = entry.log_id.index;
    let bytes = body.len();
    if bytes > ENTRY_BYTES_MAX {
        return Err(format!(
            "entry {index} of {group} has {bytes} bytes, which exceeds the limit of {ENTRY_BYTES_MAX}"
        ));
    }

    Ok(EncodedEntry { index, parts: vec![body], bytes })
}
