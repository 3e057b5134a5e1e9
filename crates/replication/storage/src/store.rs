//! A node's store: a sled database and a journal, each with its own witness and writer thread.

mod erase;

use crate::{
    atomic_file,
    clock_file::ClockFile,
    config::StoreConfig,
    directory::DataDirectory,
    earlier_formats::{self, SledLog},
    error::StoreError,
    free_space,
    header::DirectoryId,
    health::Health,
    journal::{self, writer::Journal},
    log::{
        database_file::DatabaseFile,
        entry_cache::EntryCache,
        group::GroupLog,
        purge::Purger,
        queue::Queue,
        record::LogMetadata,
        recovery,
        witness::{Witness, witness_path},
        writer::{SharedState, SyncDatabase, Writer},
    },
    log_store::LogStore,
    metrics::Metrics,
    page_cache,
    snapshots::store::SnapshotStore,
    spool::SpoolFiles,
    writes_in_progress::WritesInProgress,
};
use parking_lot::Mutex;
use rollcall_types::GroupId;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

/// The maximum number of groups in a store, excluding inbox groups. The limit exists because all groups must fit into
/// one fixed-size record of the witness file.
pub const GROUPS_MAX: usize = 256;

/// How often opening the database is retried. If this process has just closed a store, sled's threads may still hold
/// its lock.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);

/// The key of the data directory's id in sled's default tree.
pub(crate) const DIRECTORY_KEY: &[u8] = b"directory";

/// The log entry cache of an inbox group is this many times the normal size, because a single one of its entries can
/// fill a normal cache.
const INBOX_CACHE_FACTOR: usize = 8;

/// The durable storage of all Raft groups of a node. Dropping the store closes it.
pub struct Store {
    shared: Arc<SharedState>,
    directory: DataDirectory,
    journal: Arc<Journal>,
    state: Mutex<StoreState>,
}

struct StoreState {
    database: Option<sled::Db>,
    groups: BTreeMap<GroupId, (Arc<GroupLog>, Option<SnapshotStore>)>,
    spools: BTreeMap<GroupId, Arc<SpoolFiles>>,
    threads: Vec<JoinHandle<()>>,
}

impl Store {
    /// Opens the store in a data directory, loads and verifies all logs, and starts the writer thread. Blocks on disk
    /// I/O for a time proportional to the size of the logs.
    ///
    /// # Errors
    /// Fails on an I/O error or if the stored data differs from what was acknowledged. A rejected store is not
    /// modified, except for the repairs that sled makes when it opens.
    pub fn open(directory: &DataDirectory, config: StoreConfig) -> Result<Store, StoreError> {
        Store::open_with(directory, config, None)
    }

