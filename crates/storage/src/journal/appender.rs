//! Appends atomic, durable writes to the journal and compacts it.
//!
//! Only the oldest segment is ever deleted, so no record outlives the one that replaced it. Compaction first copies
//! that segment's live records to the end of the journal, a few with each write. A commit then repeats the log metadata
//! of all groups and names the next segment as the first. Only then is the file deleted.

use crate::{
    config::StoreConfig,
    error::disk,
    journal::{
        index::Index,
        record::{self, Commit, Head, Key},
        segment::{Folder, Location, Segment},
    },
    log::{record::Mark, witness::Witness},
};
use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_types::GroupId;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    io,
    os::unix::fs::FileExt as _,
    sync::Arc,
};

/// With each write, compaction copies this many bytes plus twice the size of the write, so it keeps up with any load.
const COPY_BYTES: u64 = 512 << 10;

/// Zero padding after a small write that extends the file. Later writes then leave the file length unchanged, so their
/// syncs avoid a file system metadata commit, which takes several times as long.
const PADDING_BYTES: u64 = 128 << 10;

/// Larger writes are not padded, because too few of them would fit into the padding.
const PADDED_WRITE_BYTES_MAX: u64 = PADDING_BYTES / 8;

/// Buffer space reserved for the record headers and log metadata of a typical write.
const HEADS_BYTES: usize = 4096;

/// The state of the journal after all commits so far.
#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) index: Arc<Mutex<Index>>,
    pub(crate) marks: BTreeMap<GroupId, Mark>,
    /// The offset at which each segment's last commit ends, by segment number.
    pub(crate) ends: BTreeMap<u64, u64>,
    /// The sequence number of the last commit; 0 before the first.
    pub(crate) sequence: u64,
    pub(crate) first_segment: u64,
}

/// The only writer of the journal's files. It must not be used again after an error.
pub(crate) struct Appender {
    pub(crate) contents: Contents,
    pub(crate) witness: Witness,
    folder: Folder,
    config: StoreConfig,
    last: Arc<Segment>,
    /// The size of the active segment, including padding.
    file_bytes: u64,
    /// Groups whose log metadata must be included in the next write.
    changed: BTreeSet<GroupId>,
    /// Records that compaction still has to copy from the oldest segment, sorted by descending offset.
    to_copy: Vec<(u64, Key)>,
}

impl Appender {
    /// The segment `last` must already be truncated to the end of its last commit.
    pub(crate) fn new(
        folder: Folder,
        witness: Witness,
        contents: Contents,
        last: Arc<Segment>,
        config: StoreConfig,
    ) -> Self {
        let file_bytes = contents.ends.get(&last.number).copied().unwrap_or(0);
        Appender { contents, witness, folder, config, last, file_bytes, changed: BTreeSet::new(), to_copy: Vec::new() }
    }

    /// Returns a group's log metadata for modification. The next write stores it.
    pub(crate) fn mark(&mut self, group: GroupId) -> &mut Mark {
        self.changed.insert(group);
        self.contents.marks.entry(group).or_default()
    }

    /// Returns true if the oldest segment should be compacted or deleted. Each write advances that work.
    pub(crate) fn is_compacting(&self) -> bool {
        let Contents { index, ends, first_segment, .. } = &self.contents;
        let index = index.lock();
        let allowed = self.config.journal_slack_bytes.max(2 * index.live_bytes());
        *first_segment < self.last.number && (!index.is_live(*first_segment) || ends.values().sum::<u64>() > allowed)
    }

    /// Writes the values and the changed log metadata with one sync, then makes them readable. Returns the bytes
    /// written.
    pub(crate) fn commit(&mut self, values: Vec<(Key, Bytes)>) -> io::Result<u64> {
        // Compacted records come first, so that a new value with the same key replaces them.
        let mut all = self.compact(values.iter().map(|(_, body)| body.len() as u64).sum())?;
        all.extend(values);
        let start = self.next_offset().map_err(|error| disk("creating a journal segment", &error))?;
        let mut buffer = Vec::with_capacity(HEADS_BYTES + all.iter().map(|(_, body)| body.len()).sum::<usize>());
        let mut located = Vec::with_capacity(all.len());
        for (key, body) in all {
            self.changed.insert(key.group);
            let offset = start + buffer.len() as u64;
            let length = record::encode(&mut buffer, self.last.address(offset), &Head::Value(key), &body)?;
            let segment = Arc::clone(&self.last);
            located.push((key, Location { segment, offset, length, is_excerpt: key.is_excerpt }));
        }
        let marks = self.next_marks();
        self.contents.sequence += 1;
        let Contents { sequence, first_segment, .. } = self.contents;
        let address = self.last.address(start + buffer.len() as u64);
        record::encode(
            &mut buffer,
            address,
            &Head::Commit(Commit { sequence, first_segment, marks: marks.clone() }),
            &[],
        )?;
        let bytes = buffer.len() as u64;
        self.write(start, buffer).map_err(|error| disk("writing the journal", &error))?;
        self.sync().map_err(|error| disk("syncing the journal", &error))?;
        let revisions = marks.iter().map(|(group, mark)| (*group, mark.revision));
        self.witness.write(revisions).map_err(|error| disk("writing the witness", &error))?;
        if self.config.witness_sync.is_zero() {
            self.sync_witness()?;
        }
        self.contents.ends.insert(self.last.number, start + bytes);
        self.contents.index.lock().commit(located, &marks);
        Ok(bytes)
    }

