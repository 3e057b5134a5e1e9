//! A node's data directory. One process locks it, and its header records the cluster and node that own it.
//!
//! It contains `lock`, `header`, `starts`, `clocks`, `witness`, `db/` (sled), `journal/`, `journal-witness`,
//! `snapshots/` and `spools/`. A new member also has `joining`. A cluster that was bootstrapped by
//! release 0.4.0 or later has `initial-format`. `monitoring` holds the history of load, fleets and alarms.
//! `audit-position` names the last audit record that the node has logged. `running` exists until a clean shutdown.
//! `cluster-secret` holds the secret that a single node has generated.

use crate::{
    atomic_file,
    error::DirectoryError,
    header::{ClusterId, DirectoryId, Header, HeaderError, Identity, PARTITION_JOURNAL_VERSION},
};
use parking_lot::Mutex;
use rollcall_types::NodeId;
use rustix::fs::FlockOperation;
use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

/// A locked data directory. The lock is held until this value, its clones and all stores opened in it are dropped.
#[derive(Clone, Debug)]
pub struct DataDirectory {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    header: Mutex<Header>,
    /// The kernel releases the lock when the last descriptor is closed, even if the process crashes.
    lock: File,
}

impl Drop for Inner {
    /// A child process that is just starting shares the descriptor, so closing it may not release the lock.
    fn drop(&mut self) {
        let _ = self.lock.unlock();
    }
}

impl DataDirectory {
    /// Opens and locks a data directory, creating it if necessary. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails if another process holds the lock, if the header is damaged, missing or in a newer format, or on an I/O
    /// error.
    pub fn open(path: impl AsRef<Path>) -> Result<DataDirectory, DirectoryError> {
        let path = path.as_ref();
        let io = |source: io::Error| DirectoryError::Io { path: path.to_owned(), source };
        atomic_file::create_directory(path).map_err(io)?;

        let lock = lock(path)?;
        let header = match atomic_file::read_if_exists(&path.join("header")).map_err(io)? {
            Some(bytes) => Header::decode(&bytes).map_err(|error| match error {
                HeaderError::UnsupportedVersion(found) => {
                    DirectoryError::UnsupportedFormat { path: path.to_owned(), found, known: PARTITION_JOURNAL_VERSION }
                }
                HeaderError::Damaged(reason) => DirectoryError::Damaged { path: path.to_owned(), reason },
            })?,
            None => create_header(path)?,
        };

        atomic_file::remove_if_exists(&atomic_file::temp_path(&path.join("header"))).map_err(io)?;

        // Log the absolute path: a relative one depends on the working directory, and a different data directory means
        // a different node.
        let shown = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        match &header.identity {
            Some(identity) => {
                tracing::info!(path = %shown.display(), node = %identity.node, "opened the data directory of an existing cluster member")
            }
            None => {
                tracing::info!(path = %shown.display(), "the data directory is empty; this node will bootstrap or join a cluster")
            }
        }

        Ok(DataDirectory { inner: Arc::new(Inner { path: path.to_owned(), header: Mutex::new(header), lock }) })
    }

    /// Opens a data directory and checks that it does not belong to another cluster.
    pub fn open_for_cluster(path: impl AsRef<Path>, cluster: ClusterId) -> Result<DataDirectory, DirectoryError> {
        let directory = DataDirectory::open(path)?;
        directory.check_cluster(cluster)?;
        Ok(directory)
    }

    /// Returns an error if the directory belongs to a different cluster.
    pub fn check_cluster(&self, cluster: ClusterId) -> Result<(), DirectoryError> {
        match self.inner.header.lock().identity.as_ref() {
            Some(identity) if identity.cluster != cluster => Err(DirectoryError::OtherCluster {
                path: self.inner.path.clone(),
                expected: cluster,
                found: identity.cluster,
            }),
            _ => Ok(()),
        }
    }

    /// Durably records the cluster and node that own the directory. A later call may change the bootstrap data, but not
    /// the cluster or the node. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails if the directory belongs to another cluster or node, or if the header cannot be written. The old header
    /// then remains valid.
    pub fn set_identity(&self, cluster: ClusterId, node: NodeId, founding: Vec<u8>) -> Result<(), DirectoryError> {
        self.check_cluster(cluster)?;
        let mut header = self.inner.header.lock();
        if let Some(found) = header.identity.as_ref().map(|identity| identity.node).filter(|found| *found != node) {
            return Err(DirectoryError::OtherNode { path: self.inner.path.clone(), expected: node, found });
        }

        let adopted = Header { identity: Some(Identity { cluster, node, founding }), ..header.clone() };
        if *header != adopted {
            write_header(&self.inner.path, &adopted)?;
            *header = adopted;
        }

        Ok(())
    }