    /// Opens the store like [`Store::open`], optionally with a custom function that syncs the database.
    pub(crate) fn open_with(
        directory: &DataDirectory,
        config: StoreConfig,
        sync_database: Option<SyncDatabase>,
    ) -> Result<Store, StoreError> {
        let path = directory.path().join("db");
        let opened = catch_unwind(AssertUnwindSafe(|| recover_database(directory, &path, &config)));
        let RecoveredDatabase { database, witness, cluster, partitions } = opened.unwrap_or_else(|panic| {
            let reason = panic.downcast_ref::<String>().cloned();
            let reason = reason.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            let reason = format!("recovery panicked: {}", reason.unwrap_or_else(|| "no message".to_owned()));
            Err(StoreError::Database { path: path.clone(), reason })
        })?;

        let io = |source: io::Error| StoreError::Io { path: path.clone(), source };
        let mut sync_database = match sync_database {
            Some(sync_database) => sync_database,
            None => {
                let mut file = DatabaseFile::open(&path.join("db")).map_err(io)?;
                Box::new(move || file.sync())
            }
        };

        let mut appender = journal::recovery::open(directory, &config)?;
        let mut make_durable = || database.flush().map_err(io::Error::from).and_then(|_| sync_database());
        earlier_formats::convert(directory, &partitions, &mut appender, &mut make_durable, &mut || {})?;

        let in_journal = appender.state.log_metadata.iter().map(|(id, metadata)| journal_log(&config, *id, *metadata));
        let groups = in_journal.chain(cluster.clone()).map(|log| (log.id, (log, None))).collect();

        let metrics = Arc::new(Metrics::new());
        let shared = Arc::new(SharedState {
            queue: Arc::new(Queue::new()),
            health: Arc::new(Health::new(Arc::clone(&metrics))),
            metrics,
            writes: WritesInProgress::default(),
            commits: AtomicU64::new(0),
            purged_values: AtomicU64::new(0),
            config,
        });

        let (journal, journal_thread) = Journal::start(appender, &shared).map_err(io)?;
        let open = StoreState {
            database: Some(database.clone()),
            groups,
            spools: BTreeMap::new(),
            threads: vec![journal_thread],
        };
        let store =
            Store { shared: Arc::clone(&shared), directory: directory.clone(), journal, state: Mutex::new(open) };

        let writer = Writer { shared, database, sync_database, witness, purger: Purger::new(cluster) };
        let thread = thread::Builder::new().name("rollcall-storage".to_owned()).spawn(move || writer.run());
        store.state.lock().threads.push(thread.map_err(io)?);

        Ok(store)
    }

    /// Returns the file that stores each Raft group's replicated clock across restarts.
    #[must_use]
    pub fn clock_file(&self) -> ClockFile {
        ClockFile::in_directory(&self.directory)
    }

    /// Returns the spool files of an inbox group. Their directory is created by the first write.
    #[must_use]
    pub fn spool_files(&self, group: GroupId) -> Arc<SpoolFiles> {
        let directory = crate::spool::group_directory(self.directory.path(), group);
        let new = || Arc::new(SpoolFiles::new(directory, Arc::clone(&self.shared.health)));
        Arc::clone(self.state.lock().spools.entry(group).or_insert_with(new))
    }

    fn handle_of(&self, group: &Arc<GroupLog>) -> LogStore {
        let journal = (group.id != GroupId::CLUSTER).then(|| Arc::clone(&self.journal));
        LogStore { group: Arc::clone(group), shared: Arc::clone(&self.shared), journal }
    }

