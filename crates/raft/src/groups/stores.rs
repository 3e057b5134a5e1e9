//! What a group keeps beyond the life of the process, as this crate asks for it: a log, and snapshots. The store of
//! `storage` gives both; a simulation may give others.
//!
//! What belongs here: the seam, and starting openraft over it. What does not: how anything is stored.
//!
//! openraft is compiled for the type of the log under it, which takes longer than all else in this crate. So nothing
//! generic leads from outside to where it starts: it would be compiled once more in every crate that starts a node.

use crate::{
    groups::network::Network,
    replica::{
        AnyReplica,
        machine::{Machine, Snapshots},
    },
};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::{
    Config, Raft, SnapshotPolicy,
    storage::{RaftLogReader as _, RaftLogStorage},
};
use rollcall_storage::{ClockFile, Entry, Kept, LogId, LogStore, SnapshotMeta, SnapshotStore, Store, TypeConfig};
use rollcall_types::GroupId;
use std::{io, ops::Range, sync::Arc};

/// The logs and snapshots of a node's groups.
pub trait Stores: Send + Sync + 'static {
    /// The log of a group.
    type Log: RaftLogStorage<TypeConfig> + SavedTerm + Archive + Clone;
    /// The snapshots of a group.
    type Snapshots: Snapshots;

    /// What is kept of a group; empty if it is new.
    ///
    /// # Errors
    /// A sentence, when it cannot be used.
    fn open(&self, group: GroupId) -> Result<(Self::Log, Self::Snapshots), String>;

    /// The groups of which something is kept.
    fn known(&self) -> Vec<GroupId>;

    /// See [`Store::erase`]. By default everything is kept.
    fn erase(&self, _group: GroupId) -> BoxFuture<'_, io::Result<bool>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// See [`Store::last_erased`].
    ///
    /// # Errors
    /// A sentence, when it cannot be read.
    fn last_erased(&self, _group: GroupId) -> Result<Option<LogId>, String> {
        Ok(None)
    }

    /// Where the clocks of the groups are kept across a restart, if anywhere.
    fn clock_file(&self) -> Option<ClockFile> {
        None
    }

    /// Whether writes succeed. Never blocks.
    fn disk(&self) -> DiskStatus;
}

/// The state of the disk under a node's logs.
#[derive(Clone, Debug)]
pub struct DiskStatus {
    /// See [`Store::health`].
    pub failure: Option<String>,
    /// See [`Store::oldest_write`].
    pub oldest_write: Option<u64>,
}

/// The promise that read points rest on; see [`LogStore::saved_term`].
pub trait SavedTerm: Send + Sync + 'static {
    /// The highest term of which this node ever began to save a vote.
    fn saved_term(&self) -> u64;
}

/// What the log of an inbox group keeps for the sake of messages, even of purged entries.
#[async_trait]
pub trait Archive: Send + Sync + 'static {
    /// See [`LogStore::read_kept`].
    async fn read_kept(&self, index: u64) -> io::Result<Option<Kept>>;
    /// See [`LogStore::save_excerpts`].
    async fn save_excerpts(&self, excerpts: Vec<(u64, Bytes)>) -> io::Result<()>;
    /// See [`LogStore::has_excerpt`].
    fn has_excerpt(&self, index: u64) -> bool;
    /// See [`LogStore::archived`].
    fn archived(&self, from: u64, most: usize) -> Vec<(u64, u64)>;
    /// See [`LogStore::release`].
    fn release(&self, indexes: &[u64]);
}

/// The entries of a log that nobody writes.
#[async_trait]
pub(crate) trait StoredLog {
    /// Those of the range that there are, in order.
    async fn entries(&self, range: Range<u64>) -> io::Result<Vec<Entry>>;
}

#[async_trait]
impl<L: RaftLogStorage<TypeConfig> + Clone> StoredLog for L {
    async fn entries(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        let mut log = self.clone();
        let Some(last) = log.get_log_state().await?.last_log_id else { return Ok(Vec::new()) };
        let range = range.start..range.end.min(last.index + 1);
        if range.is_empty() {
            return Ok(Vec::new());
        }
        log.get_log_reader().await.try_get_log_entries(range).await
    }
}

impl Stores for Store {
    type Log = LogStore;
    type Snapshots = SnapshotStore;

    fn open(&self, group: GroupId) -> Result<(LogStore, SnapshotStore), String> {
        self.group(group).map_err(|e| e.to_string())
    }

    fn known(&self) -> Vec<GroupId> {
        self.groups()
    }

    fn erase(&self, group: GroupId) -> BoxFuture<'_, io::Result<bool>> {
        Box::pin(Store::erase(self, group))
    }

    fn last_erased(&self, group: GroupId) -> Result<Option<LogId>, String> {
        Store::last_erased(self, group).map_err(|e| e.to_string())
    }

    fn clock_file(&self) -> Option<ClockFile> {
        Some(Store::clock_file(self))
    }

    fn disk(&self) -> DiskStatus {
        DiskStatus { failure: self.health().err(), oldest_write: self.oldest_write() }
    }
}

