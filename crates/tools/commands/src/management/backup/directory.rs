//! A directory of scheduled backups. The newest intact backup of each cluster is never deleted, so that an empty
//! replacement cluster cannot displace the backup that it is waiting for.

use super::{VerifiedBackup, copy_and_verify};
use crate::utc::utc;
use rollcall_terminal::{failure::Failure, output};
use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, ErrorKind, Read, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

const LOCK_FILE: &str = ".rollcall.lock";
const PARTIAL_FILE: &str = ".rollcall.part";
const FILE_MODE: u32 = 0o600;
/// The form of the time in a file name, with 0 for any digit.
const TIME_FORM: &str = "00000000T000000.000Z";
const CLUSTER_DIGITS: usize = 8;
const FULL_ADVICE: &str = "no older backup can be deleted; the volume needs space for two backups";

pub(super) struct BackupDirectory<'p> {
    path: &'p Path,
    /// The system releases it if the process is killed.
    _lock: File,
}

/// A file that notes whether a failure was due to a lack of space.
struct Download {
    file: File,
    is_full: bool,
}

impl Write for Download {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes).inspect_err(|error| self.is_full = is_full(error))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct StoreError {
    failure: Failure,
    is_full: bool,
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(FILE_MODE).open(path)
}

fn file_name(backup: &VerifiedBackup) -> String {
    let cluster: String =
        backup.header.cluster_id.chars().filter(char::is_ascii_hexdigit).take(CLUSTER_DIGITS).collect();
    format!("rollcall-{}-{cluster}.backup", utc(backup.header.taken_at.unix_ms()).replace(['-', ':'], ""))
}

/// Returns `None` for a file that this command has not named.
fn cluster_of(path: &Path) -> Option<&str> {
    let name = path.file_name()?.to_str()?;
    let (time, cluster) = name.strip_prefix("rollcall-")?.strip_suffix(".backup")?.split_once('-')?;
    let has_time = time.replace(|c: char| c.is_ascii_digit(), "0") == TIME_FORM;
    (has_time && cluster.len() == CLUSTER_DIGITS).then_some(cluster)
}

fn is_intact(path: &Path) -> bool {
    File::open(path).is_ok_and(|mut file| copy_and_verify(&mut file, &mut io::sink()).is_ok())
}

/// Returns the files, oldest first, for which a newer backup of the same cluster is intact.
fn superseded(files: &[PathBuf], is_intact: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
    let mut covered = BTreeSet::new();
    let mut found = Vec::new();
    for file in files.iter().rev() {
        if covered.contains(&cluster_of(file)) {
            found.push(file.clone());
        } else if is_intact(file) {
            covered.insert(cluster_of(file));
        }
    }

    found.reverse();
    found
}

fn delete(file: &Path) -> Result<(), Failure> {
    fs::remove_file(file).map_err(|error| Failure::io(format!("cannot delete {}", file.display()), &error))
}