    /// Returns true if the journal must exist.
    pub(crate) fn has_partition_journal(&self) -> bool {
        self.inner.header.lock().has_partition_journal
    }

    /// Durably records that the journal may hold logs of partitions. Releases before 0.6.0 reject the directory from
    /// then on. Blocks on disk I/O.
    pub(crate) fn enable_partition_journal(&self) -> Result<(), DirectoryError> {
        let mut header = self.inner.header.lock();
        if !header.has_partition_journal {
            write_header(&self.inner.path, &Header { has_partition_journal: true, ..header.clone() })?;
            header.has_partition_journal = true;
        }

        Ok(())
    }

    /// Returns the cluster and node that own the directory, or `None` if they have not been recorded yet.
    #[must_use]
    pub fn identity(&self) -> Option<Identity> {
        self.inner.header.lock().identity.clone()
    }

    /// Returns the random id that was generated when the directory was created.
    #[must_use]
    pub fn id(&self) -> DirectoryId {
        self.inner.header.lock().id
    }

    /// Durably increments the count of process starts in this data directory and returns the new value. Call it once in
    /// each server process. If an old copy of the directory is restored, the cluster detects it because the count is
    /// lower than the one it has recorded. Blocks on disk I/O.
    pub fn increment_start_count(&self) -> Result<u64, DirectoryError> {
        let count = self.next_start_count()?;
        let path = self.inner.path.join("starts");
        let written = atomic_file::replace(&path, &[format!("{count}\n").as_bytes()]);
        written.map(|()| count).map_err(|source| DirectoryError::Io { path, source })
    }

    /// Returns the value that [`Self::increment_start_count`] will return next. Blocks on disk I/O.
    pub fn next_start_count(&self) -> Result<u64, DirectoryError> {
        let path = self.inner.path.join("starts");
        let io = |source: io::Error| DirectoryError::Io { path: path.clone(), source };
        let before = match atomic_file::read_if_exists(&path).map_err(io)? {
            None => 0,
            Some(bytes) => {
                let count = std::str::from_utf8(&bytes).ok().and_then(|text| text.trim().parse::<u64>().ok());
                let damaged = || DirectoryError::Damaged {
                    path: path.clone(),
                    reason: "the start counter is not a number".to_owned(),
                };
                count.ok_or_else(damaged)?
            }
        };

        Ok(before.saturating_add(1))
    }

    /// Returns an id for the combination of this directory, this machine and its current boot. A copy of the directory,
    /// or the same disk in another machine, has a different id. Two processes that get the same id cannot hold the
    /// directory lock at the same time.
    pub fn location_id(&self) -> Result<String, DirectoryError> {
        let lock = self.inner.lock.metadata();
        let lock = lock.map_err(|source| DirectoryError::Io { path: self.inner.path.join("lock"), source })?;
        let boot = rollcall_platform::clock::boot_id().unwrap_or_default();
        Ok(format!("{} {} {}", boot.trim(), lock.dev(), lock.ino()))
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.inner.path
    }
}

fn lock(path: &Path) -> Result<File, DirectoryError> {
    let file_path = path.join("lock");
    let io = |source: io::Error| DirectoryError::Io { path: file_path.clone(), source };
    let file = fs::OpenOptions::new().write(true).create(true).truncate(false).open(&file_path).map_err(io)?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(DirectoryError::Locked { path: path.to_owned() }),
        Err(errno) => Err(io(errno.into())),
    }
}

/// Creates the header of a new directory. Fails if the directory already contains data, because then its header was
/// lost.
fn create_header(path: &Path) -> Result<Header, DirectoryError> {
    for name in ["witness", "db", "snapshots", "journal"] {
        if path.join(name).exists() {
            let reason = format!("the header file is missing, but `{name}` exists");
            return Err(DirectoryError::Damaged { path: path.to_owned(), reason });
        }
    }

    let header = Header { id: DirectoryId(rand::random()), identity: None, has_partition_journal: false };
    write_header(path, &header)?;
    Ok(header)
}

