//! Makes an existing data directory private. New files already are, because of the process's umask.

use crate::{directory::DataDirectory, error::DirectoryError};
use rollcall_platform::private_files::{restrict, restrict_tree};

/// The entries that releases up to 0.6.0 created with the inherited umask. Others may belong to another program.
const ENTRIES: [&str; 16] = [
    "audit-position",
    "clocks",
    "db",
    "free-space-probe",
    "header",
    "initial-format",
    "joining",
    "journal",
    "journal-witness",
    "lock",
    "monitoring",
    "running",
    "snapshots",
    "spools",
    "starts",
    "witness",
];

impl DataDirectory {
    /// Makes the directory private to its owner, and also the node's files, because the node may not own the directory.
    /// Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn make_private(&self) -> Result<(), DirectoryError> {
        restrict(self.path()).map_err(|source| DirectoryError::Io { path: self.path().to_owned(), source })?;

        for path in ENTRIES.iter().map(|name| self.path().join(name)).filter(|path| path.exists()) {
            restrict_tree(&path).map_err(|source| DirectoryError::Io { path, source })?;
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        fs::{self, Permissions},
        os::unix::fs::{PermissionsExt as _, symlink},
    };

    #[test]
    fn in_a_shared_directory_only_the_files_of_the_node_become_private() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let directory = DataDirectory::open(folder.path()).unwrap();
        fs::create_dir(path("journal")).unwrap();
        fs::write(path("journal/1"), "").unwrap();
        fs::write(path("foreign"), "").unwrap();
        symlink(path("foreign"), path("journal/link")).unwrap();

        let modes =
            [("", 0o1777, 0o1777), ("foreign", 0o644, 0o644), ("journal", 0o775, 0o700), ("journal/1", 0o664, 0o600)];
        for (name, before, _) in modes {
            fs::set_permissions(path(name), Permissions::from_mode(before)).unwrap();
        }

        directory.make_private().unwrap();
        for (name, _, after) in modes {
            assert_eq!(fs::metadata(path(name)).unwrap().permissions().mode() & 0o7777, after, "{name}");
        }
    }
}
