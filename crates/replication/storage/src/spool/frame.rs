//! The stored form of a spool record: its length, a checksum over its location and content, and its bytes.

use rollcall_types::EncodedRecord;

const HEADER_BYTES: usize = EncodedRecord::HEADER_BYTES;
/// No log entry can hold a larger record, so a larger length is damage.
const RECORD_BYTES_MAX: usize = 32 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the record at offset {offset} of spool {spool} is damaged")]
pub struct DamagedRecord {
    pub spool: u64,
    pub offset: u64,
}

/// The complete records at the start of some bytes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SpoolFrames {
    pub records: Vec<EncodedRecord>,
    /// The size, with its header, of the incomplete record that follows them; 0 if it is not known.
    pub next_bytes: usize,
}

/// Appends a record to `bytes` and returns the number of added bytes.
pub(super) fn encode(spool: u64, offset: u64, record: &[u8], bytes: &mut Vec<u8>) -> usize {
    bytes.extend_from_slice(&u32::try_from(record.len()).unwrap_or(u32::MAX).to_le_bytes());
    bytes.extend_from_slice(&checksum(spool, offset, record).to_le_bytes());
    bytes.extend_from_slice(record);
    HEADER_BYTES + record.len()
}

/// Verifies and returns the records in bytes that were read from the start of a record. Fails only if the first one is
/// damaged, so that the records before any damage are still returned.
pub fn decode_frames(spool: u64, mut offset: u64, mut bytes: &[u8]) -> Result<SpoolFrames, DamagedRecord> {
    let mut frames = SpoolFrames::default();
    while let Some((&[a, b, c, d, e, f, g, h], rest)) = bytes.split_first_chunk::<HEADER_BYTES>() {
        let length = u32::from_le_bytes([a, b, c, d]) as usize;
        let stored = u32::from_le_bytes([e, f, g, h]);
        match rest.split_at_checked(length) {
            Some((record, rest)) if length > 0 && checksum(spool, offset, record) == stored => {
                frames.records.push(EncodedRecord(record.to_vec()));
                offset += (HEADER_BYTES + length) as u64;
                bytes = rest;
            }
            None if length <= RECORD_BYTES_MAX => {
                return Ok(SpoolFrames { next_bytes: HEADER_BYTES + length, ..frames });
            }
            _ if frames.records.is_empty() => return Err(DamagedRecord { spool, offset }),
            _ => break,
        }
    }

    Ok(frames)
}

fn checksum(spool: u64, offset: u64, record: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    [&spool.to_le_bytes()[..], &offset.to_le_bytes(), record].into_iter().for_each(|part| hasher.update(part));
    hasher.finalize()
}
