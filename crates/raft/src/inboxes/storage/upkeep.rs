//! What bounds the disk of a replica: snapshots, purging the log behind them, and sweeping the purged entries. One without
//! a needed message is released; one that is largely unneeded is replaced with an excerpt.

use crate::{groups::group::GroupHandle, inboxes::storage::messages::MessageStore, replica::Growth};
use openraft::async_runtime::watch::WatchReceiver as _;
use rollcall_storage::sleep_coarsely;
use rollcall_types::LogIndex;
use std::{io, time::Duration};

/// How often a replica looks whether a snapshot or a sweep is due.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Bytes of entries after which a snapshot is due, however few they are.
const SNAPSHOT_AFTER_BYTES: u64 = 32 << 20;

/// No snapshot before the log has grown by so many times the last one: snapshots stay a small part of what is written.
const LOG_PER_SNAPSHOT: u64 = 8;

/// Most entries that one step of a sweep looks at, while the next entry waits to be applied.
const SWEEP_ENTRIES_MAX: usize = 1024;

/// Bytes of excerpts at which they are written.
const SWEEP_WRITE_BYTES: usize = 1 << 20;

/// What an excerpt takes on disk at most, beside the bytes that the rules count for its messages.
const EXCERPT_OVERHEAD_BYTES: u64 = 128;

fn is_snapshot_due(growth: Growth, snapshot_every: u64) -> bool {
    (growth.bytes >= SNAPSHOT_AFTER_BYTES || growth.entries >= snapshot_every)
        && growth.bytes >= LOG_PER_SNAPSHOT * growth.snapshot_bytes
}

/// Takes snapshots and purges, until Raft ends.
pub(super) async fn take_snapshots(handle: &GroupHandle, messages: &MessageStore, snapshot_every: u64) {
    let newest = || handle.raft.data_metrics().borrow_watched().snapshot.map_or(0, |last| last.index);
    let mut before = newest();
    loop {
        sleep_coarsely(LOOK_EVERY).await;
        let snapshot = newest();
        // The later half stays, for followers that are a little behind.
        if snapshot > before && handle.raft.trigger().purge_log(before.midpoint(snapshot)).await.is_err() {
            return;
        }
        before = snapshot;
        if is_snapshot_due(messages.replica.growth(), snapshot_every) && handle.raft.trigger().snapshot().await.is_err()
        {
            return;
        }
    }
}

/// Sweeps without end.
pub(super) async fn sweep(handle: &GroupHandle, messages: &MessageStore) {
    let mut sweep = Sweep::default();
    let mut has_failed = false;
    loop {
        sleep_coarsely(LOOK_EVERY).await;
        let swept = sweep.advance(messages).await;
        if let (Err(error), false) = (&swept, has_failed) {
            tracing::warn!(group = %handle.id, %error, "purged entries cannot be swept");
        }
        has_failed = swept.is_err();
    }
}

/// Releases all that a restart has brought back.
pub(super) fn release_unneeded(messages: &MessageStore) {
    let mut from = 0;
    while let Some((next, _)) = release_from(messages, from) {
        from = next;
    }
}

/// How far the purged entries are looked at.
#[derive(Default)]
struct Sweep {
    /// No entry from here on was looked at yet.
    unseen: u64,
    /// Where the round through the others goes on.
    round: Option<u64>,
    /// What was applied when that round began. Needs change only with it.
    round_applied: u64,
}

impl Sweep {
    /// Looks at all entries that were purged since the last call, and at some of the older ones.
    async fn advance(&mut self, messages: &MessageStore) -> io::Result<()> {
        let applied = messages.replica.position().index;
        if self.round.is_none() && self.round_applied != applied {
            (self.round, self.round_applied) = (Some(0), applied);
        }
        if let Some(from) = self.round {
            self.round = step(messages, from).await?.filter(|next| *next < self.unseen);
        }
        while let Some(next) = step(messages, self.unseen).await? {
            self.unseen = next;
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

/// One step from an index on. Returns where the next begins; `None` at the end.
async fn step(messages: &MessageStore, from: u64) -> io::Result<Option<u64>> {
    let Some((next, sparse)) = release_from(messages, from) else { return Ok(None) };
    let (mut excerpts, mut bytes) = (Vec::new(), 0);
    for (index, stored) in sparse {
        let excerpt = messages.read(LogIndex(index)).await?.encode().map_err(io::Error::other)?;
        if excerpt.len() as u64 + EXCERPT_OVERHEAD_BYTES < stored {
            bytes += excerpt.len();
            excerpts.push((index, excerpt));
        }
        if bytes >= SWEEP_WRITE_BYTES {
            messages.archive.save_excerpts(std::mem::take(&mut excerpts)).await?;
            bytes = 0;
        }
    }
    if !excerpts.is_empty() {
        messages.archive.save_excerpts(excerpts).await?;
    }
    Ok(Some(next))
}

/// Releases the unneeded entries of one step. Returns where the next begins, and the entries of which a third is
/// unneeded, with their bytes on disk.
fn release_from(messages: &MessageStore, from: u64) -> Option<(u64, Vec<(u64, u64)>)> {
    let mut archived = messages.archive.archived(from, SWEEP_ENTRIES_MAX);
    let applied = messages.replica.read();
    // The state knows nothing of the messages that were pulled for a snapshot until that is installed.
    archived.retain(|(index, _)| *index <= applied.index().0);
    let next = archived.last()?.0 + 1;
    let (mut unneeded, mut sparse) = (Vec::new(), Vec::new());
    for (index, stored) in archived {
        let is_sparse = |needed: u64| 3 * (needed + EXCERPT_OVERHEAD_BYTES) < 2 * stored;
        match applied.state.needed_bytes(LogIndex(index)) {
            None => unneeded.push(index),
            Some(needed) if is_sparse(needed) => sparse.push((index, stored)),
            Some(_) => {}
        }
    }
    drop(applied);
    messages.archive.release(&unneeded);
    Some((next, sparse))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_by_bytes_or_by_entries_but_a_large_state_waits_for_more_log() {
        let due = |entries, bytes, snapshot_bytes| is_snapshot_due(Growth { entries, bytes, snapshot_bytes }, 5000);
        assert!(!due(4999, 31 << 20, 0));
        assert!(due(5000, 80_000, 10_000));
        assert!(due(32, 32 << 20, 10_000));
        assert!(!due(100_000, 79 << 20, 10 << 20));
    }
}
