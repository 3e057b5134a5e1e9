//! The `monitoring` file of a data directory: a sequence of opaque frames. A node can start without it, and older
//! releases ignore it. All operations block on disk I/O.

use crate::{atomic_file, directory::DataDirectory, envelope::ChecksumScope, header::DirectoryId};
use std::{
    fs::OpenOptions,
    io::{self, Write as _},
    path::PathBuf,
};

/// The file in which a node stores the history of load, fleets and alarms.
#[derive(Clone, Debug)]
pub struct MonitoringFile {
    path: PathBuf,
    directory: DirectoryId,
}

impl MonitoringFile {
    #[must_use]
    pub fn in_directory(directory: &DataDirectory) -> MonitoringFile {
        MonitoringFile { path: directory.path().join("monitoring"), directory: directory.id() }
    }

    /// Passes each frame to `visit`. A missing file has no frames.
    ///
    /// # Errors
    /// Stops at the first frame that is damaged, or that `visit` rejects.
    pub fn read(&self, mut visit: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let bytes = atomic_file::read_if_exists(&self.path)?.unwrap_or_default();
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let (length, tail) = rest.split_first_chunk::<4>().ok_or(io::ErrorKind::UnexpectedEof)?;
            let length = u32::from_le_bytes(*length) as usize;
            let (sealed, tail) = tail.split_at_checked(length).ok_or(io::ErrorKind::UnexpectedEof)?;
            visit(self.checksum_scope().unseal(sealed).map_err(io::Error::other)?)?;
            rest = tail;
        }

        Ok(())
    }

    /// Appends a frame and returns the file's size. It does not sync, so that it never delays the Raft logs.
    pub fn append(&self, content: &[u8]) -> io::Result<u64> {
        let mut file = OpenOptions::new().append(true).create(true).open(&self.path)?;
        file.write_all(&self.frame(content)?)?;
        Ok(file.metadata()?.len())
    }

    /// Durably replaces all frames with one, and returns the file's size.
    pub fn replace(&self, content: &[u8]) -> io::Result<u64> {
        let frame = self.frame(content)?;
        let replaced = atomic_file::replace(&self.path, &[frame.as_slice()]);
        // A failed attempt must not occupy the last space of a full disk.
        atomic_file::remove_if_exists(&atomic_file::temp_path(&self.path))?;
        replaced.map(|()| frame.len() as u64)
    }

    fn frame(&self, content: &[u8]) -> io::Result<Vec<u8>> {
        let sealed = self.checksum_scope().seal(content);
        let length = u32::try_from(sealed.len()).map_err(io::Error::other)?;
        Ok([length.to_le_bytes().as_slice(), sealed.as_slice()].concat())
    }

    fn checksum_scope(&self) -> ChecksumScope<'_> {
        ChecksumScope { domain: "rollcall monitoring", location: &self.directory.0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(file: &MonitoringFile) -> (Vec<u8>, bool) {
        let mut content = Vec::<u8>::new();
        let is_intact = file.read(|frame| content.write_all(frame)).is_ok();
        (content, is_intact)
    }

    #[test]
    fn the_frames_before_a_torn_one_are_read() {
        let folder = tempfile::tempdir().unwrap();
        let file = MonitoringFile::in_directory(&DataDirectory::open(folder.path()).unwrap());
        assert_eq!(read(&file), (Vec::new(), true));

        let first = file.append(b"a").unwrap();
        let second = file.append(b"b").unwrap();
        assert_eq!(read(&file), (b"ab".to_vec(), true));

        for length in (first + 1..second).rev() {
            OpenOptions::new().write(true).open(&file.path).unwrap().set_len(length).unwrap();
            assert_eq!(read(&file), (b"a".to_vec(), false));
        }

        file.replace(b"c").unwrap();
        assert_eq!(read(&file), (b"c".to_vec(), true));
    }
}