    /// Deletes the segments before the first segment named by the last commit.
    pub(crate) fn delete_retired(&mut self) -> io::Result<()> {
        let Contents { ends, first_segment, .. } = &mut self.contents;
        while let Some(retired) = ends.first_entry().filter(|first| *first.key() < *first_segment) {
            let deleted = self.folder.delete(retired.remove_entry().0);
            deleted.map_err(|error| disk("deleting a segment of the journal", &error))?;
        }
        Ok(())
    }

    pub(crate) fn sync_witness(&mut self) -> io::Result<()> {
        self.witness.sync().map_err(|error| disk("syncing the witness", &error))
    }

    /// Runs the compaction step for a write of `new_bytes`. Returns the live records that must be rewritten.
    fn compact(&mut self, new_bytes: u64) -> io::Result<Vec<(Key, Bytes)>> {
        let mut copies = Vec::new();
        if !self.is_compacting() {
            return Ok(copies);
        }
        let first = self.contents.first_segment;
        if !self.contents.index.lock().is_live(first) {
            self.contents.first_segment += 1;
            self.changed.extend(self.contents.marks.keys());
            self.to_copy = Vec::new();
            return Ok(copies);
        }
        if self.to_copy.is_empty() {
            self.to_copy = self.contents.index.lock().keys_in(first);
            self.to_copy.sort_unstable_by_key(|(offset, _)| Reverse(*offset));
        }
        let mut copied = 0;
        while copied < COPY_BYTES + 2 * new_bytes
            && let Some((_, key)) = self.to_copy.pop()
        {
            let location = self.contents.index.lock().get(key).cloned();
            if let Some(location) = location.filter(|location| location.segment.number == first) {
                copied += location.bytes();
                copies.push((key, location.read(key)?));
            }
        }
        Ok(copies)
    }

    /// Returns the offset of the next write. Starts a new segment if the active one is full.
    fn next_offset(&mut self) -> io::Result<u64> {
        let end = self.contents.ends.get(&self.last.number).copied().unwrap_or(0);
        if end < self.config.segment_bytes.max(1) {
            return Ok(end);
        }
        self.last = self.folder.create(self.last.number + 1)?;
        self.file_bytes = 0;
        Ok(0)
    }

    fn next_marks(&mut self) -> Vec<(GroupId, Mark)> {
        let next = |group| {
            let mark = self.contents.marks.entry(group).or_default();
            mark.revision += 1;
            #[cfg(feature = "mutants")]
            mark.vote.take_if(|_| rollcall_contracts::mutants::Mutant::VoteNotSaved.is_on());
            (group, *mark)
        };
        std::mem::take(&mut self.changed).into_iter().map(next).collect()
    }

    fn write(&mut self, start: u64, mut buffer: Vec<u8>) -> io::Result<()> {
        let end = start + buffer.len() as u64;
        if end > self.file_bytes && end - start <= PADDED_WRITE_BYTES_MAX {
            // A full segment must end with a commit, not with padding.
            let padding = PADDING_BYTES.min(self.config.segment_bytes.saturating_sub(end));
            buffer.extend_from_slice(&vec![0; padding as usize]);
        }
        self.file_bytes = self.file_bytes.max(start + buffer.len() as u64);
        #[cfg(feature = "mutants")]
        rollcall_contracts::crash_points::pass("before_append");
        self.last.file.write_all_at(&buffer, start)
    }

    fn sync(&self) -> io::Result<()> {
        #[cfg(feature = "mutants")]
        rollcall_contracts::crash_points::pass("appended");
        #[cfg(feature = "mutants")]
        if rollcall_contracts::mutants::Mutant::NoSync.is_on() {
            return Ok(());
        }
        self.last.file.sync_data()?;
        #[cfg(feature = "mutants")]
        rollcall_contracts::crash_points::pass("synced");
        Ok(())
    }
}
