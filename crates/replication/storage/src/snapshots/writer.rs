//! Writes the content of a new snapshot to a temporary file, or to memory.

use crate::{
    atomic_file::{self, TEMP_EXTENSION},
    error::{SnapshotError, disk_error},
    health::Health,
    raft_types::SnapshotMeta,
    snapshots::{
        data::{BackgroundClose, Content, SnapshotData, SnapshotFile, TemporaryPath},
        file,
    },
};
use parking_lot::Mutex;
use rollcall_types::GroupId;
use std::{
    fs::File,
    io::{self, Seek as _, SeekFrom, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// The file is synced after this many bytes. One sync of gigabytes would delay the syncs of the logs.
const UNSYNCED_BYTES_MAX: usize = 16 << 20;

/// Numbers the temporary files, because a group can build and receive snapshots at the same time.
static NEXT_FILE_NUMBER: AtomicU64 = AtomicU64::new(0);

/// An unbuffered, blocking writer for the content of a snapshot. Its temporary file is removed unless the snapshot is
/// saved.
pub struct SnapshotWriter(Target);

enum Target {
    Memory(Vec<u8>),
    File(Box<UnfinishedFile>),
}

impl SnapshotWriter {
    /// Returns a writer for a store without files.
    #[must_use]
    pub fn in_memory() -> SnapshotWriter {
        SnapshotWriter(Target::Memory(Vec::new()))
    }

    pub(super) fn create(
        directory: &Path,
        group: GroupId,
        meta: &SnapshotMeta,
        health: Arc<Health>,
    ) -> io::Result<SnapshotWriter> {
        let path = directory.join(file::file_name(meta.last_log_id));
        let number = NEXT_FILE_NUMBER.fetch_add(1, Ordering::Relaxed);
        let temporary = TemporaryPath(path.with_extension(format!("{TEMP_EXTENSION}-{number}")));
        let mut failures = Failures { group, path, health, first: None };

        let created = atomic_file::create_directory(directory).and_then(|()| create_file(&temporary.0, group, meta));
        let file = created.map_err(|error| failures.record(error))?;

        let hasher = crc32fast::Hasher::new();
        let unfinished =
            UnfinishedFile { file, temporary, meta: meta.clone(), hasher, length: 0, unsynced_bytes: 0, failures };
        Ok(SnapshotWriter(Target::File(Box::new(unfinished))))
    }

    /// Completes the snapshot, which can then be read and saved.
    ///
    /// # Errors
    /// Also repeats the error of an earlier write, whose cause an encoder may have discarded.
    pub fn finish(self) -> io::Result<SnapshotData> {
        match self.0 {
            Target::Memory(bytes) => Ok(SnapshotData::from(bytes)),
            Target::File(unfinished) => unfinished.finish(),
        }
    }
}

impl Write for SnapshotWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.0 {
            Target::Memory(content) => content.extend_from_slice(bytes),
            Target::File(unfinished) => {
                let appended = unfinished.append(bytes);
                appended.map_err(|error| unfinished.failures.record(error))?;
            }
        }

        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Creates a file, and reserves the space for its header.
fn create_file(path: &Path, group: GroupId, meta: &SnapshotMeta) -> io::Result<File> {
    let placeholder = file::encode_padded_header(group, meta, 0, 0).map_err(io::Error::other)?;
    let mut created = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
    created.write_all(&placeholder)?;
    Ok(created)
}

struct UnfinishedFile {
    file: File,
    temporary: TemporaryPath,
    meta: SnapshotMeta,
    hasher: crc32fast::Hasher,
    length: u64,
    unsynced_bytes: usize,
    failures: Failures,
}

impl UnfinishedFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.hasher.update(bytes);
        self.length += bytes.len() as u64;

        self.unsynced_bytes += bytes.len();
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.unsynced_bytes = 0;
            self.file.sync_data()?;
        }

        Ok(())
    }

    fn finish(mut self) -> io::Result<SnapshotData> {
        if let Some(failure) = self.failures.first.take() {
            return Err(failure);
        }

        let group = self.failures.group;
        let checksum = self.hasher.clone().finalize();
        let header = file::encode_padded_header(group, &self.meta, self.length, checksum).map_err(io::Error::other)?;
        let written = self.file.seek(SeekFrom::Start(0)).and_then(|_| self.file.write_all(&header));
        written.map_err(|error| self.failures.record(error))?;

        let last_handle = BackgroundClose::of(&self.file);
        let content = SnapshotFile {
            group,
            path: self.failures.path,
            file: Mutex::new(self.file),
            start: header.len() as u64,
            length: self.length,
            checksum,
            temporary: Mutex::new(Some(self.temporary)),
            health: None,
            _last_handle: last_handle,
        };
        Ok(SnapshotData(Content::File(Arc::new(content))))
    }
}

/// Reports the write errors of one snapshot.
struct Failures {
    group: GroupId,
    path: PathBuf,
    health: Arc<Health>,
    first: Option<io::Error>,
}

impl Failures {
    /// Marks the store as failed, as a failed save does, and adds the group and the path to the error.
    fn record(&mut self, source: io::Error) -> io::Error {
        self.health.fail(&disk_error("writing a snapshot", &source));

        let error = io::Error::from(SnapshotError::Io { group: self.group, path: self.path.clone(), source });
        if self.first.is_none() {
            self.first = Some(io::Error::new(error.kind(), error.to_string()));
        }

        error
    }
}
