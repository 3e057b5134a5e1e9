//! The writer thread for the cluster group's log in sled. It builds one batch from the queued writes, flushes and syncs
//! once, writes the witness, and then notifies the waiting callers.
//!
//! The writes are applied in queue order. Each batch includes the log metadata, so votes, appends, truncations and
//! purges that are dequeued together become durable atomically.
//!
//! The witness is a separate file that records the revision (batch sequence number) of the last commit. At
//! startup it reveals whether the database has lost an acknowledged write. The crash points and mutants in this file
//! are compiled only into test builds: a test can crash the process at a crash point, and a mutant is an injected bug.

use crate::{
    config::StoreConfig,
    error::disk_error,
    health::Health,
    log::{
        group::GroupLog,
        purge::Purger,
        queue::{BACKGROUND_WRITE_DELAY, DequeuedBatch, Queue, WriteOp, WriteOpKind, WriteWaiter},
        record::{EntryKey, METADATA_KEY, entry_key, parse_entry_key},
        witness::Witness,
    },
    metrics::Metrics,
    writes_in_progress::{WriterThread, WritesInProgress},
};
use rollcall_types::GroupId;
use std::{
    collections::BTreeMap,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};
use tokio::sync::OwnedSemaphorePermit;

/// Syncs the data that sled has flushed. It is a closure so that tests can inject failures.
pub(crate) type SyncDatabase = Box<dyn FnMut() -> io::Result<()> + Send>;

/// State shared between the writer threads, the store and its handles.
pub(crate) struct SharedState {
    pub(crate) queue: Arc<Queue>,
    pub(crate) health: Arc<Health>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) writes: WritesInProgress,
    pub(crate) commits: AtomicU64,
    pub(crate) purged_values: AtomicU64,
    pub(crate) config: StoreConfig,
}

impl SharedState {
    /// Closes the queue and fails all staged and queued writes. A writer thread calls this when it exits.
    pub(crate) fn fail_pending_writes(&self, queue: &Queue, staged: impl IntoIterator<Item = WriteWaiter>) {
        queue.close();
        let error = || self.health.check().err().unwrap_or_else(|| io::Error::other("the store is closed"));
        for waiter in staged {
            waiter.complete(Err(error()));
        }

        // The queue is closed, so `pop_batch` does not block. `closed` marks the last batch.
        loop {
            let batch = queue.pop_batch(None);
            for waiter in batch.ops.into_iter().filter_map(|op| WriteWaiter::from_op(op.kind)) {
                waiter.complete(Err(error()));
            }

            if batch.closed {
                return;
            }
        }
    }
}

pub(crate) struct Writer {
    pub(crate) shared: Arc<SharedState>,
    pub(crate) database: sled::Db,
    pub(crate) sync_database: SyncDatabase,
    pub(crate) witness: Witness,
    pub(crate) purger: Purger,
}

/// Writes that have been dequeued but are not yet durable.
#[derive(Default)]
struct StagedWrites {
    group: Option<StagedGroup>,
    waiters: Vec<WriteWaiter>,
    permits: Vec<OwnedSemaphorePermit>,
    entries: u64,
    bytes: usize,
    /// The time at which the writer dequeued the oldest uncommitted write that no caller waits for.
    first_background_write_at: Option<Instant>,
    has_waiter: bool,
}

struct StagedGroup {
    group: Arc<GroupLog>,
    /// The values to write; `None` deletes the key.
    values: BTreeMap<EntryKey, Option<Vec<u8>>>,
    /// Set if the next commit appends entries.
    durable_end: Option<DurableEnd>,
    has_vote: bool,
    /// The first log index removed by a purge that is dequeued but not yet durable.
    purge_from: Option<u64>,
}

/// How far a group's log is durable once the staged appends are committed.
#[derive(Clone, Copy)]
struct DurableEnd {
    /// The index after the last appended entry.
    index: u64,
    /// How often the log had been truncated when the append was queued. A later truncation invalidates `index`.
    truncations: u64,
}

impl Writer {
    /// Runs until the queue is closed and empty, or the store fails.
    pub(crate) fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let mut staged = StagedWrites::default();
        let panicked = catch_unwind(AssertUnwindSafe(|| self.write_loop(&mut staged))).is_err();
        if panicked {
            shared.health.fail(&io::Error::other("the storage thread panicked"));
            // Leak the writer: after a failure sled may be in any state, and its destructors could hang or write to the
            // disk.
            std::mem::forget(self);
        }

