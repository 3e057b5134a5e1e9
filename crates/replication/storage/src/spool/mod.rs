//! The spool files of one inbox group's replica.
//!
//! A spool is a stream of records, cut into files of equal size. The group's state machine assigns each record its offset
//! in that stream, so all replicas write the same bytes to the same places. Replaying the log after a crash therefore
//! repairs the files, and opening them reads nothing. They are synced only before a snapshot replaces that log.

mod frame;
#[cfg(test)]
mod tests;

pub use frame::{DamagedRecord, SpoolFrames, decode_frames};

use crate::{atomic_file, health::Health};
use parking_lot::Mutex;
use rollcall_types::GroupId;
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    ops::Range,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

/// The unit in which disk space is freed.
pub const SPOOL_SEGMENT_BYTES: u64 = 4 << 20;

/// A spool's number and the number of one of its files.
type Segment = (u64, u64);

/// Consecutive bytes of one spool.
struct Chunk {
    spool: u64,
    offset: u64,
    bytes: Vec<u8>,
}

/// All methods but [`Self::append`] and [`Self::buffered_bytes`] block on disk I/O.
pub struct SpoolFiles {
    directory: PathBuf,
    health: Arc<Health>,
    buffer: Mutex<Vec<Chunk>>,
    buffered_bytes: AtomicUsize,
    /// The files that were written since the last sync. Held during writes.
    dirty: Mutex<BTreeSet<Segment>>,
    /// Held during a sync, so that a second one does not return before the first is complete.
    syncing: Mutex<()>,
}

impl SpoolFiles {
    pub(crate) fn new(directory: PathBuf, health: Arc<Health>) -> Self {
        let buffered_bytes = AtomicUsize::new(0);
        let (buffer, dirty, syncing) = Default::default();
        SpoolFiles { directory, health, buffer, buffered_bytes, dirty, syncing }
    }

    /// Buffers a record in memory. The caller bounds the buffer by calling [`Self::flush`].
    pub fn append(&self, spool: u64, offset: u64, record: &[u8]) {
        let mut buffer = self.buffer.lock();
        let continues = |chunk: &Chunk| chunk.spool == spool && chunk.offset + chunk.bytes.len() as u64 == offset;
        let position = buffer.iter().rposition(continues).unwrap_or_else(|| {
            buffer.push(Chunk { spool, offset, bytes: Vec::new() });
            buffer.len() - 1
        });

        let added = frame::encode(spool, offset, record, &mut buffer[position].bytes);
        self.buffered_bytes.fetch_add(added, Ordering::Relaxed);
    }

    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.buffered_bytes.load(Ordering::Relaxed)
    }

    /// Writes the buffered records without a sync. A failure fails the store.
    pub fn flush(&self) -> io::Result<()> {
        let mut dirty = self.dirty.lock();
        self.health.check()?;

        let chunks = {
            let mut buffer = self.buffer.lock();
            self.buffered_bytes.store(0, Ordering::Relaxed);
            std::mem::take(&mut *buffer)
        };

        chunks.iter().try_for_each(|chunk| self.write_locked(chunk.spool, chunk.offset, &chunk.bytes, &mut dirty))
    }

    /// Writes bytes that another replica has read with [`Self::read`].
    pub fn write(&self, spool: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.health.check()?;
        self.write_locked(spool, offset, bytes, &mut self.dirty.lock())
    }

    fn write_locked(&self, spool: u64, offset: u64, bytes: &[u8], dirty: &mut BTreeSet<Segment>) -> io::Result<()> {
        let mut write = |(segment, within, part): (u64, u64, Range<usize>)| {
            if dirty.insert((spool, segment)) {
                fs::create_dir_all(&self.directory)?;
            }
            let file = File::options().write(true).create(true).truncate(false).open(self.path((spool, segment)))?;
            file.write_all_at(&bytes[part], within)
        };

        split(offset, bytes.len()).try_for_each(&mut write).inspect_err(|error| self.health.fail(error))
    }

    /// Makes everything that was appended or written so far durable. A failure fails the store.
    pub fn sync(&self) -> io::Result<()> {
        let _alone = self.syncing.lock();
        self.flush()?;

        let dirty = std::mem::take(&mut *self.dirty.lock());
        if dirty.is_empty() {
            return Ok(());
        }

        let sync = || {
            for segment in dirty {
                ignore_missing(File::open(self.path(segment)).and_then(|file| file.sync_data()))?;
            }
            // The group's directory, the directory of all spools, and the data directory.
            self.directory.ancestors().take(3).try_for_each(|path| ignore_missing(atomic_file::sync_directory(path)))
        };

        sync().inspect_err(|error| self.health.fail(error))
    }

    /// Reads bytes that were appended earlier, without verifying them; see [`decode_frames`].
    pub fn read(&self, spool: u64, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        self.flush()?;
        read_segments(&self.directory, spool, offset, length)
    }

    /// Deletes the files that end at or before the offset that `needed_from` returns for their spool.
    pub fn delete_unneeded(&self, needed_from: impl Fn(u64) -> u64) -> io::Result<()> {
        // A buffered record would create its file again.
        self.flush()?;

        let entries = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };

        for entry in entries {
            let name = entry?.file_name();
            let Some((spool, segment)) = name.to_str().and_then(parse_file_name) else { continue };
            if segment < needed_from(spool) / SPOOL_SEGMENT_BYTES {
                atomic_file::remove_if_exists(&self.path((spool, segment)))?;
            }
        }

        Ok(())
    }

    /// Deletes all files and buffered records.
    pub(crate) fn erase(&self) -> io::Result<()> {
        let mut dirty = self.dirty.lock();
        dirty.clear();
        self.buffer.lock().clear();
        ignore_missing(fs::remove_dir_all(&self.directory))
    }

    fn path(&self, segment: Segment) -> PathBuf {
        segment_path(&self.directory, segment)
    }
}

pub(crate) fn group_directory(data_directory: &Path, group: GroupId) -> PathBuf {
    data_directory.join("spools").join(format!("group-{}", group.0))
}

fn segment_path(directory: &Path, (spool, segment): Segment) -> PathBuf {
    directory.join(format!("{spool}-{segment}"))
}

pub(crate) fn read_segments(directory: &Path, spool: u64, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    for (segment, within, part) in split(offset, length) {
        let path = segment_path(directory, (spool, segment));
        let read = File::open(&path).and_then(|file| file.read_exact_at(&mut bytes[part], within));
        read.map_err(|error| io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display())))?;
    }

    Ok(bytes)
}

fn parse_file_name(name: &str) -> Option<Segment> {
    let (spool, segment) = name.split_once('-')?;
    Some((spool.parse().ok()?, segment.parse().ok()?))
}

/// Splits bytes at file boundaries. Returns each part's file number, its offset in that file and its range in the bytes.
fn split(offset: u64, length: usize) -> impl Iterator<Item = (u64, u64, Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let start = done;
        let at = offset + done as u64;
        let within = at % SPOOL_SEGMENT_BYTES;
        done = length.min(start + (SPOOL_SEGMENT_BYTES - within) as usize);
        (start < length).then_some((at / SPOOL_SEGMENT_BYTES, within, start..done))
    })
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
