//! The format of a snapshot file.
//!
//! Layout: `RCSN`, the length of the encoded header (4 bytes, little-endian), the header with its format version and
//! checksum, and the content. The header may end with padding, which all releases ignore.

use crate::{
    envelope::ChecksumScope,
    raft_types::{LogId, SnapshotMeta},
    stored_form,
};
use rollcall_types::GroupId;
use serde::{Deserialize, Serialize};
use std::io::{self, Read};

const MAGIC: &[u8; 4] = b"RCSN";

/// Bounds the memory that a damaged header length can claim.
const HEADER_BYTES_MAX: u32 = 16 << 20;

pub(super) const CHECKSUM_MISMATCH: &str = "the checksum of its content does not match";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct SnapshotHeader {
    #[serde(with = "stored_form")]
    pub(super) meta: SnapshotMeta,
    /// The size of the content in bytes.
    pub(super) length: u64,
    /// CRC32 of the content.
    pub(super) checksum: u32,
}

/// Encodes the bytes that precede the content in the file.
pub(crate) fn encode_header(group: GroupId, meta: &SnapshotMeta, content: &[u8]) -> Result<Vec<u8>, String> {
    frame_header(group, &encode_fields(meta, content.len() as u64, crc32fast::hash(content))?)
}

/// Like [`encode_header`], but the size of the result depends only on `meta`, so that its space can be reserved before
/// the content is known.
pub(crate) fn encode_padded_header(
    group: GroupId,
    meta: &SnapshotMeta,
    length: u64,
    checksum: u32,
) -> Result<Vec<u8>, String> {
    let mut body = encode_fields(meta, length, checksum)?;
    body.resize(encode_fields(meta, u64::MAX, u32::MAX)?.len(), 0);
    frame_header(group, &body)
}

fn encode_fields(meta: &SnapshotMeta, length: u64, checksum: u32) -> Result<Vec<u8>, String> {
    postcard::to_vec(&SnapshotHeader { meta: meta.clone(), length, checksum }).map_err(|error| error.to_string())
}

fn frame_header(group: GroupId, body: &[u8]) -> Result<Vec<u8>, String> {
    let sealed = checksum_scope(&group.0.to_be_bytes()).seal(body);
    let length = u32::try_from(sealed.len()).map_err(|error| error.to_string())?;
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(&sealed);
    Ok(bytes)
}

/// Reads the bytes that precede the content, or as many of them as the file has.
pub(super) fn read_header(file: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut bytes: Vec<u8> = Vec::new();
    file.by_ref().take((MAGIC.len() + size_of::<u32>()) as u64).read_to_end(&mut bytes)?;

    let length = bytes.last_chunk::<4>().map_or(0, |length| u32::from_le_bytes(*length));
    file.by_ref().take(u64::from(length.min(HEADER_BYTES_MAX))).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Verifies the header at the start of `prefix`, and the size of the file. Returns the header and the offset of the
/// content.
pub(super) fn decode_header(group: GroupId, prefix: &[u8], file_bytes: u64) -> Result<(SnapshotHeader, usize), String> {
    let short = || "the file is truncated".to_owned();
    let rest = prefix
        .strip_prefix(MAGIC)
        .ok_or_else(|| "the file does not start with the snapshot magic number".to_owned())?;
    let (length, rest) = rest.split_first_chunk::<4>().ok_or_else(short)?;
    let length = usize::try_from(u32::from_le_bytes(*length)).map_err(|error| error.to_string())?;
    let (sealed, rest) = rest.split_at_checked(length).ok_or_else(short)?;

    let body = checksum_scope(&group.0.to_be_bytes()).unseal(sealed).map_err(|error| error.to_string())?;
    let head: SnapshotHeader = postcard::from_bytes(body).map_err(|error| error.to_string())?;

    let start = prefix.len() - rest.len();
    let content_bytes = file_bytes.saturating_sub(start as u64);
    if content_bytes != head.length {
        return Err(format!("it has {content_bytes} bytes of content instead of {}", head.length));
    }

    Ok((head, start))
}

/// Verifies a snapshot file. Returns its metadata and the offset of its content.
pub(crate) fn decode(group: GroupId, file: &[u8]) -> Result<(SnapshotMeta, usize), String> {
    let (head, start) = decode_header(group, file, file.len() as u64)?;
    if crc32fast::hash(&file[start..]) != head.checksum {
        return Err(CHECKSUM_MISMATCH.to_owned());
    }

    Ok((head.meta, start))
}

fn checksum_scope(group: &[u8; 4]) -> ChecksumScope<'_> {
    ChecksumScope { domain: "rollcall snapshot", location: group }
}

/// Returns a snapshot's file name. Names sort by log position.
pub(crate) fn file_name(last: Option<LogId>) -> String {
    let (index, term) = last.map_or((0, 0), |last| (last.index, last.leader_id.term));
    format!("snapshot-{index:020}-{term:020}")
}

pub(crate) fn is_snapshot_file_name(name: &str) -> bool {
    name.strip_prefix("snapshot-")
        .is_some_and(|rest| rest.len() == 41 && rest.bytes().all(|b| b.is_ascii_digit() || b == b'-'))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;
    use crate::raft_types::{CommittedLeaderId, Membership, StoredMembership};
    use std::collections::BTreeSet;

    fn meta() -> SnapshotMeta {
        let last = LogId::new(CommittedLeaderId::new(2), 40);
        let membership = Membership::new_with_defaults(vec![BTreeSet::from([1, 2])], []);
        SnapshotMeta { last_log_id: Some(last), last_membership: StoredMembership::new(Some(last), membership) }
    }

    fn file() -> Vec<u8> {
        let mut file = encode_header(GroupId(1), &meta(), b"content").unwrap();
        file.extend_from_slice(b"content");
        file
    }

    #[test]
    fn every_bit_flip_and_truncation_is_detected() {
        let file = file();
        let (decoded, begin) = decode(GroupId(1), &file).unwrap();
        assert_eq!((decoded, &file[begin..]), (meta(), b"content".as_slice()));

        for cut in 0..file.len() {
            assert!(decode(GroupId(1), &file[..cut]).is_err(), "cut at {cut}");
        }

        for bit in 0..file.len() * 8 {
            let mut flipped = file.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(GroupId(1), &flipped).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_padded_header_has_one_size_and_the_same_meaning() {
        let header = encode_padded_header(GroupId(1), &meta(), 7, crc32fast::hash(b"content")).unwrap();
        assert_eq!(header.len(), encode_padded_header(GroupId(1), &meta(), u64::MAX, u32::MAX).unwrap().len());

        let file = [header.as_slice(), b"content".as_slice()].concat();
        assert_eq!(decode(GroupId(1), &file), Ok((meta(), header.len())));
        assert_eq!(read_header(&mut file.as_slice()).unwrap(), header);
    }

    #[test]
    fn a_snapshot_of_another_group_is_refused() {
        assert!(decode(GroupId(2), &file()).is_err());
    }

    #[test]
    fn snapshot_file_names_sort_by_log_position() {
        let name = |term, index| file_name(Some(LogId::new(CommittedLeaderId::new(term), index)));
        assert!(name(9, 99) < name(1, 100));
        assert!(is_snapshot_file_name(&name(9, 99)));
        assert!(!is_snapshot_file_name("snapshot-1.unfinished"));
    }
}
