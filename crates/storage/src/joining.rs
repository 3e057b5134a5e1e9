//! The file `joining`, which marks the data directory of a member that has joined and does not have its replicas yet.
//! It is empty; only its presence counts.

use crate::{atomic_file, directory::DataDirectory, error::DirectoryError};
use std::path::PathBuf;

impl DataDirectory {
    /// Whether the directory is marked as joining. Blocks on the disk.
    ///
    /// # Errors
    /// When the file system cannot be queried.
    pub fn is_joining(&self) -> Result<bool, DirectoryError> {
        let path = self.joining_path();
        path.try_exists().map_err(|source| DirectoryError::Io { path, source })
    }

    /// Sets or removes the mark, durably. Blocks on the disk.
    ///
    /// # Errors
    /// When the file cannot be written or removed.
    pub fn set_joining(&self, joining: bool) -> Result<(), DirectoryError> {
        let path = self.joining_path();
        let changed = match joining {
            true => atomic_file::replace(&path, &[]),
            false => atomic_file::remove_if_there(&path).and_then(|()| atomic_file::sync_directory(self.path())),
        };
        changed.map_err(|source| DirectoryError::Io { path, source })
    }

    fn joining_path(&self) -> PathBuf {
        self.path().join("joining")
    }
}
