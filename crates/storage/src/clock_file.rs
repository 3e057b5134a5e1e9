//! The file `clocks` of a data directory. Its content is opaque here, and a node can start without it.

use crate::{atomic_file, directory::DataDirectory, envelope::Place, header::DirectoryId};
use std::{io, path::PathBuf};

/// Where a node keeps the time of its groups across a restart.
#[derive(Clone, Debug)]
pub struct ClockFile {
    path: PathBuf,
    directory: DirectoryId,
}

impl ClockFile {
    pub(crate) fn of(directory: &DataDirectory) -> ClockFile {
        ClockFile { path: directory.path().join("clocks"), directory: directory.id() }
    }

    /// What was last written; `None` if there is no file. Blocks on the disk.
    ///
    /// # Errors
    /// When the file is unreadable, damaged, or from another directory.
    pub fn read(&self) -> io::Result<Option<Vec<u8>>> {
        let Some(sealed) = atomic_file::read_if_there(&self.path)? else { return Ok(None) };
        self.place().open(&sealed).map(|content| Some(content.to_vec())).map_err(io::Error::other)
    }

    /// Replaces the content, durably. Blocks on the disk.
    ///
    /// # Errors
    /// When the file system refuses; the file then has the old or the new content.
    pub fn write(&self, content: &[u8]) -> io::Result<()> {
        atomic_file::replace(&self.path, &[&self.place().seal(content)])
    }

    fn place(&self) -> Place<'_> {
        Place { domain: "rollcall clocks", at: &self.directory.0 }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_clocks_of_another_directory_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let [own, other] =
            ["a", "b"].map(|name| ClockFile::of(&DataDirectory::open(folder.path().join(name)).unwrap()));
        assert_eq!(own.read().unwrap(), None);
        own.write(b"time").unwrap();
        assert_eq!(own.read().unwrap().unwrap(), b"time");
        std::fs::copy(&own.path, &other.path).unwrap();
        assert!(other.read().is_err());
    }
}
