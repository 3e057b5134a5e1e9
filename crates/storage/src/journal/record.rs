//! The stored form of the journal. A record is its length (4 bytes, little-endian) and an [`envelope`](crate::envelope)
//! around a head and a body. The checksum covers the data directory, the segment and the offset, too.
//!
//! Records count only once a [`Commit`] follows them, which makes one write atomic over all groups.

use crate::{
    envelope::{EnvelopeError, Place},
    header::DirectoryId,
    log::record::{ENTRY_BYTES_MAX, EncodedEntry, Mark},
    raft_types::Entry,
};
use rollcall_types::GroupId;
use serde::{Deserialize, Serialize};
use std::io;

/// Bytes of the length before each record.
pub(crate) const LENGTH_BYTES: usize = 4;

/// The largest record: the largest body, and room for its head. A greater length is damage.
pub(crate) const RECORD_BYTES_MAX: usize = ENTRY_BYTES_MAX + 64;

const DOMAIN: &str = "rollcall journal";

/// What a record is.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Head {
    /// The body replaces what earlier records held under this key.
    Value(Key),
    Commit(Commit),
}

/// Names an entry, or its excerpt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) group: GroupId,
    pub(crate) index: u64,
    pub(crate) is_excerpt: bool,
}

/// The end of one write.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Commit {
    /// Grows by one, so that a lost write shows.
    pub(crate) sequence: u64,
    /// Earlier segments hold nothing of use.
    pub(crate) first_segment: u64,
    /// Of the groups that this write changed.
    pub(crate) marks: Vec<(GroupId, Mark)>,
}

/// Where a record begins.
#[derive(Clone, Copy)]
pub(crate) struct Address {
    pub(crate) directory: DirectoryId,
    pub(crate) segment: u64,
    pub(crate) offset: u64,
}

/// Why a record cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    #[error("it cannot be decoded: {0}")]
    Malformed(#[from] postcard::Error),
}

impl Address {
    fn bytes(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        bytes[..16].copy_from_slice(&self.directory.0);
        bytes[16..24].copy_from_slice(&self.segment.to_be_bytes());
        bytes[24..].copy_from_slice(&self.offset.to_be_bytes());
        bytes
    }
}

/// Adds a record to `buffer`. Returns its length, which does not count [`LENGTH_BYTES`].
pub(crate) fn encode(buffer: &mut Vec<u8>, address: Address, head: &Head, body: &[u8]) -> io::Result<u32> {
    let head = postcard::to_allocvec(head).map_err(io::Error::other)?;
    let start = buffer.len();
    buffer.extend_from_slice(&[0; LENGTH_BYTES]);
    Place { domain: DOMAIN, at: &address.bytes() }.seal_onto(buffer, &[&head, body]);
    let length = u32::try_from(buffer.len() - start - LENGTH_BYTES).map_err(io::Error::other)?;
    buffer[start..start + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
    Ok(length)
}

/// Head and body of what follows a length.
pub(crate) fn decode(address: Address, sealed: &[u8]) -> Result<(Head, &[u8]), RecordError> {
    Ok(postcard::take_from_bytes(Place { domain: DOMAIN, at: &address.bytes() }.open(sealed)?)?)
}

/// The body of an entry's record, as the only part.
pub(crate) fn encode_entry(group: GroupId, entry: &Entry) -> Result<EncodedEntry, String> {
    let body = postcard::to_allocvec(entry).map_err(|error| error.to_string())?;
    let (index, bytes) = (entry.log_id.index, body.len());
    if bytes > ENTRY_BYTES_MAX {
        return Err(format!("entry {index} of {group} has {bytes} bytes, more than {ENTRY_BYTES_MAX}"));
    }
    Ok(EncodedEntry { index, parts: vec![body], bytes })
}
