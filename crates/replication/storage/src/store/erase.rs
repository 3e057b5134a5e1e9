//! Erases a replica that has moved to another node. The vote is retained, and a tombstone stores the id of the last log
//! entry: if the replica returns, Raft needs both to reject an outdated candidate.
//!
//! The tombstone is first written as `erasing` in the group's snapshot directory. Then the log is erased in one write,
//! the snapshots are deleted, and the tombstone is renamed to `erased`. After a crash, the snapshot deletion and the
//! rename are completed before the group is opened.

use super::Store;
use crate::{
    atomic_file,
    envelope::ChecksumScope,
    error::StoreError,
    log::{group::GroupLog, queue::WriteOpKind, record::LogExtent},
    log_store::LogStore,
    raft_types::LogId,
    snapshots::file,
    stored_form::Stored,
};
use rollcall_types::GroupId;
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use tokio::sync::oneshot;

const ERASING: &str = "erasing";
const ERASED: &str = "erased";
const DOMAIN: &str = "rollcall tombstone";

impl Store {
    /// Durably deletes a group's log, snapshots and messages. Its Raft instance must have stopped, and [`Store::group`]
    /// must not be called for it concurrently. Returns `false` if there was nothing to delete.
    ///
    /// # Errors
    /// Fails if the store has failed or on an I/O error. The call can be retried.
    pub async fn erase(&self, id: GroupId) -> io::Result<bool> {
        let (log, snapshots) = {
            let mut open = self.state.lock();
            let Some((log, snapshots)) = open.groups.get_mut(&id) else { return Ok(false) };
            (self.handle_of(log), snapshots.take())
        };

        let last = log.group.view().extent.last;
        let has_archive = log.journal().is_some_and(|journal| journal.index.lock().has_archive(id));
        let tombstone = self.tombstone(id);
        let begun = tombstone.clone();
        let has_data = tokio::task::spawn_blocking(move || {
            snapshots.inspect(|snapshots| snapshots.discard_further_saves());
            let has_data = last.is_some() || has_archive || !begun.snapshots()?.is_empty();
            if has_data {
                begun.begin(last)?;
            }
            io::Result::Ok(has_data)
        });

        let has_data = has_data.await??;
        if has_data {
            log.erase().await?;
            tokio::task::spawn_blocking(move || tombstone.finish(true)).await??;
        }

        // The spools go last, because a snapshot needs them.
        let spools = self.spool_files(id);
        tokio::task::spawn_blocking(move || spools.erase()).await??;
        Ok(has_data)
    }

    /// Returns the id of the last log entry of the group's erased replica, as stored in its tombstone. Blocks on disk
    /// I/O.
    pub fn last_erased_log_id(&self, group: GroupId) -> Result<Option<LogId>, StoreError> {
        let tombstone = self.tombstone(group);
        tombstone.read().map_err(|source| StoreError::Io { path: tombstone.directory, source })
    }

    /// Completes an interrupted erasure, if there is one.
    pub(super) fn finish_erasure(&self, log: &GroupLog) -> Result<(), StoreError> {
        let tombstone = self.tombstone(log.id);
        let is_log_erased = log.view().extent.last.is_none();
        tombstone.finish(is_log_erased).map_err(|source| StoreError::Io { path: tombstone.directory, source })
    }

    fn tombstone(&self, group: GroupId) -> Tombstone {
        Tombstone { group, directory: self.directory.path().join("snapshots").join(format!("group-{}", group.0)) }
    }
}

impl LogStore {
    async fn erase(&self) -> io::Result<()> {
        let permit = self.reserve_capacity(0).await?;
        let (done, waiting) = oneshot::channel();
        {
            let mut view = self.group.view();

            // If the queue is closed, the sender is dropped and the wait below returns an error.
            if self.push(WriteOpKind::Erase { done }, permit).is_ok() {
                view.extent = LogExtent::default();
                view.committed = None;
                view.cache.truncate(0);
                view.truncations += 1;
            }
        }

        self.wait_until_durable(waiting).await
    }
}

#[derive(Clone)]
struct Tombstone {
    group: GroupId,
    /// The group's snapshot directory.
    directory: PathBuf,
}

impl Tombstone {
    fn read(&self) -> io::Result<Option<LogId>> {
        Ok(self.read_file(ERASING)?.max(self.read_file(ERASED)?))
    }

    fn read_file(&self, name: &str) -> io::Result<Option<LogId>> {
        let Some(sealed) = atomic_file::read_if_exists(&self.directory.join(name))? else { return Ok(None) };
        let damaged = |why| io::Error::other(format!("the file `{name}` is damaged ({why}); empty the data directory"));
        decode(self.group, &sealed).map_err(damaged)
    }

    fn begin(&self, last: Option<LogId>) -> io::Result<()> {
        let sealed = encode(self.group, last.max(self.read()?))?;
        atomic_file::create_directory(&self.directory)?;
        atomic_file::replace(&self.directory.join(ERASING), &[&sealed])
    }

    /// Completes a pending erasure. Deletes the snapshots only if the log was erased, because a remaining log still
    /// needs its snapshot.
    fn finish(&self, is_log_erased: bool) -> io::Result<()> {
        let erasing = self.directory.join(ERASING);
        if !erasing.try_exists()? {
            return Ok(());
        }

        if is_log_erased {
            self.snapshots()?.iter().try_for_each(|path| atomic_file::remove_if_exists(path))?;
            atomic_file::sync_directory(&self.directory)?;
        }

        fs::rename(erasing, self.directory.join(ERASED))?;
        atomic_file::sync_directory(&self.directory)
    }

    /// Returns the paths of all snapshot files, including temporary ones.
    fn snapshots(&self) -> io::Result<Vec<PathBuf>> {
        if !self.directory.try_exists()? {
            return Ok(Vec::new());
        }

        let is_snapshot =
            |path: &Path| path.file_stem().and_then(|stem| stem.to_str()).is_some_and(file::is_snapshot_file_name);
        let mut paths = fs::read_dir(&self.directory)?.map(|item| Ok(item?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.retain(|path| is_snapshot(path));
        Ok(paths)
    }
}

fn encode(group: GroupId, last: Option<LogId>) -> io::Result<Vec<u8>> {
    let body = postcard::to_vec(&Stored(last)).map_err(io::Error::other)?;
    Ok(ChecksumScope { domain: DOMAIN, location: &group.0.to_be_bytes() }.seal(&body))
}

fn decode(group: GroupId, sealed: &[u8]) -> Result<Option<LogId>, String> {
    let body = ChecksumScope { domain: DOMAIN, location: &group.0.to_be_bytes() }
        .unseal(sealed)
        .map_err(|error| error.to_string())?;
    let Stored(last) = postcard::from_bytes(body).map_err(|error| error.to_string())?;
    Ok(last)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::raft_types::CommittedLeaderId;

    #[test]
    fn a_tombstone_of_format_7_keeps_its_bytes() {
        let group = GroupId(300);
        let last = Some(LogId::new(CommittedLeaderId::new(7), 70_000));
        let written = encode(group, last).unwrap();
        let stored = rollcall_test_stored_bytes::stored_in(7, "tombstone", &[("a last entry", written.clone())]);
        assert_eq!(stored, std::slice::from_ref(&written));
        assert_eq!(decode(group, &written), Ok(last));
        assert!(decode(GroupId(301), &written).is_err());
    }
}
