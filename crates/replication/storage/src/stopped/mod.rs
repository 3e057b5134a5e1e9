//! Reads the data directory of a stopped node without changing it, and tolerates damage.
//!
//! [`Store`](crate::Store) rejects a damaged directory, because a node must not serve from it. This reader returns every
//! record whose checksum is valid, and describes what it could not read.

mod database;
mod journal;
mod replica;

pub use replica::StoredReplica;

use crate::{
    clock_file::ClockFile,
    header::{DirectoryId, Header, HeaderError, Identity},
    journal::{appender::JournalState, segment::SegmentDirectory},
    log::{
        record::{METADATA_KEY, RETIRED_KEY},
        witness::{self, witness_path},
    },
};
use database::{DatabaseCopy, if_readable};
use rollcall_platform::disk::is_unreadable;
use rollcall_types::GroupId;
use rustix::{fs::FlockOperation, io::Errno};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

/// Why a data directory cannot be read at all. Damage is not an error.
#[derive(Debug, thiserror::Error)]
pub enum StoppedDirectoryError {
    #[error("{path} is not a node's data directory; pass the directory that node.data_dir points to", path = .0.display())]
    NotADataDirectory(PathBuf),
    #[error("{path} is not a node's data directory; did you mean {inner}?", path = path.display(), inner = inner.display())]
    ParentDirectory { path: PathBuf, inner: PathBuf },
    #[error("a running node uses the data directory {path}; stop that node, keep its directory, and repeat the command", path = .0.display())]
    InUse(PathBuf),
    #[error("a newer release wrote the data directory {path}; use that release or a later one", path = .0.display())]
    NewerRelease(PathBuf),
    #[error("cannot read {path}: permission denied; run the command as the user that owns the data directory", path = .0.display())]
    PermissionDenied(PathBuf),
    #[error("cannot read {path}: {source}", path = path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot make a temporary copy of {database} in {scratch}: {source}", database = database.display(), scratch = scratch.display())]
    Copy { database: PathBuf, scratch: PathBuf, source: io::Error },
}

impl StoppedDirectoryError {
    fn read(path: &Path, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::PermissionDenied => Self::PermissionDenied(path.to_owned()),
            _ => Self::Read { path: path.to_owned(), source },
        }
    }
}

/// The revision of each group's last acknowledged write, or `None` if the witness file is unreadable.
type Witnessed = Option<BTreeMap<GroupId, u64>>;

/// The contents of a stopped node's data directory. No node can start in the directory while this value exists.
pub struct StoppedDirectory {
    path: PathBuf,
    id: Option<DirectoryId>,
    identity: Option<Identity>,
    database: Option<DatabaseCopy>,
    database_witness: Witnessed,
    journal: JournalState,
    journal_witness: Witnessed,
    /// False if the header shows that all partitions are in sled.
    may_have_partition_journal: bool,
    damage: Vec<String>,
    _lock: Option<File>,
}

impl StoppedDirectory {
    /// Checks quickly that `path` is a data directory that no node uses.
    pub fn check(path: &Path) -> Result<(), StoppedDirectoryError> {
        lock(path).map(drop)
    }

    /// Indexes the directory's logs. sled writes when it opens a database, so the database is copied to a temporary
    /// directory in `scratch`. The journal and the snapshots are read in place. Blocks on disk I/O.
    pub fn open(path: &Path, scratch: &Path) -> Result<StoppedDirectory, StoppedDirectoryError> {
        let lock = lock(path)?;
        let mut damage = Vec::new();

        let header = match read_file(&path.join("header"))?.map(|bytes| Header::decode(&bytes)) {
            Some(Ok(header)) => Some(header),
            Some(Err(HeaderError::UnsupportedVersion(_))) => {
                return Err(StoppedDirectoryError::NewerRelease(path.to_owned()));
            }
            Some(Err(HeaderError::Damaged(_))) | None => {
                damage.push("the file `header` is damaged or missing".to_owned());
                None
            }
        };

        let database = DatabaseCopy::open(&path.join("db"), scratch, &mut damage)?;

        // The checksums of the other files cover the directory's id, which the database stores too.
        let id = header.as_ref().map(|header| header.id).or_else(|| database.as_ref()?.directory_id());
        let may_have_partition_journal = header.as_ref().is_none_or(|header| header.has_partition_journal);
        let mut directory = StoppedDirectory {
            path: path.to_owned(),
            id,
            identity: header.and_then(|header| header.identity),
            database,
            database_witness: None,
            journal: JournalState::default(),
            journal_witness: None,
            may_have_partition_journal,
            damage,
            _lock: lock,
        };

        if let Some(id) = id {
            let segments = SegmentDirectory::new(path, id);
            directory.database_witness = read_witness(&witness_path(path), id)?;
            directory.journal_witness = read_witness(&segments.witness_path(), id)?;
            directory.journal = journal::scan(&segments, &mut directory.damage)?;
        }

        Ok(directory)
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    #[must_use]
    pub fn id(&self) -> Option<DirectoryId> {
        self.id
    }

    /// Returns the cluster and node that own the directory, or `None` if the node never joined a cluster or the header
    /// is damaged.
    #[must_use]
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Describes the damage in the files that all groups share.
    #[must_use]
    pub fn damage(&self) -> &[String] {
        &self.damage
    }

    /// Returns how often a server has started in the directory, if the file `starts` is readable.
    #[must_use]
    pub fn start_count(&self) -> Option<u64> {
        fs::read_to_string(self.path.join("starts")).ok()?.trim().parse().ok()
    }

    /// Returns the content of the file `clocks`, if it is readable.
    #[must_use]
    pub fn clocks(&self) -> Option<Vec<u8>> {
        ClockFile::at(&self.path, self.id?).read().ok().flatten()
    }

    /// Returns bytes of a spool, without verifying them. Those that the log has added since the snapshot may be missing.
    pub fn read_spool(&self, group: GroupId, spool: u64, offset: u64, length: usize) -> std::io::Result<Vec<u8>> {
        crate::spool::read_segments(&crate::spool::group_directory(self.path(), group), spool, offset, length)
    }

    /// Returns what the directory stores of a group, which may be nothing.
    #[must_use]
    pub fn replica(&self, group: GroupId) -> StoredReplica<'_> {
        let snapshots = self.path.join("snapshots").join(format!("group-{}", group.0));
        if group.as_inbox_group().is_some() || self.is_partition_in_journal(group) {
            return StoredReplica::in_journal(group, snapshots, &self.journal, &self.journal_witness);
        }

        let tree = self.database.as_ref().and_then(|database| database.tree(group));
        StoredReplica::in_database(group, snapshots, tree, &self.database_witness)
    }