        shared.fail_pending_writes(&shared.queue, staged.waiters);
    }

    /// Dequeues and commits writes until the queue is closed and empty. An error marks the store as failed.
    fn write_loop(&mut self, staged: &mut StagedWrites) {
        let shared = Arc::clone(&self.shared);
        let mut witness_due = None;

        loop {
            let batch = self.shared.queue.pop_batch(self.next_deadline(staged, witness_due));
            let is_last = batch.closed;

            // The guard lets other threads detect a write that hangs.
            let _write_in_progress = shared.writes.start(WriterThread::Database);

            if let Err(error) = self.run_iteration(batch, staged, &mut witness_due) {
                self.shared.health.fail(&error);
                return;
            }
            if is_last {
                return;
            }
        }
    }

    /// Runs one iteration of `write_loop`: processes the dequeued writes, deletes some purged entries, and syncs the
    /// witness if that is due.
    fn run_iteration(
        &mut self,
        batch: DequeuedBatch,
        staged: &mut StagedWrites,
        witness_due: &mut Option<Instant>,
    ) -> io::Result<()> {
        let is_idle = batch.ops.is_empty() && !batch.closed;
        self.process_batch(batch.ops, batch.closed, staged)?;

        // Purged entries are deleted in small steps: one step if no write is queued, otherwise in proportion to the
        // entries written.
        let deleted = self.purger.run_steps(is_idle)?;
        self.shared.purged_values.fetch_add(deleted, Ordering::Relaxed);
        self.shared.metrics.purged.increment(deleted);

        self.sync_witness(batch.closed, witness_due)
    }

    /// Returns the deadline for waiting on the queue: now if purged entries remain to be deleted, otherwise the next
    /// delayed commit or witness sync.
    fn next_deadline(&self, staged: &StagedWrites, witness_due: Option<Instant>) -> Option<Instant> {
        if self.purger.has_work() {
            return Some(Instant::now());
        }

        let commit_due = staged.first_background_write_at.map(|since| since + BACKGROUND_WRITE_DELAY);
        match (commit_due, witness_due) {
            (Some(commit), Some(witness)) => Some(commit.min(witness)),
            (commit, witness) => commit.or(witness),
        }
    }

    /// Stages the writes, and commits them if a caller waits for one or the store is closing. A background write, for
    /// which no caller waits, is committed with a later write or after `BACKGROUND_WRITE_DELAY`.
    fn process_batch(&mut self, ops: Vec<WriteOp>, closing: bool, staged: &mut StagedWrites) -> io::Result<()> {
        let mut ops = ops.into_iter();
        for op in ops.by_ref() {
            if let Err(error) = self.stage(op, staged) {
                // Add the callers of the remaining writes to the waiting list, so that they also receive the error.
                staged.waiters.extend(ops.filter_map(|op| WriteWaiter::from_op(op.kind)));
                return Err(error);
            }
        }

        let overdue = staged.first_background_write_at.is_some_and(|since| since.elapsed() >= BACKGROUND_WRITE_DELAY);
        if staged.has_waiter || overdue || (closing && staged.group.is_some()) {
            self.commit(staged)?;
        }

        Ok(())
    }

    /// Adds one write to the next commit, and applies it to the writer's copy of the group's log metadata.
    fn stage(&mut self, op: WriteOp, staged: &mut StagedWrites) -> io::Result<()> {
        if op.kind.has_waiter() {
            staged.has_waiter = true;
        } else {
            staged.first_background_write_at.get_or_insert_with(Instant::now);
        }

        // The permit is the write's share of the queue's capacity. It is held until the commit.
        let WriteOp { group, kind, permit } = op;
        staged.permits.push(permit);

        let staged_group = staged.group.get_or_insert_with(|| StagedGroup {
            group: Arc::clone(&group),
            values: BTreeMap::new(),
            durable_end: None,
            has_vote: false,
            purge_from: None,
        });

        let mut writer_state = group.writer_state();
        let metadata = &mut writer_state.metadata;
        match kind {
            WriteOpKind::Append { entries, last, truncations, done } => {
                if let Some(first) = entries.first() {
                    metadata.extent.append(first.index, last);
                }

                staged.entries += entries.len() as u64;
                for entry in entries {
                    staged.bytes += entry.bytes;
                    // An encoded entry is a list of parts, and each part is stored under its own key.
                    for (part, value) in (0..).zip(entry.parts) {
                        staged_group.values.insert(entry_key(entry.index, part), Some(value));
                    }
                }

                staged_group.durable_end = Some(DurableEnd { index: metadata.extent.end(), truncations });
                staged.waiters.push(WriteWaiter::Append(done));
            }
            WriteOpKind::Vote { vote, done } => {
                metadata.vote = Some(vote);
                staged_group.has_vote = true;
                staged.waiters.push(WriteWaiter::Other(done));
            }
            WriteOpKind::Truncate { after, done } => {
                staged.waiters.push(WriteWaiter::Other(done));
                metadata.extent.truncate_after(after);
                staged_group.remove_from(metadata.extent.end())?;
            }
            WriteOpKind::Erase { done } => {
                staged.waiters.push(WriteWaiter::Other(done));
                metadata.erase();

                // All entries are deleted in this commit, so earlier purges and appends need no further work.
                writer_state.pending_deletion = None;
                staged_group.purge_from = None;
                staged_group.durable_end = None;
                staged_group.remove_from(0)?;
            }
            // Only the journal supports this kind of write.
            WriteOpKind::Excerpts { done, .. } => drop(done.send(Err(io::ErrorKind::Unsupported.into()))),
            WriteOpKind::Purge { upto } => {
                staged_group.purge_from.get_or_insert(metadata.extent.first);
                metadata.extent.purge(upto);
            }
            WriteOpKind::Committed { committed } => metadata.committed = committed,
        }

        Ok(())
    }

    /// Makes all staged writes durable, then acknowledges them. On an error, none is acknowledged.
    fn commit(&mut self, staged: &mut StagedWrites) -> io::Result<()> {
        let started_at = Instant::now();

        if let Some(staged_group) = &mut staged.group {
            let revision = self.write_and_sync(staged_group)?;
            self.write_witness(staged_group.group.id, revision)?;
            staged_group.update_readers_view();
        }

        let staged = std::mem::take(staged);
        let metrics = &self.shared.metrics;
        metrics.sync_seconds.record(started_at.elapsed());
        metrics.commits.increment(1);
        metrics.commit_entries.record(staged.entries as f64);
        metrics.commit_bytes.record(staged.bytes as f64);
        self.shared.commits.fetch_add(1, Ordering::Relaxed);

        for waiter in staged.waiters {
            waiter.complete(Ok(()));
        }

        // Each written entry allows the purger to delete more old entries, so that deletion keeps up with the writes.
        self.purger.add_credit(staged.entries);
        Ok(())
    }

    /// Writes the staged changes to sled, flushes sled's buffers to the file, and syncs the file. Returns the new
    /// revision.
    fn write_and_sync(&mut self, staged: &mut StagedGroup) -> io::Result<u64> {
        #[cfg(feature = "mutants")]
        rollcall_contracts::crash_points::pass("before_append");
        #[cfg(feature = "mutants")]
        let has_vote = staged.has_vote;

        let revision = self.write_to_sled(staged)?;
        #[cfg(feature = "mutants")]
        rollcall_contracts::crash_points::pass("appended");

        self.database.flush().map_err(|error| disk_error("flushing the database", &error))?;

        #[cfg(feature = "mutants")]
        {
            if rollcall_contracts::mutants::Mutant::NoSync.is_on() {
                self.sync_database = Box::new(|| Ok(()));
            }
            if has_vote {
                rollcall_contracts::crash_points::pass("before_vote_sync");
            }
        }

        (self.sync_database)().map_err(|error| disk_error("syncing the database", &error))?;

        #[cfg(feature = "mutants")]
        {
            if has_vote {
                rollcall_contracts::crash_points::pass("vote_synced");
            }
            rollcall_contracts::crash_points::pass("synced");
        }

        Ok(revision)
    }

    /// Records a revision in the witness. Call it only after it is durable. If a sync delay is configured,
    /// `sync_witness` syncs the file later.
    fn write_witness(&mut self, group: GroupId, revision: u64) -> io::Result<()> {
        self.witness.write([(group, revision)]).map_err(|error| disk_error("writing the witness", &error))?;

        if self.shared.config.witness_sync_delay.is_zero() {
            self.witness.sync().map_err(|error| disk_error("syncing the witness", &error))?;
        }

        #[cfg(feature = "mutants")]
        rollcall_contracts::crash_points::pass("witness_written");
        Ok(())
    }

    /// Writes the staged changes to sled atomically. Returns the new revision.
    fn write_to_sled(&mut self, staged: &mut StagedGroup) -> io::Result<u64> {
        let (metadata, revision) = staged.next_metadata()?;
        let tree = staged.tree()?;

        // One insert is atomic by itself, and a batch costs sled two extra disk writes.
        let written = if staged.values.is_empty() {
            tree.insert(METADATA_KEY, metadata).map(drop)
        } else {
            tree.apply_batch(staged.build_batch(metadata))
        };
        written.map_err(|error| disk_error("writing to the database", &error))?;

        // A purge only changes the metadata. The purger deletes the entries later.
        if let Some(from) = staged.purge_from {
            let mut writer_state = staged.group.writer_state();
            let extent = writer_state.metadata.extent;
            writer_state.schedule_deletion(from, extent);
            self.purger.add(&staged.group);
        }

        Ok(revision)
    }

    /// Syncs the witness if the sync is due. This runs after the callers have been notified.
    fn sync_witness(&mut self, closing: bool, due: &mut Option<Instant>) -> io::Result<()> {
        if !self.witness.is_unsynced() {
            *due = None;
            return Ok(());
        }

        let now = Instant::now();
        let due_at = *due.get_or_insert_with(|| now + self.shared.config.witness_sync_delay);
        if closing || now >= due_at {
            self.witness.sync().map_err(|error| disk_error("syncing the witness", &error))?;
            *due = None;
        }

        Ok(())
    }
}