impl SavedTerm for LogStore {
    fn saved_term(&self) -> u64 {
        LogStore::saved_term(self)
    }
}

#[async_trait]
impl Snapshots for SnapshotStore {
    async fn save(&self, meta: SnapshotMeta, content: Vec<u8>) -> io::Result<()> {
        SnapshotStore::save(self, meta, content).await
    }

    async fn load(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
        SnapshotStore::load(self).await
    }
}

#[async_trait]
impl Archive for LogStore {
    async fn read_kept(&self, index: u64) -> io::Result<Option<Kept>> {
        LogStore::read_kept(self, index).await
    }

    async fn save_excerpts(&self, excerpts: Vec<(u64, Bytes)>) -> io::Result<()> {
        LogStore::save_excerpts(self, excerpts).await
    }

    fn has_excerpt(&self, index: u64) -> bool {
        LogStore::has_excerpt(self, index)
    }

    fn archived(&self, from: u64, most: usize) -> Vec<(u64, u64)> {
        LogStore::archived(self, from, most)
    }

    fn release(&self, indexes: &[u64]) {
        LogStore::release(self, indexes);
    }
}

/// The snapshots of an inbox group. An entry may be applied before this node's disk has it, and a snapshot that outlived
/// such an entry would name messages that are not here. So each waits for the log.
struct AfterLog<S: Stores> {
    log: S::Log,
    snapshots: S::Snapshots,
}

#[async_trait]
impl<S: Stores> Snapshots for AfterLog<S> {
    async fn save(&self, meta: SnapshotMeta, content: Vec<u8>) -> io::Result<()> {
        self.log.save_excerpts(Vec::new()).await?;
        self.snapshots.save(meta, content).await
    }

    async fn load(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
        self.snapshots.load().await
    }
}

/// A running Raft instance and its log's promise.
pub(crate) type Started = (Raft<TypeConfig, Machine>, Arc<dyn SavedTerm>);

/// Whatever [`Stores`] there are.
#[derive(Clone)]
pub struct AnyStores(pub(crate) Arc<dyn StartRaft>);

impl AnyStores {
    /// Others than a node's own.
    #[must_use]
    pub fn of(stores: Arc<impl Stores>) -> AnyStores {
        AnyStores(stores)
    }
}

impl From<Arc<Store>> for AnyStores {
    // So small a function is compiled where it is called, and all of openraft with it.
    #[inline(never)]
    fn from(store: Arc<Store>) -> AnyStores {
        AnyStores(store)
    }
}

/// Starts openraft over whatever [`Stores`] there are, so that nothing above depends on which.
#[async_trait]
pub(crate) trait StartRaft: Send + Sync + 'static {
    /// See [`Stores::known`].
    fn known_groups(&self) -> Vec<GroupId>;

    /// See [`Stores::erase`].
    async fn erase_group(&self, group: GroupId) -> io::Result<bool>;

    /// See [`Stores::last_erased`].
    fn last_erased_of(&self, group: GroupId) -> Result<Option<LogId>, String>;

    /// See [`Stores::clock_file`].
    fn file_for_clocks(&self) -> Option<ClockFile>;

    /// See [`Stores::disk`].
    fn disk_status(&self) -> DiskStatus;

    fn archive(&self, group: GroupId) -> Result<Arc<dyn Archive>, String>;

    async fn start(
        &self,
        group: GroupId,
        me: u64,
        config: Config,
        network: Network,
        replica: Arc<dyn AnyReplica>,
    ) -> Result<Started, String>;
}

#[async_trait]
impl<S: Stores> StartRaft for S {
    fn known_groups(&self) -> Vec<GroupId> {
        self.known()
    }

    async fn erase_group(&self, group: GroupId) -> io::Result<bool> {
        self.erase(group).await
    }

    fn last_erased_of(&self, group: GroupId) -> Result<Option<LogId>, String> {
        self.last_erased(group)
    }

    fn file_for_clocks(&self) -> Option<ClockFile> {
        self.clock_file()
    }

    fn disk_status(&self) -> DiskStatus {
        self.disk()
    }

    fn archive(&self, group: GroupId) -> Result<Arc<dyn Archive>, String> {
        Ok(Arc::new(self.open(group)?.0))
    }

    async fn start(
        &self,
        group: GroupId,
        me: u64,
        config: Config,
        network: Network,
        replica: Arc<dyn AnyReplica>,
    ) -> Result<Started, String> {
        let (log, snapshots) = self.open(group)?;
        let config = match group.as_inboxes() {
            // openraft counts entries. An inbox group takes snapshots and purges by bytes, itself.
            Some(_) => {
                Config { snapshot_policy: SnapshotPolicy::Never, max_in_snapshot_log_to_keep: u64::MAX, ..config }
            }
            None => config,
        };
        let machine = match group.as_inboxes() {
            Some(_) => Machine::new(replica, Arc::new(AfterLog::<S> { log: log.clone(), snapshots })),
            None => Machine::new(replica, Arc::new(snapshots)),
        };
        let raft = Raft::new(me, Arc::new(config), network, log.clone(), machine).await.map_err(|e| e.to_string())?;
        Ok((raft, Arc::new(log)))
    }
}