    /// Returns handles to a group's log and snapshots, which are empty for a new group. Repeated calls share the same
    /// state. Blocks while the newest snapshot is read.
    ///
    /// # Errors
    /// Fails if the newest snapshot is damaged, if no snapshot covers the purged entries, if there are too many groups,
    /// or if the store has failed or is closed.
    pub fn group(&self, group: GroupId) -> Result<(LogStore, SnapshotStore), StoreError> {
        self.shared.health.check().map_err(|error| StoreError::Unavailable(error.to_string()))?;
        let mut open = self.state.lock();
        let Some(database) = open.database.clone() else {
            return Err(StoreError::Unavailable("the store is closed".to_owned()));
        };

        if !open.groups.contains_key(&group) {
            let is_inbox_group = group.as_inbox_group().is_some();
            let count = open.groups.keys().filter(|id| id.as_inbox_group().is_none()).count();
            if !is_inbox_group && count >= GROUPS_MAX {
                return Err(StoreError::TooManyGroups { limit: GROUPS_MAX });
            }
        }

        let (log, snapshots) = match open.groups.entry(group) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) if group != GroupId::CLUSTER => {
                new.insert((journal_log(&self.shared.config, group, LogMetadata::default()), None))
            }
            Entry::Vacant(new) => {
                let tree = database.open_tree(tree_name(group)).map_err(|error| StoreError::Database {
                    path: self.directory.path().join("db"),
                    reason: error.to_string(),
                })?;
                let cache = EntryCache::new(self.shared.config.group_cache_bytes);
                new.insert((Arc::new(GroupLog::new(group, Some(tree), LogMetadata::default(), None, cache)), None))
            }
        };

        let snapshots = match snapshots {
            Some(snapshots) => snapshots.clone(),
            None => {
                self.finish_erasure(log)?;
                let purged = log.view().extent.purged;
                let directory = self.directory.path().join("snapshots");
                snapshots
                    .insert(SnapshotStore::open(&directory, group, purged, Arc::clone(&self.shared.health))?)
                    .clone()
            }
        };

        Ok((self.handle_of(log), snapshots))
    }

    /// Returns the groups that have a log in this store.
    #[must_use]
    pub fn groups(&self) -> Vec<GroupId> {
        self.state.lock().groups.keys().copied().collect()
    }

    /// Returns the index of each group's last log entry, or 0 for an empty log.
    #[must_use]
    pub fn last_log_indexes(&self) -> BTreeMap<GroupId, u64> {
        let open = self.state.lock();
        let end = |group: &GroupLog| group.view().extent.last.map_or(0, |last| last.index);
        open.groups.iter().map(|(id, (group, _))| (*id, end(group))).collect()
    }

    /// Returns the first failure's message if the store has failed. A failed store never recovers, so the process must
    /// exit.
    pub fn health(&self) -> Result<(), String> {
        self.shared.health.reason().map_or(Ok(()), |reason| Err(reason.to_owned()))
    }

    /// Returns an id for the oldest log write in progress. The id does not change while the disk hangs.
    #[must_use]
    pub fn oldest_write(&self) -> Option<u64> {
        self.shared.writes.oldest()
    }

    /// Returns true if the store failed because the disk was full and there is now enough free space for a new process
    /// to open it. May block on disk I/O if the store has failed.
    #[must_use]
    pub fn has_free_space_again(&self) -> bool {
        self.shared.health.is_out_of_space() && free_space::is_sufficient(self.directory.path())
    }

    /// Returns the number of group commits since the store was opened.
    #[must_use]
    pub fn commit_count(&self) -> u64 {
        self.shared.commits.load(Ordering::Relaxed)
    }

    /// Returns the number of sled values deleted for purged entries since the store was opened.
    #[must_use]
    pub fn purged_values(&self) -> u64 {
        self.shared.purged_values.load(Ordering::Relaxed)
    }

    /// Completes the queued writes and waits for the writer threads to exit. Later writes through remaining handles
    /// fail. Blocks on disk I/O.
    pub fn close(&self) {
        self.shared.queue.close();
        self.journal.queue.close();

        let mut open = self.state.lock();
        for thread in open.threads.drain(..) {
            if thread.join().is_err() {
                self.shared.health.fail(&io::Error::other("the storage thread panicked"));
            }
        }

        let trees: Vec<sled::Tree> = open.groups.values().filter_map(|(group, _)| group.close()).collect();
        let database = open.database.take();
        if self.health().is_err() {
            // sled's destructors write to the disk, which a failed store must not do.
            std::mem::forget((trees, database));
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.close();
    }
}

fn journal_log(config: &StoreConfig, id: GroupId, metadata: LogMetadata) -> Arc<GroupLog> {
    let factor = if id.as_inbox_group().is_some() { INBOX_CACHE_FACTOR } else { 1 };
    let mut cache = EntryCache::new(config.group_cache_bytes.saturating_mul(factor));
    cache.finish_recovery(metadata.extent.end());

    Arc::new(GroupLog::new(id, None, metadata, None, cache))
}

pub(crate) struct RecoveredDatabase {
    pub(crate) database: sled::Db,
    witness: Witness,
    cluster: Option<Arc<GroupLog>>,
    /// Only a directory from before format 10 has any.
    pub(crate) partitions: Vec<SledLog>,
}

