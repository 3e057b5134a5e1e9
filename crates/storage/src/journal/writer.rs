//! The writer thread for all inbox groups of a node. It appends the queued writes, syncs once, and then notifies the
//! waiting callers. It shares its health state and metrics with the sled writer.

use crate::{
    error::CorruptLog,
    journal::{appender::Appender, index::Index, record::Key},
    log::{
        queue::{Op, OpKind, Queue, UNAWAITED_DELAY, Waiting},
        writer::Shared,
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
    pin::pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Wake, Waker},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};
use tokio::task::yield_now;

/// How often an idle writer checks whether released records allow compaction.
const COMPACTION_LOOK_EVERY: Duration = Duration::from_secs(1);

/// State shared between the writer thread and the logs of the inbox groups.
pub(crate) struct Journal {
    pub(crate) queue: Queue,
    pub(crate) index: Arc<Mutex<Index>>,
}

impl Journal {
    /// Starts the writer. It runs until the queue is closed and empty, or the store fails.
    pub(crate) fn start(appender: Appender, shared: &Arc<Shared>) -> io::Result<(Arc<Journal>, JoinHandle<()>)> {
        let journal = Arc::new(Journal { queue: Queue::new(), index: Arc::clone(&appender.contents.index) });
        let writer = Writer { shared: Arc::clone(shared), journal: Arc::clone(&journal), appender, staged: Vec::new() };
        Ok((journal, thread::Builder::new().name("rollcall-journal".to_owned()).spawn(move || writer.run())?))
    }

    /// Queues a write, or returns it if the queue is closed. The writer is woken only after all ready tasks have run:
    /// appends for several groups arrive in one packet, and otherwise all but the first would wait for a second sync.
    pub(crate) fn push(self: &Arc<Self>, op: Op) -> Result<(), Op> {
        if self.queue.push_quietly(op)? {
            // `yield_now` makes tokio call the waker after the ready tasks have run, so the caller does not have to
            // wait for that.
            let _ = pin!(yield_now()).poll(&mut Context::from_waker(&Waker::from(Arc::clone(self))));
        }
        Ok(())
    }

    /// Reads the entries in `range`, up to `bytes_max` but at least one. A missing entry is an error. Blocks on disk
    /// I/O.
    pub(crate) fn read(&self, group: GroupId, range: Range<u64>, bytes_max: Option<usize>) -> io::Result<Vec<Entry>> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for index in range {
            let key = Key { group, index, is_excerpt: false };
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

impl Wake for Journal {
    fn wake(self: Arc<Self>) {
        self.queue.wake_writer();
    }
}

struct Writer {
    shared: Arc<Shared>,
    journal: Arc<Journal>,
    appender: Appender,
    /// Writes that have been dequeued but are not yet durable.
    staged: Vec<Op>,
}

impl Writer {
    fn run(mut self) {
        match catch_unwind(AssertUnwindSafe(|| self.serve())) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => self.shared.health.fail(&error),
            Err(_) => self.shared.health.fail(&io::Error::other("the journal thread panicked")),
        }
        self.shared.refuse_all(&self.journal.queue, self.staged.into_iter().filter_map(|op| Waiting::of(op.kind)));
    }

    fn serve(&mut self) -> io::Result<()> {
        let (shared, mut commit_due, mut witness_due) = (Arc::clone(&self.shared), None, None);
        loop {
            let is_compacting = self.appender.is_compacting();
            let look = Instant::now() + if is_compacting { Duration::ZERO } else { COMPACTION_LOOK_EVERY };
            let taken = self.journal.queue.take([Some(look), commit_due, witness_due].into_iter().flatten().min());
            let _write = shared.writes.start(WriterThread::Journal);
            let is_awaited = taken.ops.iter().any(|op| op.kind.is_awaited());
            self.staged.extend(taken.ops);
            self.shared.health.check()?;
            let now = Instant::now();
            let is_due = |due: &mut Option<Instant>, delay| taken.closed || now >= *due.get_or_insert(now + delay);
            if is_awaited || is_compacting || (!self.staged.is_empty() && is_due(&mut commit_due, UNAWAITED_DELAY)) {
                self.commit()?;
                self.appender.delete_retired()?;
                commit_due = None;
            }
            if self.appender.witness.is_unsynced() && is_due(&mut witness_due, self.shared.config.witness_sync) {
                self.appender.sync_witness()?;
                witness_due = None;
            }
            if taken.closed {
                return Ok(());
            }
        }
    }

    /// Makes all staged writes durable, then acknowledges them. On an error, none is acknowledged.
    fn commit(&mut self) -> io::Result<()> {
        let begun = Instant::now();
        let values = self.take_values();
        let entries = values.len();
        let bytes = self.appender.commit(values)?;
        let metrics = &self.shared.metrics;
        metrics.sync_seconds.record(begun.elapsed());
        metrics.commits.increment(1);
        metrics.commit_entries.record(entries as f64);
        metrics.commit_bytes.record(bytes as f64);
        self.shared.commits.fetch_add(1, Ordering::Relaxed);
        for op in self.staged.drain(..) {
            if matches!(op.kind, OpKind::Erase { .. }) {
                self.journal.index.lock().release_all(op.group.id);
            }
            let mut view = op.group.view();
            match &op.kind {
                OpKind::Append { last, truncations, .. } if *truncations == view.truncations => {
                    view.cache.durable(last.index + 1);
                }
                OpKind::Vote { vote, .. } => view.vote = Some(*vote),
                _ => {}
            }
            drop(view);
            if let Some(waiting) = Waiting::of(op.kind) {
                waiting.complete(Ok(()));
            }
        }
        Ok(())
    }

    /// Applies the staged writes to the log metadata and moves their records into the result.
    fn take_values(&mut self) -> Vec<(Key, Bytes)> {
        let mut values = Vec::new();
        for op in &mut self.staged {
            let group = op.group.id;
            let mark = self.appender.mark(group);
            match &mut op.kind {
                OpKind::Append { entries, last, .. } => {
                    if let Some(first) = entries.first() {
                        mark.extent.append(first.index, *last);
                    }
                    for entry in entries.drain(..) {
                        let key = Key { group, index: entry.index, is_excerpt: false };
                        values.extend(entry.parts.into_iter().map(|body| (key, body.into())));
                    }
                }
                OpKind::Excerpts { excerpts, .. } => {
                    values
                        .extend(excerpts.drain(..).map(|(index, body)| (Key { group, index, is_excerpt: true }, body)));
                }
                OpKind::Vote { vote, .. } => mark.vote = Some(*vote),
                OpKind::Truncate { after, .. } => mark.extent.truncate_after(*after),
                OpKind::Erase { .. } => mark.erase(),
                OpKind::Purge { upto } => mark.extent.purge(*upto),
                OpKind::Committed { committed } => mark.committed = *committed,
            }
        }
        values
    }
}
