//! The end of the journal: one atomic, durable write after the other, and the compaction that goes with them.
//!
//! Only the oldest segment is ever deleted, so no record outlives the one that replaced it. Its live records are first
//! copied to the end, some with each write. Then a commit repeats the marks of all groups and names the next segment as
//! the first. Only then the file goes.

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

/// Bytes that compaction copies with one write, beside twice the write's own: so it outruns any load.
const COPY_BYTES: u64 = 512 << 10;

/// Zeros behind a small write that makes the file longer. A sync that changes no length spares the file system a commit
/// of its own, which takes several times as long.
const PADDING_BYTES: u64 = 128 << 10;

/// A larger write is not padded: too few of its kind would fit.
const PADDED_WRITE_BYTES_MAX: u64 = PADDING_BYTES / 8;

/// Room for the heads and marks of a usual write.
const HEADS_BYTES: usize = 4096;

/// What the commits so far add up to.
#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) index: Arc<Mutex<Index>>,
    pub(crate) marks: BTreeMap<GroupId, Mark>,
    /// Where the last commit of each segment ends.
    pub(crate) ends: BTreeMap<u64, u64>,
    /// Of the last commit; 0 before the first.
    pub(crate) sequence: u64,
    pub(crate) first_segment: u64,
}

/// The only writer of the journal's files. After an error it must not be used again.
pub(crate) struct Appender {
    pub(crate) contents: Contents,
    pub(crate) witness: Witness,
    folder: Folder,
    config: StoreConfig,
    last: Arc<Segment>,
    /// Of the last segment, padding included.
    file_bytes: u64,
    /// Groups whose marks the next write has to carry.
    changed: BTreeSet<GroupId>,
    /// What is still to be copied out of the first segment, the lowest offset last.
    to_copy: Vec<(u64, Key)>,
}

impl Appender {
    /// `last` ends with its last commit.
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

    /// A group's mark, as the next write will store it.
    pub(crate) fn mark(&mut self, group: GroupId) -> &mut Mark {
        self.changed.insert(group);
        self.contents.marks.entry(group).or_default()
    }

    /// Whether a write would bring the end of the first segment nearer.
    pub(crate) fn is_compacting(&self) -> bool {
        let Contents { index, ends, first_segment, .. } = &self.contents;
        let index = index.lock();
        let allowed = self.config.journal_slack_bytes.max(2 * index.live_bytes());
        *first_segment < self.last.number && (!index.is_live(*first_segment) || ends.values().sum::<u64>() > allowed)
    }

    /// Makes the values and the changed marks durable and readable, with one sync. Returns the bytes written.
    pub(crate) fn commit(&mut self, values: Vec<(Key, Bytes)>) -> io::Result<u64> {
        // Copies first: a new value under the same key has to win.
        let mut all = self.compact(values.iter().map(|(_, body)| body.len() as u64).sum())?;
        all.extend(values);
        let start = self.next_offset().map_err(|error| disk("beginning a segment of the journal", &error))?;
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

    /// Deletes the segments that a commit has given up.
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

    /// The step of compaction that goes with a write of so many bytes. Returns the records to write again.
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

    /// Where the next write begins: in a new segment, if the last is full.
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
            // A full segment ends with a commit, never with zeros.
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
