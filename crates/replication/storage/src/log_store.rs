//! Implements openraft's log storage traits for one group.
//!
//! A write is encoded and waits for capacity in the write queue. It is then made visible to readers and queued under
//! the same lock, so the queue order is the log order. Reads use the entry cache and fall back to the disk.

use crate::{
    error::{CorruptLog, disk_error},
    journal::{self, writer::Journal},
    log::{
        group::GroupLog,
        queue::{Priority, Queue, WriteOp, WriteOpKind},
        record::{self, EntryDecoder, entry_key, parse_entry_key},
        writer::SharedState,
    },
    raft_types::{Entry, LogId, TypeConfig, Vote},
};
use openraft::{
    OptionalSend, RaftLogReader,
    storage::{IOFlushed, LogState, RaftLogStorage},
};
use rollcall_types::GroupId;
use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    sync::Arc,
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// The maximum total size of the entries that one size-limited log read returns. This bounds the size of replication
/// messages to a lagging follower. The first entry is returned regardless of its size.
pub(crate) const BOUNDED_READ_BYTES_MAX: usize = 1 << 20;

/// The maximum number of attempts for a read that races with a truncation or purge.
const READ_ATTEMPTS: u32 = 8;

/// A handle to a group's log; clones share the log. openraft calls a group's write methods one at a time.
///
/// Requires a tokio runtime, because uncached entries are read on its blocking threads.
#[derive(Clone)]
pub struct LogStore {
    pub(crate) group: Arc<GroupLog>,
    pub(crate) shared: Arc<SharedState>,
    /// `None` for the cluster group, whose log is in sled.
    pub(crate) journal: Option<Arc<Journal>>,
}