impl<'p> BackupDirectory<'p> {
    pub(super) fn lock(path: &'p Path) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::io(format!("cannot use the directory {}", path.display()), &error);
        let lock = fs::create_dir_all(path).and_then(|()| create(&path.join(LOCK_FILE))).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => Ok(BackupDirectory { path, _lock: lock }),
            Err(TryLockError::WouldBlock) => {
                Err(Failure::new(format!("another backup is writing to {}", path.display())))
            }
            Err(TryLockError::Error(error)) => Err(failed(error)),
        }
    }

    /// Stores what `open` returns. While the volume is full, it deletes the oldest backup and starts again.
    pub(super) fn store<R: Read>(
        &self,
        open: impl Fn() -> Result<R, Failure>,
    ) -> Result<(PathBuf, VerifiedBackup), Failure> {
        let partial = self.path.join(PARTIAL_FILE);
        loop {
            let StoreError { failure, is_full } = match self.write(&partial, open()?) {
                Ok(stored) => return Ok(stored),
                Err(error) => error,
            };

            let _gone = fs::remove_file(&partial);
            if !is_full {
                return Err(failure);
            }

            let Some(oldest) = superseded(&self.list()?, is_intact).into_iter().next() else {
                return Err(Failure::from_messages([failure.messages(), &[FULL_ADVICE.to_owned()]].concat()));
            };

            output::print_stderr(format_args!("warning: the volume is full; deleting {}", oldest.display()));
            delete(&oldest)?;
        }
    }

    /// Reuses the partial file of an interrupted run.
    fn write(&self, partial: &Path, mut source: impl Read) -> Result<(PathBuf, VerifiedBackup), StoreError> {
        let failed = |error: io::Error| StoreError {
            failure: Failure::io(format!("cannot write to {}", self.path.display()), &error),
            is_full: is_full(&error),
        };

        let mut download = Download { file: create(partial).map_err(failed)?, is_full: false };
        let copied = copy_and_verify(&mut source, &mut download);
        let backup = copied.map_err(|failure| StoreError { failure, is_full: download.is_full })?;
        let file = self.path.join(file_name(&backup));
        download.file.sync_all().and_then(|()| fs::rename(partial, &file)).map_err(failed)?;
        File::open(self.path).and_then(|directory| directory.sync_all()).map_err(failed)?;
        Ok((file, backup))
    }

    /// Leaves `keep` backups of the cluster. They include `stored`, even if a clock was set back.
    pub(super) fn prune(&self, stored: &Path, keep: usize) -> Result<(), Failure> {
        let mut others = self.list()?;
        others.retain(|file| file.as_path() != stored && cluster_of(file) == cluster_of(stored));
        for file in others.iter().rev().skip(keep.saturating_sub(1)) {
            delete(file)?;
        }
        Ok(())
    }

    /// Returns the backups, oldest first.
    fn list(&self) -> Result<Vec<PathBuf>, Failure> {
        let failed = |error: io::Error| Failure::io(format!("cannot list {}", self.path.display()), &error);
        let paths: io::Result<Vec<PathBuf>> =
            fs::read_dir(self.path).map_err(failed)?.map(|entry| entry.map(|one| one.path())).collect();
        let mut files = paths.map_err(failed)?;
        files.retain(|file| cluster_of(file).is_some());
        files.sort();
        Ok(files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(day: u8, cluster: &str) -> PathBuf {
        format!("rollcall-202601{day:02}T000000.000Z-{}.backup", cluster.repeat(8)).into()
    }

    #[test]
    fn the_newest_intact_backup_of_each_cluster_is_never_superseded() {
        let files = [name(1, "a"), name(2, "a"), name(3, "b"), name(4, "b"), name(5, "b")];
        assert_eq!(superseded(&files, |file| file != files[4].as_path()), [name(1, "a"), name(3, "b")]);
        assert!(superseded(&files, |_| false).is_empty());
    }

    #[test]
    fn retention_spares_the_new_backup_other_clusters_and_other_files() {
        let folder = tempfile::tempdir().unwrap();
        let names = [name(1, "a"), name(2, "b"), name(3, "b"), name(4, "b"), "rollcall-2025-01-01.backup".into()];
        let files = names.map(|name| folder.path().join(name));
        for file in &files {
            fs::write(file, "").unwrap();
        }

        BackupDirectory::lock(folder.path()).unwrap().prune(&files[1], 2).unwrap();
        assert_eq!(files.map(|file| file.exists()), [true, true, false, true, true]);
    }

    #[test]
    fn a_truncated_download_leaves_no_file_and_runs_do_not_overlap() {
        let folder = tempfile::tempdir().unwrap();
        let directory = BackupDirectory::lock(folder.path()).unwrap();
        assert!(BackupDirectory::lock(folder.path()).is_err());
        assert!(directory.store(|| Ok(&b"rollcall backup\n\x01"[..])).is_err());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