pub(crate) fn recover_database(
    directory: &DataDirectory,
    path: &Path,
    config: &StoreConfig,
) -> Result<RecoveredDatabase, StoreError> {
    let io = |source: io::Error| StoreError::Io { path: path.to_owned(), source };
    let refuse = |reason: String| StoreError::Database { path: path.to_owned(), reason };
    let witness_path = witness_path(directory.path());

    // Check the witness first, because sled modifies the database when it opens it.
    let witness = Witness::open(&witness_path, directory.id())?;
    if witness.is_some() && !path.join("db").exists() {
        return Err(refuse("the database file is missing".to_owned()));
    }

    atomic_file::create_directory(path).map_err(io)?;
    for cached in [&path.join("blobs"), path] {
        page_cache::evict_path(cached).map_err(io)?;
    }

    let database = open_database(path, config)?;
    for synced in [&path.join("blobs"), path] {
        atomic_file::sync_directory(synced).map_err(io)?;
    }

    let mut trees = BTreeMap::new();
    for name in database.tree_names() {
        if let Some(group) = parse_tree_name(&name) {
            trees.insert(group, database.open_tree(&name).map_err(|error| refuse(error.to_string()))?);
        }
    }

    let witness = match witness {
        Some(witness) => witness,
        None if trees.is_empty() => Witness::create(&witness_path, directory.id())?,
        None => return Err(StoreError::Witness { path: witness_path, reason: "it is missing".to_owned() }),
    };

    check_directory_id(&database, directory.id(), trees.is_empty(), path)?;
    if let Some(lost) = witness.revisions().keys().find(|group| !trees.contains_key(group)) {
        return Err(refuse(format!("the log of {lost} is missing")));
    }

    let mut cluster = None;
    let mut partitions = Vec::new();
    for (id, tree) in trees {
        let witnessed = witness.revisions().get(&id).copied().unwrap_or(0);
        let log = recovery::recover(id, tree.clone(), witnessed, config.group_cache_bytes, path)?;
        if id == GroupId::CLUSTER {
            cluster = Some(Arc::new(log));
        } else {
            partitions.push(SledLog::new(&log, tree));
        }
    }

    Ok(RecoveredDatabase { database, witness, cluster, partitions })
}

#[expect(clippy::disallowed_methods, reason = "bounded polling for a lock that has no release notification")]
pub(crate) fn open_database(path: &Path, config: &StoreConfig) -> Result<sled::Db, StoreError> {
    let settings = sled::Config::new().path(path).cache_capacity(config.cache_capacity_bytes).flush_every_ms(None);
    let mut attempts = 0;
    loop {
        match settings.open() {
            Ok(database) => return Ok(database),
            Err(sled::Error::Io(error)) if error.to_string().contains("could not acquire lock") => {
                if attempts == LOCK_ATTEMPTS {
                    return Err(StoreError::InUse { path: path.to_owned() });
                }
                attempts += 1;
                thread::sleep(LOCK_RETRY_DELAY);
            }
            Err(error) => return Err(StoreError::Database { path: path.to_owned(), reason: error.to_string() }),
        }
    }
}

/// Detects a database that was moved here from another data directory.
fn check_directory_id(database: &sled::Db, id: DirectoryId, is_new: bool, path: &Path) -> Result<(), StoreError> {
    let refuse = |reason: String| StoreError::Database { path: path.to_owned(), reason };
    match database.get(DIRECTORY_KEY).map_err(|error| refuse(error.to_string()))? {
        Some(found) if found.as_ref() == id.0 => Ok(()),
        Some(_) => Err(refuse("it was created for another data directory".to_owned())),
        None if is_new => {
            database.insert(DIRECTORY_KEY, &id.0).map_err(|error| refuse(error.to_string()))?;
            Ok(())
        }
        None => Err(refuse("it contains no data directory id".to_owned())),
    }
}

pub(crate) fn tree_name(group: GroupId) -> String {
    format!("group-{}", group.0)
}

fn parse_tree_name(name: &[u8]) -> Option<GroupId> {
    std::str::from_utf8(name).ok()?.strip_prefix("group-")?.parse().ok().map(GroupId)
}
