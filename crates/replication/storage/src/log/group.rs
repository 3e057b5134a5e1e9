//! The in-memory state of one group's log, as seen by readers and by the writer thread.

use crate::{
    log::{
        entry_cache::EntryCache,
        record::{LogExtent, LogMetadata},
    },
    raft_types::{LogId, Vote},
};
use parking_lot::{Mutex, RwLock};
use rollcall_types::GroupId;
use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
};

/// One Raft group's log state, shared by its handles and the writer thread.
pub(crate) struct GroupLog {
    pub(crate) id: GroupId,
    /// The highest term of any vote that this node has started to save. See
    /// [`LogStore::saved_term`](crate::LogStore::saved_term).
    saved_term: AtomicU64,
    /// The group's sled tree, or `None` if the log is in the journal or the store is closed. Closing clears it,
    /// so that remaining log handles do not keep the database open.
    tree: RwLock<Option<sled::Tree>>,
    view: Mutex<LogView>,
    writer_state: Mutex<WriterState>,
}

/// The log as openraft sees it, including writes that are not yet durable.
pub(crate) struct LogView {
    pub(crate) extent: LogExtent,
    pub(crate) cache: EntryCache,
    /// The last durable vote.
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    /// How often the log has been truncated. A read, or an update of the log's durable position, is invalid if this
    /// count has changed since it started.
    pub(crate) truncations: u64,
}

impl LogView {
    fn new(metadata: LogMetadata, cache: EntryCache) -> Self {
        LogView { extent: metadata.extent, cache, vote: metadata.vote, committed: metadata.committed, truncations: 0 }
    }
}

/// The state of the log in sled. Only sled's writer thread changes it.
pub(crate) struct WriterState {
    /// The log metadata that the next batch will store.
    pub(crate) metadata: LogMetadata,
    /// The indexes of purged entries that still have to be deleted from the sled tree. A purge is added here only after
    /// the tree's log metadata records it. Otherwise, a crash could leave a log whose first entries are missing.
    pub(crate) pending_deletion: Option<Range<u64>>,
}

impl WriterState {
    /// Schedules the purged entries from index `from` onwards for deletion. Call it only after the log metadata in the
    /// sled tree records the purge.
    pub(crate) fn schedule_deletion(&mut self, from: u64, extent: LogExtent) {
        let from = self.pending_deletion.as_ref().map_or(from, |leftover| leftover.start.min(from));
        self.pending_deletion = extent.purged.map(|purged| from..purged.index.saturating_add(1));
    }
}

impl GroupLog {
    /// Creates the state from the data found on disk. `leftover` is the range of purged entries that are still in the
    /// tree.
    pub(crate) fn new(
        id: GroupId,
        tree: Option<sled::Tree>,
        metadata: LogMetadata,
        pending_deletion: Option<Range<u64>>,
        cache: EntryCache,
    ) -> Self {
        GroupLog {
            id,
            saved_term: AtomicU64::new(metadata.vote.map_or(0, |vote| vote.leader_id.term)),
            tree: RwLock::new(tree),
            view: Mutex::new(LogView::new(metadata, cache)),
            writer_state: Mutex::new(WriterState { metadata, pending_deletion }),
        }
    }

    pub(crate) fn raise_saved_term(&self, term: u64) {
        self.saved_term.fetch_max(term, Ordering::SeqCst);
    }

    pub(crate) fn saved_term(&self) -> u64 {
        self.saved_term.load(Ordering::SeqCst)
    }

    pub(crate) fn tree(&self) -> Option<sled::Tree> {
        self.tree.read().clone()
    }

    pub(crate) fn close(&self) -> Option<sled::Tree> {
        self.tree.write().take()
    }

    pub(crate) fn view(&self) -> parking_lot::MutexGuard<'_, LogView> {
        self.view.lock()
    }

    pub(crate) fn writer_state(&self) -> parking_lot::MutexGuard<'_, WriterState> {
        self.writer_state.lock()
    }
}
