//! Deletes purged log entries from sled in small batches between commits.
//!
//! A purge takes effect as soon as the group's log metadata records it; deleting the entries only reclaims space. In
//! sled, deleting costs more than writing: ten thousand keys at once would delay every append by 200 ms. Deletion
//! therefore runs when the write queue is empty. Under load it runs in proportion to the entries written, which keeps
//! disk usage bounded.

use crate::{
    error::disk_error,
    log::{
        group::GroupLog,
        record::{entry_key, parse_entry_key},
    },
};
use std::{io, sync::Arc};

/// The maximum number of sled values that are deleted in one batch after a log purge.
pub(crate) const PURGE_STEP: usize = 512;

/// Under load, each log entry written allows this many purged sled values to be deleted. It is above one so that
/// deletion catches up with writing.
const VALUES_PER_ENTRY: u64 = 2;

/// Tracks the log that has purged entries to delete from sled, and how many values may currently be deleted.
pub(crate) struct Purger {
    group: Option<Arc<GroupLog>>,
    credit: u64,
}

impl Purger {
    /// `group` is the recovered log, which may have purged entries left.
    pub(crate) fn new(group: Option<Arc<GroupLog>>) -> Self {
        Purger { group, credit: 0 }
    }

    /// Registers the log after a purge.
    pub(crate) fn add(&mut self, group: &Arc<GroupLog>) {
        self.group = Some(Arc::clone(group));
    }

    pub(crate) fn has_work(&self) -> bool {
        self.group.is_some()
    }

    /// Allows more purged values to be deleted, in proportion to the number of log entries written.
    pub(crate) fn add_credit(&mut self, entries: u64) {
        self.credit += entries * VALUES_PER_ENTRY;
    }

    /// Deletes purged entries from sled: one batch if the store is idle, otherwise as many batches as the recent writes
    /// allow (see `add_credit`). Returns the number of deleted values.
    pub(crate) fn run_steps(&mut self, idle: bool) -> io::Result<u64> {
        let mut deleted = 0;
        let step = PURGE_STEP as u64;
        if idle && self.credit < step {
            self.credit = step;
        }

        while self.credit >= step && self.has_work() {
            self.credit -= step;
            deleted += self.step()?;
            if idle {
                break;
            }
        }

        if !self.has_work() {
            self.credit = 0;
        }

        Ok(deleted)
    }

    fn step(&mut self) -> io::Result<u64> {
        let Some(group) = self.group.take() else { return Ok(0) };
        let Some(leftover) = group.writer_state().pending_deletion.clone() else { return Ok(0) };

        let tree = group.tree().ok_or_else(|| io::Error::other("the store is closed"))?;
        let mut removed = 0;
        let mut next = None;
        for key in tree.range(entry_key(leftover.start, 0)..entry_key(leftover.end, 0)).keys() {
            let key = key.map_err(|error| disk_error("reading the database", &error))?;
            if removed == PURGE_STEP {
                next = parse_entry_key(&key).map(|(index, _)| index);
                break;
            }

            // Keys are deleted individually: it does not matter which ones survive a crash, and an atomic batch costs
            // more.
            tree.remove(&key).map_err(|error| disk_error("deleting purged entries", &error))?;
            removed += 1;
        }

        group.writer_state().pending_deletion = next.map(|next| next..leftover.end);
        if next.is_some() {
            self.group = Some(group);
        }

        Ok(removed as u64)
    }
}
