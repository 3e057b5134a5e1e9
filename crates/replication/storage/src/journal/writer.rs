//! The writer thread for all groups in the journal. It appends the queued writes, syncs once, and then notifies the
//! waiting callers. It shares its health state and metrics with the sled writer.
//!
//! The journal is a series of segment files that these groups share. An excerpt is a record that a group stores under
//! the index of a log entry, to keep the part of the entry that it still needs.

use crate::{
    error::CorruptLog,
    journal::{appender::Appender, index::Index, record::RecordKey},
    log::{
        queue::{BACKGROUND_WRITE_DELAY, Queue, WriteOp, WriteOpKind, WriteWaiter},
        record::EncodedEntry,
        writer::SharedState,
    },
    raft_types::Entry,
    writes_in_progress::WriterThread,
};
use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_types::GroupId;
use std::{
    io,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, atomic::Ordering},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

/// How often the idle journal writer checks whether enough records have become obsolete to start compaction.
const COMPACTION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// State shared between the writer thread and the logs in the journal.
pub(crate) struct Journal {
    pub(crate) queue: Arc<Queue>,
    pub(crate) index: Arc<Mutex<Index>>,
}

impl Journal {
    /// Starts the writer. It runs until the queue is closed and empty, or the store fails.
    pub(crate) fn start(appender: Appender, shared: &Arc<SharedState>) -> io::Result<(Arc<Journal>, JoinHandle<()>)> {
        let journal = Arc::new(Journal { queue: Arc::new(Queue::new()), index: Arc::clone(&appender.state.index) });
        let writer = Writer { shared: Arc::clone(shared), journal: Arc::clone(&journal), appender, staged: Vec::new() };
        Ok((journal, thread::Builder::new().name("rollcall-journal".to_owned()).spawn(move || writer.run())?))
    }

    /// Reads the entries in `range`, up to `bytes_max` but at least one. A missing entry is an error. Blocks on disk
    /// I/O.
    pub(crate) fn read(&self, group: GroupId, range: Range<u64>, bytes_max: Option<usize>) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for index in range {
            let key = RecordKey { group, index, is_excerpt: false };
            let missing = || CorruptLog { group, index: Some(index), reason: "the entry is missing".to_owned() };
            let location = self.index.lock().get(key).cloned().ok_or_else(missing)?;
            bytes += location.length as usize;

            if bytes_max.is_some_and(|max| bytes > max) && !entries.is_empty() {
                break;
            }

            entries.push(location.read_entry(key)?);
        }

        Ok(entries)
    }
}

struct Writer {
    shared: Arc<SharedState>,
    journal: Arc<Journal>,
    appender: Appender,
    /// Writes that have been dequeued but are not yet durable.
    staged: Vec<WriteOp>,
}

impl Writer {
    /// Runs the thread. An error or a panic marks the store as failed. On exit, all unfinished writes fail.
    fn run(mut self) {
        match catch_unwind(AssertUnwindSafe(|| self.write_loop())) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => self.shared.health.fail(&error),
            Err(_) => self.shared.health.fail(&io::Error::other("the journal thread panicked")),
        }