impl LogStore {
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group.id
    }

    /// Returns the highest term of any vote that this node has started to save, for itself or for another candidate.
    ///
    /// The value is raised before the vote is queued, and therefore before it is granted. A caller that reads a value
    /// below T knows that this node has not yet helped to elect a leader in term T. Read points depend on this
    /// ordering, so loads and stores are sequentially consistent. The value may be too high after a failed save, but is
    /// never too low. After a restart it starts at the term of the stored vote.
    #[must_use]
    pub fn saved_term(&self) -> u64 {
        self.group.saved_term()
    }

    /// Returns the journal if it stores this log.
    pub(crate) fn journal(&self) -> Option<&Arc<Journal>> {
        self.journal.as_ref()
    }

    fn queue(&self) -> &Arc<Queue> {
        self.journal().map_or(&self.shared.queue, |journal| &journal.queue)
    }

    /// In the journal, the writes of partitions go before messages.
    fn priority(&self) -> Priority {
        if self.group.id.as_partition().is_some() { Priority::High } else { Priority::Normal }
    }

    pub(crate) async fn reserve_capacity(&self, bytes: usize) -> io::Result<OwnedSemaphorePermit> {
        self.shared.health.check()?;
        self.queue().reserve_capacity(bytes, self.priority()).await.ok_or_else(|| self.unavailable_error())
    }

    pub(crate) fn unavailable_error(&self) -> io::Error {
        self.shared.health.check().err().unwrap_or_else(|| io::Error::other("the store is closed"))
    }

    pub(crate) fn push(&self, kind: WriteOpKind, permit: OwnedSemaphorePermit) -> Result<(), WriteOp> {
        self.queue().push(WriteOp { group: Arc::clone(&self.group), kind, permit }, self.priority())
    }

    pub(crate) async fn wait_until_durable(&self, waiting: oneshot::Receiver<io::Result<()>>) -> io::Result<()> {
        waiting.await.unwrap_or_else(|_| Err(self.unavailable_error()))
    }

    /// Encodes and queues the entries. On an error, returns the callback to the caller.
    async fn try_append(
        &self,
        entries: Vec<Entry>,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), (io::Error, IOFlushed<TypeConfig>)> {
        let Some(last) = entries.last().map(|entry| entry.log_id) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };

        // The view is not locked while the entries are encoded and wait for capacity.
        let (append_position, truncations) = {
            let view = self.group.view();
            (view.extent.next_append_position(), view.truncations)
        };
        let encoded = match self.encode(&entries, append_position) {
            Ok(encoded) => encoded,
            Err(error) => return Err((error, callback)),
        };
        let permit = match self.reserve_capacity(encoded.iter().map(|entry| entry.bytes).sum()).await {
            Ok(permit) => permit,
            Err(error) => return Err((error, callback)),
        };

        // The encoding depends on the end of the log, which must not have changed meanwhile.
        let mut view = self.group.view();
        if view.extent.next_append_position() != append_position || view.truncations != truncations {
            let error =
                io::Error::new(io::ErrorKind::InvalidInput, "the log was modified by another writer during an append");
            return Err((error, callback));
        }

        let sizes: Vec<(u64, usize)> = encoded.iter().map(|entry| (entry.index, entry.bytes)).collect();
        let kind = WriteOpKind::Append { entries: encoded, last, truncations, done: callback };
        if let Err(rejected) = self.push(kind, permit) {
            let callback = match rejected.kind {
                WriteOpKind::Append { done, .. } => done,
                _ => IOFlushed::noop(),
            };
            return Err((self.unavailable_error(), callback));
        }

        // Readers see the entries at once. The callback reports when they are durable.
        for ((index, bytes), entry) in sizes.into_iter().zip(entries) {
            view.extent.append(index, entry.log_id);
            view.cache.push(index, entry, bytes);
        }
        Ok(())
    }

    /// Encodes consecutive entries. `position` holds the index that the first one must have and the term of the entry
    /// before it, or is `None` if the log may start at any index.
    fn encode(&self, entries: &[Entry], mut position: Option<(u64, u64)>) -> io::Result<Vec<record::EncodedEntry>> {
        let mut encoded = Vec::with_capacity(entries.len());

        for entry in entries {
            let LogId { leader_id, index } = entry.log_id;
            let (expected_index, previous_term) = position.unzip();
            if let Some(expected) = expected_index
                && expected != index
            {
                let message =
                    format!("cannot append entry {index}: the log of {} continues at {expected}", self.group.id);
                return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
            }

            let record = match self.journal() {
                Some(_) => journal::record::encode_entry(self.group.id, entry),
                None => record::encode_entry(self.group.id, previous_term, entry),
            };
            encoded.push(record.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?);
            position = Some((index + 1, leader_id.term));
        }

        Ok(encoded)
    }

    /// Returns the log's entries in `range`, up to `bytes_max` but at least one.
    pub(crate) async fn read(&self, range: Range<u64>, bytes_max: Option<usize>) -> io::Result<Vec<Entry>> {
        self.shared.health.check()?;
        for _ in 0..READ_ATTEMPTS {
            if let Some(entries) = self.try_read(range.clone(), bytes_max).await? {
                return Ok(entries);
            }
        }

        Err(io::Error::other(format!(
            "cannot read the log of {}: every attempt was interrupted by a truncation or purge",
            self.group.id
        )))
    }

    /// Makes one attempt to read log entries. Returns `None` if the log was truncated during the read, or if entries
    /// still to be read were purged.
    async fn try_read(&self, range: Range<u64>, bytes_max: Option<usize>) -> io::Result<Option<Vec<Entry>>> {
        let (mut next_index, truncations) = {
            let view = self.group.view();
            (range.start.max(view.extent.first), view.truncations)
        };
        let mut entries = Vec::new();

        // The cache holds the end of the log. It may evict entries during a disk read, so several reads may be needed.
        loop {
            let on_disk = {
                let view = self.group.view();
                if view.truncations != truncations || view.extent.first > next_index {
                    return Ok(None);
                }

                // A read with a size limit ends after one disk read, which may have stopped at the limit.
                if bytes_max.is_some() && !entries.is_empty() {
                    return Ok(Some(entries));
                }

                let end = range.end.min(view.extent.end());
                if next_index >= end || next_index >= view.cache.first_index() {
                    entries.extend(view.cache.read(next_index..end, bytes_max));
                    return Ok(Some(entries));
                }

                next_index..end.min(view.cache.first_index())
            };
            next_index = on_disk.end;

            match self.read_from_disk(on_disk.clone(), bytes_max).await {
                Ok(more) => entries.extend(more),
                // A concurrent truncation or purge may have removed the missing entries.
                Err(_) if self.changed_during_read(&on_disk, truncations) => return Ok(None),
                Err(error) => {
                    // An error during a shutdown is not a failure of the disk.
                    let is_open = self.journal().is_some() || self.group.tree().is_some();
                    if error.kind() != io::ErrorKind::Interrupted && is_open {
                        self.shared.health.fail(&error);
                    }
                    return Err(error);
                }
            }
        }
    }

    fn changed_during_read(&self, stored: &Range<u64>, truncations: u64) -> bool {
        let view = self.group.view();
        view.truncations != truncations || view.extent.first > stored.start
    }

    async fn read_from_disk(&self, range: Range<u64>, bytes_max: Option<usize>) -> io::Result<Vec<Entry>> {
        let group = self.group.id;
        let reading = match (self.journal().cloned(), self.group.tree()) {
            (Some(journal), _) => tokio::task::spawn_blocking(move || journal.read(group, range, bytes_max)),
            (None, Some(tree)) => tokio::task::spawn_blocking(move || read_tree(group, &tree, range, bytes_max)),
            (None, None) => return Err(self.unavailable_error()),
        };

        match reading.await {
            Ok(result) => result,
            // The runtime is shutting down, which is not a disk failure.
            Err(error) if error.is_cancelled() => Err(io::Error::new(io::ErrorKind::Interrupted, error)),
            Err(error) => Err(disk_error("reading the database", &error)),
        }
    }
}