    /// Consults both stores, so that the outdated copy in sled is not taken for the log if the journal is damaged.
    fn is_partition_in_journal(&self, group: GroupId) -> bool {
        if group.as_partition().is_none() {
            return false;
        }

        let is_in = |witness: &Witnessed| witness.as_ref().is_some_and(|revisions| revisions.contains_key(&group));
        if self.journal.log_metadata.contains_key(&group) || is_in(&self.journal_witness) {
            return true;
        }

        let tree = self.database.as_ref().and_then(|database| database.tree(group));
        let has_key =
            |key: [u8; 1]| tree.as_ref().and_then(|tree| if_readable(|| tree.contains_key(key))) == Some(true);
        if has_key(RETIRED_KEY) {
            return true;
        }

        // A log that has started in the journal leaves no trace in sled. Only sled's witness can prove that.
        let is_unknown_to_sled =
            self.database_witness.is_some() && !is_in(&self.database_witness) && !has_key(METADATA_KEY);
        self.may_have_partition_journal && is_unknown_to_sled
    }
}

/// Takes a shared lock, which conflicts with the exclusive lock of a node. A copy of a directory may lack the lock file.
fn lock(path: &Path) -> Result<Option<File>, StoppedDirectoryError> {
    // The files of a directory that cannot be listed may still open by name.
    if let Err(error) = fs::read_dir(path)
        && !is_unreadable(&error)
    {
        return Err(StoppedDirectoryError::read(path, error));
    }

    if !is_data_directory(path) {
        // The volume of a container has the data directory as a subdirectory.
        let inner = path.join("data");
        if is_data_directory(&inner) {
            return Err(StoppedDirectoryError::ParentDirectory { path: path.to_owned(), inner });
        }

        return Err(StoppedDirectoryError::NotADataDirectory(path.to_owned()));
    }

    let lock_path = path.join("lock");
    let file = match File::open(&lock_path) {
        Ok(file) => file,
        Err(error) if is_damage(&error) => return Ok(None),
        Err(error) => return Err(StoppedDirectoryError::read(&lock_path, error)),
    };

    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => Ok(Some(file)),
        Err(Errno::WOULDBLOCK) => Err(StoppedDirectoryError::InUse(path.to_owned())),
        Err(errno) => Err(StoppedDirectoryError::read(&lock_path, errno.into())),
    }
}

fn is_data_directory(path: &Path) -> bool {
    let exists = |file: &Path| fs::metadata(file).map_or_else(|error| is_unreadable(&error), |found| found.is_file());
    exists(&path.join("header")) || exists(&witness_path(path))
}

/// Returns true if a file is lost or the disk cannot read it. The operator can remove the cause of any other error, so
/// it must not lead to an incomplete result.
fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{IsADirectory, NotADirectory, NotFound, UnexpectedEof};

    matches!(error.kind(), NotFound | NotADirectory | IsADirectory | UnexpectedEof) || is_unreadable(error)
}

/// Returns `None` if the file is lost.
fn read_file(path: &Path) -> Result<Option<Vec<u8>>, StoppedDirectoryError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if is_damage(&error) => Ok(None),
        Err(error) => Err(StoppedDirectoryError::read(path, error)),
    }
}

fn read_witness(path: &Path, id: DirectoryId) -> Result<Witnessed, StoppedDirectoryError> {
    Ok(read_file(path)?.and_then(|bytes| witness::newest_revisions(&bytes, id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corruption_is_damage_and_what_the_operator_can_repair_is_not() {
        for errno in [Errno::NOENT, Errno::IO, Errno::BADMSG] {
            assert!(is_damage(&errno.into()), "{errno}");
        }

        for errno in [Errno::ACCESS, Errno::PERM, Errno::MFILE, Errno::NOMEM, Errno::NOSPC, Errno::STALE] {
            assert!(!is_damage(&errno.into()), "{errno}");
        }
    }
}
