//! Replays the journal at startup and rejects it unless it contains every acknowledged write.
//!
//! Data after the last complete commit of the last segment is treated as a torn write and truncated. If the witness
//! records a later commit, however, the journal is corrupt. A bad record anywhere else also means corruption. A
//! rejected journal is not modified.

use crate::{
    atomic_file,
    config::StoreConfig,
    directory::DataDirectory,
    envelope::EnvelopeError,
    error::{CorruptLog, StoreError},
    journal::{
        appender::{Appender, JournalState},
        record::{self, LENGTH_BYTES, RECORD_BYTES_MAX, RecordError, RecordHeader, RecordKey},
        segment::{RecordLocation, Segment, SegmentDirectory},
    },
    log::witness::Witness,
    page_cache,
};
use std::{
    io::{self, BufReader, Read as _},
    sync::Arc,
};

const READ_BUFFER_BYTES: usize = 1 << 20;

/// Replays and verifies the journal, or creates it if it does not exist. Blocks on disk I/O.
pub(crate) fn open(directory: &DataDirectory, config: &StoreConfig) -> Result<Appender, StoreError> {
    let folder = SegmentDirectory::new(directory.path(), directory.id());
    let path = folder.path.clone();
    let io = |source: io::Error| StoreError::Io { path: path.clone(), source };
    let numbers = folder.list().map_err(io)?;
    let witness = match Witness::open(&folder.witness_path(), directory.id())? {
        Some(witness) => witness,
        None if numbers.is_empty() && !directory.has_partition_journal() => {
            Witness::create(&folder.witness_path(), directory.id())?
        }
        None => return Err(StoreError::Witness { path: folder.witness_path(), reason: "it is missing".to_owned() }),
    };

    let mut contents = JournalState::default();
    let mut last = None;
    for number in &numbers {
        let segment = folder.open(*number).map_err(io)?;
        let is_last = numbers.last() == Some(number);

        // Evict the last segment from the page cache, in case its sync failed. Earlier segments need no eviction,
        // because a new segment is created only after a successful sync.
        if is_last {
            page_cache::evict(&segment.file).map_err(io)?;
        }

        replay_segment(&folder, &segment, is_last, &mut contents)?;
        last = Some(segment);
    }

    let mut expected = contents.first_segment..numbers.last().copied().unwrap_or(0);
    if let Some(lost) = expected.find(|number| !contents.segment_ends.contains_key(number)) {
        return Err(StoreError::Journal { path: folder.segment_path(lost), reason: "the file is missing".to_owned() });
    }

    check_groups(&contents, &witness)?;
    let last = last.map_or_else(|| folder.create(0), Ok).map_err(io)?;
    last.file.set_len(contents.segment_ends.get(&last.number).copied().unwrap_or(0)).map_err(io)?;

    // If the previous process was killed, the segment's directory entry may not be durable yet.
    last.file.sync_data().and_then(|()| atomic_file::sync_directory(&path)).map_err(io)?;

    let mut appender = Appender::new(folder, witness, contents, last, config.clone());
    appender.delete_obsolete_segments().map_err(io)?;
    Ok(appender)
}

/// Applies the complete commits of a segment to `contents`.
fn replay_segment(
    folder: &SegmentDirectory,
    segment: &Arc<Segment>,
    is_last: bool,
    contents: &mut JournalState,
) -> Result<(), StoreError> {
    let io = |source: io::Error| StoreError::Io { path: folder.segment_path(segment.number), source };
    let damaged = |reason: String| StoreError::Journal { path: folder.segment_path(segment.number), reason };
    let file_bytes = segment.file.metadata().map_err(io)?.len();
    let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, &segment.file);
    let mut offset = 0;
    let mut end = 0;

    let mut sealed = Vec::new();
    let mut values = Vec::new();
    while offset + LENGTH_BYTES as u64 <= file_bytes {
        let mut length = [0; LENGTH_BYTES];
        reader.read_exact(&mut length).map_err(io)?;

        let length = u32::from_le_bytes(length);
        let next = offset + LENGTH_BYTES as u64 + u64::from(length);
        if next > file_bytes || length as usize > RECORD_BYTES_MAX {
            break;
        }

        sealed.resize(length as usize, 0);
        reader.read_exact(&mut sealed).map_err(io)?;

        match record::decode(segment.address(offset), &sealed) {
            Ok((RecordHeader::Value(key), _)) => {
                values.push((
                    key,
                    RecordLocation { segment: Arc::clone(segment), offset, length, is_excerpt: key.is_excerpt },
                ));
            }
            Ok((RecordHeader::Commit(commit), _)) => {
                if contents.sequence != 0 && commit.sequence != contents.sequence + 1 {
                    return Err(damaged(format!(
                        "unexpected sequence number: commit {} follows commit {}",
                        commit.sequence, contents.sequence
                    )));
                }

                contents.index.lock().commit(std::mem::take(&mut values), &commit.marks);
                contents.log_metadata.extend(commit.marks);
                contents.sequence = commit.sequence;
                contents.first_segment = commit.first_segment;
                end = next;
            }
            Err(RecordError::Envelope(EnvelopeError::Truncated | EnvelopeError::ChecksumMismatch)) => break,
            Err(error) => return Err(damaged(format!("invalid record at byte {offset}: {error}"))),
        }

        offset = next;
    }

    if !is_last && (end == 0 || end != file_bytes) {
        return Err(damaged(format!("the record at byte {offset} is damaged or truncated")));
    }

    contents.segment_ends.insert(segment.number, end);
    Ok(())
}

/// Checks that each group's log has no gaps and includes the last acknowledged write that the witness records.
fn check_groups(contents: &JournalState, witness: &Witness) -> Result<(), CorruptLog> {
    for (&group, &witnessed) in witness.revisions() {
        let revision = contents.log_metadata.get(&group).map_or(0, |mark| mark.revision);
        if revision < witnessed {
            let reason = format!("write {witnessed} was acknowledged, but the journal ends with write {revision}");
            return Err(CorruptLog { group, index: None, reason });
        }
    }

    let records = contents.index.lock();
    for (&group, mark) in &contents.log_metadata {
        let is_missing = |&index: &u64| records.get(RecordKey { group, index, is_excerpt: false }).is_none();
        if let Some(index) = (mark.extent.first..mark.extent.end()).find(is_missing) {
            return Err(CorruptLog { group, index: Some(index), reason: "the entry is missing".to_owned() });
        }
    }

    Ok(())
}