impl StagedGroup {
    /// Adds to the next batch the deletion of all entries from index `start` onwards, whether they are already stored
    /// or not yet written.
    fn remove_from(&mut self, start: u64) -> io::Result<()> {
        let start = entry_key(start, 0);
        // Turn the staged writes of these entries into deletions.
        for value in self.values.range_mut(start..).map(|(_, value)| value) {
            *value = None;
        }

        // Delete the stored entries too. The tree also holds the log metadata, which must stay.
        let tree = self.tree()?;
        for key in tree.range(start..).keys() {
            let key = key.map_err(|error| disk_error("reading the database", &error))?;
            let is_entry = parse_entry_key(&key).is_some();
            if is_entry && let Ok(key) = EntryKey::try_from(key.as_ref()) {
                self.values.insert(key, None);
            }
        }

        Ok(())
    }

    /// Increments the group's revision. Returns the encoded log metadata for the next batch, and the new revision.
    fn next_metadata(&self) -> io::Result<(Vec<u8>, u64)> {
        let metadata = {
            let mut writer_state = self.group.writer_state();
            writer_state.metadata.revision += 1;
            writer_state.metadata
        };

        #[cfg(feature = "mutants")]
        let metadata = crate::log::record::LogMetadata {
            vote: metadata.vote.filter(|_| !rollcall_contracts::mutants::Mutant::VoteNotSaved.is_on()),
            ..metadata
        };

        Ok((metadata.encode(self.group.id).map_err(io::Error::other)?, metadata.revision))
    }

    /// Moves the staged values into one sled batch, together with the encoded log metadata.
    fn build_batch(&mut self, metadata: Vec<u8>) -> sled::Batch {
        let mut batch = sled::Batch::default();
        for (key, value) in std::mem::take(&mut self.values) {
            match value {
                Some(value) => batch.insert(&key, value),
                None => batch.remove(&key),
            }
        }

        batch.insert(&METADATA_KEY, metadata);
        batch
    }

    /// Updates the readers' view with the vote and entries that are now durable.
    fn update_readers_view(&self) {
        let vote = if self.has_vote { self.group.writer_state().metadata.vote } else { None };
        let mut view = self.group.view();
        if vote.is_some() {
            view.vote = vote;
        }

        // If the log was truncated after the append was queued, its indexes may now belong to newer entries, which are
        // not durable yet.
        if let Some(end) = self.durable_end
            && end.truncations == view.truncations
        {
            view.cache.mark_durable(end.index);
        }
    }

    fn tree(&self) -> io::Result<sled::Tree> {
        self.group.tree().ok_or_else(|| io::Error::other("the store is closed"))
    }
}