        self.shared.fail_pending_writes(
            &self.journal.queue,
            self.staged.into_iter().filter_map(|op| WriteWaiter::from_op(op.kind)),
        );
    }

    /// Dequeues and commits writes until the queue is closed and empty. Returns the first error.
    fn write_loop(&mut self) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let mut commit_due = None;
        let mut witness_due = None;

        loop {
            // Wait for writes until the next background task is due. Each commit also does one step of compaction, so
            // the loop neither waits nor skips the commit while compaction is needed.
            let is_compacting = self.appender.needs_compaction();
            let pause = if is_compacting { Duration::ZERO } else { COMPACTION_CHECK_INTERVAL };
            let compaction_due = Instant::now() + pause;
            let deadline = [Some(compaction_due), commit_due, witness_due].into_iter().flatten().min();
            let batch = self.journal.queue.pop_batch(deadline);

            // The guard lets other threads detect a write that hangs.
            let _write_in_progress = shared.writes.start(WriterThread::Journal);
            let has_waiter = batch.ops.iter().any(|op| op.kind.has_waiter());
            self.staged.extend(batch.ops);
            self.shared.health.check()?;
            let now = Instant::now();

            // Writes for which no caller waits are delayed, so that they can share the sync of a later write.
            let mut must_commit = has_waiter || is_compacting;
            if !must_commit && !self.staged.is_empty() {
                let due_at = *commit_due.get_or_insert(now + BACKGROUND_WRITE_DELAY);
                must_commit = batch.closed || now >= due_at;
            }
            if must_commit {
                self.commit()?;
                self.appender.delete_obsolete_segments()?;
                commit_due = None;
            }

            // The witness file records the last commit, so that a restart detects lost writes. The file is synced
            // `witness_sync_delay` after it was written, or when the queue closes.
            if self.appender.witness.is_unsynced() {
                let due_at = *witness_due.get_or_insert(now + self.shared.config.witness_sync_delay);
                if batch.closed || now >= due_at {
                    self.appender.sync_witness()?;
                    witness_due = None;
                }
            }

            if batch.closed {
                return Ok(());
            }
        }
    }

    /// Makes all staged writes durable, then acknowledges them. On an error, none is acknowledged.
    fn commit(&mut self) -> io::Result<()> {
        let started_at = Instant::now();
        let records = self.take_records();
        let record_count = records.len();

        #[cfg(feature = "mutants")]
        let has_vote = self.staged.iter().any(|op| matches!(op.kind, WriteOpKind::Vote { .. }));
        #[cfg(feature = "mutants")]
        if has_vote {
            rollcall_contracts::crash_points::pass("before_vote_sync");
        }

        let bytes = self.appender.commit(records)?;

        #[cfg(feature = "mutants")]
        {
            if has_vote {
                rollcall_contracts::crash_points::pass("vote_synced");
            }
            rollcall_contracts::crash_points::pass("witness_written");
        }

        let metrics = &self.shared.metrics;
        metrics.sync_seconds.record(started_at.elapsed());
        metrics.commits.increment(1);
        metrics.commit_entries.record(record_count as f64);
        metrics.commit_bytes.record(bytes as f64);
        self.shared.commits.fetch_add(1, Ordering::Relaxed);

        self.acknowledge_staged();
        Ok(())
    }

    /// Called once the staged writes are durable. Shows each one to its group's readers, then notifies its caller.
    fn acknowledge_staged(&mut self) {
        for op in self.staged.drain(..) {
            // The journal keeps excerpts and purged entries while their group still needs the messages in them. Once
            // the group's log is erased, these records are obsolete.
            if matches!(op.kind, WriteOpKind::Erase { .. }) {
                self.journal.index.lock().release_all(op.group.id);
            }

            let mut view = op.group.view();
            match &op.kind {
                // The entries are marked durable only if the log has not been truncated since this append was queued.
                // After a truncation, their indexes may belong to newer entries, which are not durable yet.
                WriteOpKind::Append { last, truncations, .. } if *truncations == view.truncations => {
                    view.cache.mark_durable(last.index + 1);
                }
                WriteOpKind::Vote { vote, .. } => view.vote = Some(*vote),
                _ => {}
            }

            drop(view);
            if let Some(waiter) = WriteWaiter::from_op(op.kind) {
                waiter.complete(Ok(()));
            }
        }
    }

    /// Applies the dequeued writes to their groups' log metadata, and returns the records to append to the journal.
    fn take_records(&mut self) -> Vec<(RecordKey, Bytes)> {
        let mut records = Vec::new();
        for op in &mut self.staged {
            let group = op.group.id;
            let metadata = self.appender.metadata_mut(group);
            match &mut op.kind {
                WriteOpKind::Append { entries, last, .. } => {
                    if let Some(first) = entries.first() {
                        metadata.extent.append(first.index, *last);
                    }

                    push_entries(&mut records, group, std::mem::take(entries));
                }
                WriteOpKind::Excerpts { excerpts, .. } => {
                    records.extend(
                        excerpts.drain(..).map(|(index, body)| (RecordKey { group, index, is_excerpt: true }, body)),
                    );
                }
                WriteOpKind::Vote { vote, .. } => metadata.vote = Some(*vote),
                WriteOpKind::Truncate { after, .. } => metadata.extent.truncate_after(*after),
                WriteOpKind::Erase { .. } => metadata.erase(),
                WriteOpKind::Purge { upto } => metadata.extent.purge(*upto),
                WriteOpKind::Committed { committed } => metadata.committed = *committed,
            }
        }

        records
    }
}

/// Adds one record for each entry. The journal encodes an entry as a single part.
fn push_entries(records: &mut Vec<(RecordKey, Bytes)>, group: GroupId, entries: Vec<EncodedEntry>) {
    for entry in entries {
        let key = RecordKey { group, index: entry.index, is_excerpt: false };
        records.extend(entry.parts.into_iter().map(|body| (key, Bytes::from(body))));
    }
}
