//! The content of a snapshot, in a file or in memory, and a reader that verifies it.

use crate::{atomic_file, error::SnapshotError, health::Health, raft_types::SnapshotMeta, snapshots::file};
use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_types::GroupId;
use std::{
    fs::File,
    io::{self, Cursor, Read, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::runtime::Handle;

/// The content of a snapshot. Clones share it. A file is kept open, so it stays readable after a newer snapshot has
/// replaced it.
#[derive(Clone)]
pub struct SnapshotData(pub(super) Content);

#[derive(Clone)]
pub(super) enum Content {
    Memory(Bytes),
    File(Arc<SnapshotFile>),
}

impl SnapshotData {
    /// Returns the size of the content in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        match &self.0 {
            Content::Memory(bytes) => bytes.len() as u64,
            Content::File(file) => file.length,
        }
    }

    /// Returns an unbuffered, blocking reader. If a file's checksum does not match, the read that would return its last
    /// bytes fails.
    #[must_use]
    pub fn reader(&self) -> Box<dyn Read + Send> {
        match &self.0 {
            Content::Memory(bytes) => Box::new(Cursor::new(bytes.clone())),
            Content::File(file) => {
                Box::new(VerifyingReader { source: Arc::clone(file), position: 0, hasher: crc32fast::Hasher::new() })
            }
        }
    }

    /// Copies the whole content into memory. Blocks on disk I/O.
    pub fn to_vec(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.reader().read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

impl From<Bytes> for SnapshotData {
    fn from(bytes: Bytes) -> Self {
        SnapshotData(Content::Memory(bytes))
    }
}

impl From<Vec<u8>> for SnapshotData {
    fn from(bytes: Vec<u8>) -> Self {
        SnapshotData(Content::Memory(bytes.into()))
    }
}

/// An open snapshot file with a complete header.
pub(super) struct SnapshotFile {
    pub(super) group: GroupId,
    /// The path that the file has once it is saved.
    pub(super) path: PathBuf,
    pub(super) file: Mutex<File>,
    /// The offset of the content.
    pub(super) start: u64,
    pub(super) length: u64,
    pub(super) checksum: u32,
    /// `None` once the file is saved.
    pub(super) temporary: Mutex<Option<TemporaryPath>>,
    /// The store that fails if the content cannot be read.
    pub(super) health: Option<Arc<Health>>,
    /// Declared last, so that it is dropped after `file` is closed and `temporary` is unlinked.
    pub(super) _last_handle: BackgroundClose,
}

impl SnapshotFile {
    /// Opens a saved snapshot, and verifies its header and its size.
    pub(super) fn open(
        group: GroupId,
        path: &Path,
        health: Option<Arc<Health>>,
    ) -> Result<(SnapshotMeta, SnapshotData), SnapshotError> {
        let io = |source: io::Error| SnapshotError::Io { group, path: path.to_owned(), source };
        let damaged = |reason: String| SnapshotError::Damaged { group, path: path.to_owned(), reason };

        let mut opened = File::open(path).map_err(io)?;
        let file_bytes = opened.metadata().map_err(io)?.len();
        let prefix = file::read_header(&mut opened).map_err(io)?;
        let (header, start) = file::decode_header(group, &prefix, file_bytes).map_err(damaged)?;

        let last_handle = BackgroundClose::of(&opened);
        let content = SnapshotFile {
            group,
            path: path.to_owned(),
            file: Mutex::new(opened),
            start: start as u64,
            length: header.length,
            checksum: header.checksum,
            temporary: Mutex::new(None),
            health,
            _last_handle: last_handle,
        };
        Ok((header.meta, SnapshotData(Content::File(Arc::new(content)))))
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        let mut file = self.file.lock();
        file.seek(SeekFrom::Start(self.start + position))?;
        file.read_exact(buffer)
    }

    fn report(&self, error: SnapshotError) -> io::Error {
        let error = io::Error::from(error);
        if let Some(health) = &self.health {
            health.fail(&error);
        }

        error
    }
}

/// Removes an unfinished file when it is dropped. After a crash, the next startup removes it.
pub(super) struct TemporaryPath(pub(super) PathBuf);

impl Drop for TemporaryPath {
    fn drop(&mut self) {
        if let Err(error) = atomic_file::remove_if_exists(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove an unfinished snapshot");
        }
    }
}

/// A duplicate handle of a file, which is closed on a blocking thread. The last close of an unlinked file frees its
/// blocks, which takes time proportional to its size, and Raft drops snapshots on the replication thread.
pub(super) struct BackgroundClose(Option<File>);

impl BackgroundClose {
    /// If the process has no free descriptor, the file is closed wherever it is dropped.
    pub(super) fn of(file: &File) -> BackgroundClose {
        BackgroundClose(file.try_clone().ok())
    }
}

impl Drop for BackgroundClose {
    fn drop(&mut self) {
        if let Some(file) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn_blocking(move || drop(file));
        }
    }
}

struct VerifyingReader {
    source: Arc<SnapshotFile>,
    position: u64,
    hasher: crc32fast::Hasher,
}

impl Read for VerifyingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let group = self.source.group;
        let remaining = usize::try_from(self.source.length - self.position).unwrap_or(usize::MAX);
        let count = remaining.min(buffer.len());
        if let Err(source) = self.source.read_at(self.position, &mut buffer[..count]) {
            return Err(self.source.report(SnapshotError::Io { group, path: self.source.path.clone(), source }));
        }

        self.hasher.update(&buffer[..count]);
        self.position += count as u64;
        if count == remaining && self.hasher.clone().finalize() != self.source.checksum {
            let reason = file::CHECKSUM_MISMATCH.to_owned();
            return Err(self.source.report(SnapshotError::Damaged { group, path: self.source.path.clone(), reason }));
        }

        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        os::{fd::OwnedFd, unix::net::UnixStream},
        sync::mpsc,
        time::Duration,
    };

    #[test]
    fn the_last_handle_is_closed_on_a_blocking_thread() {
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let _context = runtime.enter();
        let (release, released) = mpsc::sync_channel::<()>(1);
        runtime.spawn_blocking(move || released.recv());

        // Unlike a file, a socket shows when its last handle is closed.
        let (socket, mut peer) = UnixStream::pair().unwrap();
        let file = File::from(OwnedFd::from(socket));
        let last_handle = BackgroundClose::of(&file);
        drop(file);
        drop(last_handle);

        peer.set_nonblocking(true).unwrap();
        assert_eq!(peer.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);

        peer.set_nonblocking(false).unwrap();
        peer.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        release.send(()).unwrap();
        assert_eq!(peer.read(&mut [0]).unwrap(), 0);
    }
}
