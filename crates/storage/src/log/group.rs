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
    /// See [`LogStore::saved_term`](crate::LogStore::saved_term).
    saved_term: AtomicU64,
    /// `None` if the log is stored in the journal or the store is closed. Remaining handles must not keep a closed
    /// database open.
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
    /// The number of truncations so far. A change invalidates any read or durability update that started earlier.
    pub(crate) truncations: u64,
}

/// The log state that only the writer thread uses.
pub(crate) struct WriterState {
    /// The log metadata that the next batch will store.
    pub(crate) metadata: LogMetadata,
    /// The indexes of purged entries that may still be in the sled tree. This covers only purges that have been written
    /// to the tree: deleting entries earlier could leave a log without its first entries after a crash.
    pub(crate) pending_deletion: Option<Range<u64>>,
}

impl WriterState {
    /// Schedules the purged entries from `from` onwards for deletion. Call it after the purge has been written to the
    /// tree.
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
        let view = LogView {
            extent: metadata.extent,
            cache,
            vote: metadata.vote,
            committed: metadata.committed,
            truncations: 0,
        };
        GroupLog {
            id,
            saved_term: AtomicU64::new(metadata.vote.map_or(0, |vote| vote.leader_id.term)),
            tree: RwLock::new(tree),
            view: Mutex::new(view),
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