fn write_header(path: &Path, header: &Header) -> Result<(), DirectoryError> {
    let file = path.join("header");
    let io = |source: io::Error| DirectoryError::Io { path: file.clone(), source };
    let bytes = header.encode().map_err(|reason| io(io::Error::other(reason)))?;
    atomic_file::replace(&file, &[&bytes]).map_err(io)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn a_directory_is_adopted_once_and_remembers_it() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("a/b");
        let directory = DataDirectory::open(&path).unwrap();
        assert_eq!(directory.identity(), None);
        directory.set_identity(ClusterId(1), NodeId(2), vec![3]).unwrap();
        let id = directory.id();
        drop(directory);

        let directory = DataDirectory::open_for_cluster(&path, ClusterId(1)).unwrap();
        assert_eq!(directory.id(), id);
        let identity = Identity { cluster: ClusterId(1), node: NodeId(2), founding: vec![3] };
        assert_eq!(directory.identity(), Some(identity.clone()));
        assert!(matches!(
            directory.set_identity(ClusterId(1), NodeId(9), vec![]),
            Err(DirectoryError::OtherNode { found: NodeId(2), .. })
        ));
        assert!(matches!(
            directory.set_identity(ClusterId(8), NodeId(2), vec![]),
            Err(DirectoryError::OtherCluster { .. })
        ));
        assert_eq!(directory.identity(), Some(identity));
    }

    #[test]
    fn a_copied_directory_has_a_new_location_id_and_the_old_start_count() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("a");
        let copy = place.path().join("b");
        let directory = DataDirectory::open(&path).unwrap();
        assert_eq!(directory.increment_start_count().unwrap(), 1);

        let here = directory.location_id().unwrap();
        fs::create_dir(&copy).unwrap();

        for file in ["header", "lock", "starts"] {
            fs::copy(path.join(file), copy.join(file)).unwrap();
        }

        drop(directory);
        let directory = DataDirectory::open(&path).unwrap();
        assert_eq!((directory.location_id().unwrap(), directory.increment_start_count().unwrap()), (here.clone(), 2));

        let copied = DataDirectory::open(&copy).unwrap();
        assert_ne!(copied.location_id().unwrap(), here);
        assert_eq!((copied.id(), copied.increment_start_count().unwrap()), (directory.id(), 2));

        fs::write(path.join("starts"), "x").unwrap();
        assert!(matches!(directory.increment_start_count(), Err(DirectoryError::Damaged { .. })));
    }

    #[test]
    fn a_directory_of_another_cluster_is_rejected_with_a_message() {
        let place = tempfile::tempdir().unwrap();
        DataDirectory::open(place.path()).unwrap().set_identity(ClusterId(1), NodeId(2), vec![]).unwrap();
        let refusal = DataDirectory::open_for_cluster(place.path(), ClusterId(0xab)).unwrap_err().to_string();
        assert!(refusal.contains("belongs to cluster 00000000000000000000000000000001"), "{refusal}");
        assert!(refusal.contains("empty one"), "{refusal}");
    }

    #[test]
    fn a_directory_in_use_is_refused_and_free_again_afterwards() {
        let place = tempfile::tempdir().unwrap();
        let directory = DataDirectory::open(place.path()).unwrap();
        let refusal = DataDirectory::open(place.path()).unwrap_err().to_string();
        assert!(refusal.contains(&place.path().display().to_string()), "{refusal}");
        assert!(refusal.contains("in use by another process"), "{refusal}");
        drop(directory);
        DataDirectory::open(place.path()).unwrap();
    }

    #[test]
    fn a_newer_format_is_rejected_with_a_message() {
        let place = tempfile::tempdir().unwrap();
        drop(DataDirectory::open(place.path()).unwrap());

        let body = [9];
        let mut crc = crc32fast::Hasher::new();
        crc.update(b"rollcall header\0\x03");
        crc.update(&body);

        let mut newer = vec![3];
        newer.extend_from_slice(&crc.finalize().to_le_bytes());
        newer.extend_from_slice(&body);
        fs::write(place.path().join("header"), newer).unwrap();

        let refusal = DataDirectory::open(place.path()).unwrap_err().to_string();
        assert!(refusal.contains("format 3, newer than format 2"), "{refusal}");
    }

    #[test]
    fn a_header_that_vanished_is_not_taken_for_a_new_directory() {
        let place = tempfile::tempdir().unwrap();
        drop(DataDirectory::open(place.path()).unwrap());
        fs::create_dir(place.path().join("db")).unwrap();
        fs::remove_file(place.path().join("header")).unwrap();
        assert!(matches!(DataDirectory::open(place.path()), Err(DirectoryError::Damaged { .. })));
    }
}
