//! The traits for a group's durable log and snapshots, and the code that starts openraft on top of them. The `storage`
//! crate implements both, and a simulation can substitute its own.
//!
//! openraft is generic over the log type, and compiling it takes longer than the rest of this crate. No generic public
//! function may therefore lead to the code that starts it, or every crate that starts a node would compile it again.

use crate::{
    groups::network::Network,
    replica::{
        AnyReplica,
        machine::{ReplicaStateMachine, Snapshots, run_blocking},
    },
};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::{
    Config, Raft,
    storage::{RaftLogReader as _, RaftLogStorage},
};
use rollcall_storage::{
    ClockFile, Entry, EntryOrExcerpt, LogId, LogStore, SnapshotData, SnapshotMeta, SnapshotStore, SnapshotWriter,
    SpoolFiles, Store, TypeConfig,
};
use rollcall_types::GroupId;
use std::{io, ops::Range, sync::Arc};

/// The logs and snapshots of a node's groups.
pub trait Stores: Send + Sync + 'static {
    type Log: RaftLogStorage<TypeConfig> + SavedTerm + Archive + Clone;
    type Snapshots: Snapshots;

    /// Opens a group's log and snapshots, which are empty for a new group.
    fn open(&self, group: GroupId) -> Result<(Self::Log, Self::Snapshots), String>;

    /// Returns the groups that have stored data.
    fn stored_groups(&self) -> Vec<GroupId>;

    /// Erases a replica's data; see [`Store::erase`]. The default implementation erases nothing.
    fn erase(&self, _group: GroupId) -> BoxFuture<'_, io::Result<bool>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Returns the last entry of the group's erased replica, if any; see [`Store::last_erased_log_id`].
    fn last_erased_log_id(&self, _group: GroupId) -> Result<Option<LogId>, String> {
        Ok(None)
    }

    /// Returns the file that stores the groups' clocks across restarts, if any.
    fn clock_file(&self) -> Option<ClockFile> {
        None
    }

    /// Returns the files for an inbox group's spools. A store without them discards the records.
    fn spool_files(&self, _group: GroupId) -> Option<Arc<SpoolFiles>> {
        None
    }

    /// Returns the health of the disk. Never blocks.
    fn disk(&self) -> DiskStatus;
}

/// The health of the disk that holds a node's logs.
#[derive(Clone, Debug)]
pub struct DiskStatus {
    /// The store's first failure, if any; see [`Store::health`].
    pub failure: Option<String>,
    /// Identifies the oldest write in progress; see [`Store::oldest_write`].
    pub oldest_write: Option<u64>,
}

/// Provides the highest Raft term that this node has started to persist, on which read points depend; see
/// [`LogStore::saved_term`].
pub trait SavedTerm: Send + Sync + 'static {
    /// Returns the highest term of a vote that this node has started to save.
    fn saved_term(&self) -> u64;
}

/// Access to the messages in an inbox group's log, including those in purged entries.
#[async_trait]
pub trait Archive: Send + Sync + 'static {
    /// Reads an entry's excerpt, or else the entry itself; see [`LogStore::read_entry_or_excerpt`].
    async fn read_entry_or_excerpt(&self, index: u64) -> io::Result<Option<EntryOrExcerpt>>;
    /// Saves excerpts and waits until all earlier writes are durable; see [`LogStore::save_excerpts`].
    async fn save_excerpts(&self, excerpts: Vec<(u64, Bytes)>) -> io::Result<()>;
    /// Returns true if an excerpt of the entry is durable.
    fn has_excerpt(&self, index: u64) -> bool;
    /// Lists the index and size of the entries that are kept on disk after Raft purged them, starting at `from`; see
    /// [`LogStore::list_archived`].
    fn list_archived(&self, from: u64, most: usize) -> Vec<(u64, u64)>;
    /// Stops keeping these purged log entries on disk; see [`LogStore::release_archived`].
    fn release_archived(&self, indexes: &[u64]);
}

/// Reads the entries of a log that is not being written.
#[async_trait]
pub(crate) trait StoredLog {
    /// Returns the entries that exist in the range, in order.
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

    fn stored_groups(&self) -> Vec<GroupId> {
        self.groups()
    }

    fn erase(&self, group: GroupId) -> BoxFuture<'_, io::Result<bool>> {
        Box::pin(Store::erase(self, group))
    }

    fn last_erased_log_id(&self, group: GroupId) -> Result<Option<LogId>, String> {
        Store::last_erased_log_id(self, group).map_err(|e| e.to_string())
    }

    fn clock_file(&self) -> Option<ClockFile> {
        Some(Store::clock_file(self))
    }

    fn spool_files(&self, group: GroupId) -> Option<Arc<SpoolFiles>> {
        Some(Store::spool_files(self, group))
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
    fn create(&self, meta: &SnapshotMeta) -> io::Result<SnapshotWriter> {
        SnapshotStore::create(self, meta)
    }

    async fn save(&self, meta: SnapshotMeta, content: SnapshotData) -> io::Result<()> {
        SnapshotStore::save_data(self, meta, content).await
    }

    async fn load(&self) -> io::Result<Option<(SnapshotMeta, SnapshotData)>> {
        SnapshotStore::open_newest(self).await
    }
}

