//! The file `initial-format`: the stored format of the release that bootstrapped the cluster. Releases before 0.4.0
//! neither write nor read it. An upgraded cluster raises it to 11 with that format, from which on nodes require TLS.

use crate::{atomic_file, directory::DataDirectory, error::DirectoryError};

const FILE_NAME: &str = "initial-format";

impl DataDirectory {
    /// Returns the cluster's initial format, or `None` if it is not recorded. Blocks on disk I/O.
    pub fn initial_format(&self) -> Result<Option<u8>, DirectoryError> {
        let path = self.path().join(FILE_NAME);
        match atomic_file::read_if_exists(&path) {
            Ok(None) => Ok(None),
            Ok(Some(bytes)) => String::from_utf8_lossy(&bytes).trim().parse::<u8>().map(Some).map_err(|error| {
                DirectoryError::Damaged { path, reason: format!("the initial format is not a version number: {error}") }
            }),
            Err(source) => Err(DirectoryError::Io { path, source }),
        }
    }

    /// Durably records the cluster's initial format, or removes the record. Blocks on disk I/O.
    pub fn set_initial_format(&self, version: Option<u8>) -> Result<(), DirectoryError> {
        let path = self.path().join(FILE_NAME);
        let changed = match version {
            Some(version) => atomic_file::replace(&path, &[format!("{version}\n").as_bytes()]),
            None => atomic_file::remove_if_exists(&path).and_then(|()| atomic_file::sync_directory(self.path())),
        };
        changed.map_err(|source| DirectoryError::Io { path, source })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_initial_format_survives_a_restart_and_damage_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        DataDirectory::open(folder.path()).unwrap().set_initial_format(Some(8)).unwrap();

        let file = folder.path().join("initial-format");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "8\n");

        let directory = DataDirectory::open(folder.path()).unwrap();
        assert_eq!(directory.initial_format().unwrap(), Some(8));

        directory.set_initial_format(None).unwrap();
        assert_eq!(directory.initial_format().unwrap(), None);

        std::fs::write(file, "x").unwrap();
        assert!(matches!(directory.initial_format(), Err(DirectoryError::Damaged { .. })));
    }
}