/// Reads the entries in `range`, up to `bytes_max` but at least one. A missing entry is an error.
pub(crate) fn read_tree(
    group: GroupId,
    tree: &sled::Tree,
    range: Range<u64>,
    bytes_max: Option<usize>,
) -> io::Result<Vec<Entry>> {
    let mut decoder = EntryDecoder::new(group);
    let mut entries = Vec::new();
    let mut expected = range.start;
    let mut bytes = 0;
    for item in tree.range(entry_key(range.start, 0)..entry_key(range.end, 0)) {
        let (key, value) = item.map_err(|error| disk_error("reading the database", &error))?;
        let Some((index, part)) = parse_entry_key(&key) else { continue };
        if index != expected {
            break;
        }

        if let Some(stored) = decoder.push_part(index, part, &value)? {
            bytes += stored.bytes;
            if bytes_max.is_some_and(|max| bytes > max) && !entries.is_empty() {
                return Ok(entries);
            }
            entries.push(stored.entry);
            expected += 1;
        }
    }

    if expected != range.end {
        let reason = "the entry is missing".to_owned();
        return Err(CorruptLog { group, index: Some(expected), reason }.into());
    }

    Ok(entries)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };

        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };

        self.read(start..end, None).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start..end, Some(BOUNDED_READ_BYTES_MAX)).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.shared.health.check()?;
        Ok(self.group.view().vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.shared.health.check()?;
        let extent = self.group.view().extent;
        Ok(LogState { last_purged_log_id: extent.purged, last_log_id: extent.last })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        // Publish the vote's term before the vote is queued, because read points depend on this order; see
        // `saved_term`.
        self.group.raise_saved_term(vote.leader_id.term);
        let permit = self.reserve_capacity(0).await?;
        let (done, waiting) = oneshot::channel();
        // If the queue is closed, the sender is dropped and the wait below returns an error.
        drop(self.push(WriteOpKind::Vote { vote: *vote, done }, permit));
        self.wait_until_durable(waiting).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let permit = self.reserve_capacity(0).await?;
        let mut view = self.group.view();
        self.push(WriteOpKind::Committed { committed }, permit).map_err(|_| self.unavailable_error())?;
        view.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.shared.health.check()?;
        Ok(self.group.view().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        match self.try_append(entries, callback).await {
            Ok(()) => Ok(()),
            Err((error, callback)) => {
                callback.io_completed(Err(io::Error::new(error.kind(), error.to_string())));
                Err(error)
            }
        }
    }

    async fn truncate_after(&mut self, after: Option<LogId>) -> io::Result<()> {
        let permit = self.reserve_capacity(0).await?;
        let (done, waiting) = oneshot::channel();
        {
            let mut view = self.group.view();
            if self.push(WriteOpKind::Truncate { after, done }, permit).is_ok() {
                view.extent.truncate_after(after);
                let end = view.extent.end();
                view.cache.truncate(end);
                view.truncations += 1;
            }
        }

        self.wait_until_durable(waiting).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let permit = self.reserve_capacity(0).await?;
        let mut view = self.group.view();
        self.push(WriteOpKind::Purge { upto }, permit).map_err(|_| self.unavailable_error())?;
        view.extent.purge(upto);
        let first = view.extent.first;
        view.cache.purge(first);
        Ok(())
    }
}