#[async_trait]
impl Archive for LogStore {
    async fn read_entry_or_excerpt(&self, index: u64) -> io::Result<Option<EntryOrExcerpt>> {
        LogStore::read_entry_or_excerpt(self, index).await
    }

    async fn save_excerpts(&self, excerpts: Vec<(u64, Bytes)>) -> io::Result<()> {
        LogStore::save_excerpts(self, excerpts).await
    }

    fn has_excerpt(&self, index: u64) -> bool {
        LogStore::has_excerpt(self, index)
    }

    fn list_archived(&self, from: u64, max: usize) -> Vec<(u64, u64)> {
        LogStore::list_archived(self, from, max)
    }

    fn release_archived(&self, indexes: &[u64]) {
        LogStore::release_archived(self, indexes);
    }
}

/// Saves an inbox group's snapshots only after its log and its spools are durable. An entry may be applied before it is on this node's
/// disk. If a crash lost that entry but not the snapshot, the snapshot would refer to missing messages.
struct LogSyncedSnapshots<S: Stores> {
    log: S::Log,
    spools: Option<Arc<SpoolFiles>>,
    snapshots: S::Snapshots,
}

#[async_trait]
impl<S: Stores> Snapshots for LogSyncedSnapshots<S> {
    fn create(&self, meta: &SnapshotMeta) -> io::Result<SnapshotWriter> {
        self.snapshots.create(meta)
    }

    async fn save(&self, meta: SnapshotMeta, content: SnapshotData) -> io::Result<()> {
        self.log.save_excerpts(Vec::new()).await?;
        if let Some(spools) = self.spools.clone() {
            run_blocking(move || spools.sync()).await??;
        }
        self.snapshots.save(meta, content).await
    }

    async fn load(&self) -> io::Result<Option<(SnapshotMeta, SnapshotData)>> {
        self.snapshots.load().await
    }
}

/// A running Raft instance, a handle for reading the highest term that it has started to persist, and its snapshots.
pub(crate) type StartedRaft = (Raft<TypeConfig, ReplicaStateMachine>, Arc<dyn SavedTerm>, Arc<dyn Snapshots>);

/// A type-erased [`Stores`].
#[derive(Clone)]
pub struct AnyStores(pub(crate) Arc<dyn StartRaft>);

impl AnyStores {
    /// Wraps a custom implementation, such as a simulated store.
    #[must_use]
    pub fn new(stores: Arc<impl Stores>) -> AnyStores {
        AnyStores(stores)
    }
}

impl From<Arc<Store>> for AnyStores {
    // This small function must not be inlined, or the calling crate would compile it together with all of openraft.
    #[inline(never)]
    fn from(store: Arc<Store>) -> AnyStores {
        AnyStores(store)
    }
}

/// An object-safe form of [`Stores`] that starts openraft, so that callers do not depend on the store's type.
#[async_trait]
pub(crate) trait StartRaft: Send + Sync + 'static {
    fn known_groups(&self) -> Vec<GroupId>;

    async fn erase_group(&self, group: GroupId) -> io::Result<bool>;

    fn last_erased_of(&self, group: GroupId) -> Result<Option<LogId>, String>;

    fn file_for_clocks(&self) -> Option<ClockFile>;

    fn disk_status(&self) -> DiskStatus;

    fn spools_of(&self, group: GroupId) -> Option<Arc<SpoolFiles>>;

    fn archive(&self, group: GroupId) -> Result<Arc<dyn Archive>, String>;

    async fn start(
        &self,
        group: GroupId,
        me: u64,
        config: Config,
        network: Network,
        replica: Arc<dyn AnyReplica>,
    ) -> Result<StartedRaft, String>;
}

#[async_trait]
impl<S: Stores> StartRaft for S {
    fn known_groups(&self) -> Vec<GroupId> {
        self.stored_groups()
    }

    async fn erase_group(&self, group: GroupId) -> io::Result<bool> {
        self.erase(group).await
    }

    fn last_erased_of(&self, group: GroupId) -> Result<Option<LogId>, String> {
        self.last_erased_log_id(group)
    }

    fn file_for_clocks(&self) -> Option<ClockFile> {
        self.clock_file()
    }

    fn disk_status(&self) -> DiskStatus {
        self.disk()
    }

    fn spools_of(&self, group: GroupId) -> Option<Arc<SpoolFiles>> {
        self.spool_files(group)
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
    ) -> Result<StartedRaft, String> {
        let (log, snapshots) = self.open(group)?;
        let spools = group.as_inbox_group().and_then(|_| self.spool_files(group));
        let snapshots: Arc<dyn Snapshots> = match group.as_inbox_group() {
            Some(_) => Arc::new(LogSyncedSnapshots::<S> { log: log.clone(), spools: spools.clone(), snapshots }),
            None => Arc::new(snapshots),
        };
        let machine = ReplicaStateMachine::new(replica, Arc::clone(&snapshots)).with_spools(spools);

        let raft = Raft::new(me, Arc::new(config), network, log.clone(), machine).await.map_err(|e| e.to_string())?;
        Ok((raft, Arc::new(log), snapshots))
    }
}
