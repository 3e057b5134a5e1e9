//! The empty marker file `joining`. It exists while a new member has joined the cluster but has not yet received its
//! replicas.

use crate::{atomic_file, directory::DataDirectory, error::DirectoryError};
use std::path::PathBuf;

impl DataDirectory {
    /// Returns true if the `joining` marker file exists. Blocks on disk I/O.
    pub fn is_joining(&self) -> Result<bool, DirectoryError> {
        let path = self.joining_path();
        path.try_exists().map_err(|source| DirectoryError::Io { path, source })
    }

    /// Durably creates or removes the `joining` marker file. Blocks on disk I/O.
    pub fn set_joining(&self, joining: bool) -> Result<(), DirectoryError> {
        let path = self.joining_path();
        let changed = match joining {
            true => atomic_file::replace(&path, &[]),
            false => atomic_file::remove_if_exists(&path).and_then(|()| atomic_file::sync_directory(self.path())),
        };
        changed.map_err(|source| DirectoryError::Io { path, source })
    }

    fn joining_path(&self) -> PathBuf {
        self.path().join("joining")
    }
}
