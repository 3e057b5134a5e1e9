//! Limits the disk use of an inbox group's replica, whose purged log entries stay on disk for their messages. A periodic
//! sweep releases those that contain no needed message, and replaces those that are largely unneeded with excerpts.

use crate::groups::{group::GroupHandle, inbox_storage::messages::MessageStore};
use rollcall_storage::next_tick;
use rollcall_types::LogIndex;
use std::{io, time::Duration};

/// How often a replica checks whether to reclaim the disk space of purged log entries.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The maximum number of purged log entries that are checked for needed messages at once. The replica cannot apply
/// entries during that check.
const SWEEP_ENTRIES_MAX: usize = 1024;

/// Excerpts that replace purged log entries are buffered until they reach this size, and then written to disk.
const SWEEP_WRITE_BYTES: usize = 1 << 20;

/// The maximum disk space that an excerpt uses beyond the bytes that the state machine counts for its messages.
const EXCERPT_OVERHEAD_BYTES: u64 = 128;

/// Periodically reclaims the disk space of purged log entries whose messages are no longer needed. Never returns.
pub(super) async fn sweep(handle: &GroupHandle, messages: &MessageStore) {
    let mut sweep = Sweep::default();
    let mut has_failed = false;
    loop {
        next_tick(CHECK_INTERVAL).await;
        let swept = sweep.advance(messages).await;
        if let (Err(error), false) = (&swept, has_failed) {
            tracing::warn!(group = %handle.id, %error, "cannot reclaim the disk space of purged log entries");
        }
        has_failed = swept.is_err();
    }
}

/// Releases all purged log entries that contain no needed message. Entries that were released before a restart reappear
/// after it.
pub(super) fn release_unneeded(messages: &MessageStore) {
    let mut from = 0;
    while let Some((next, _)) = release_from(messages, from) {
        from = next;
    }
}

/// The cursors of the scan that reclaims the disk space of purged log entries.
#[derive(Default)]
struct Sweep {
    /// The first log index that has never been checked.
    first_unchecked: u64,
    /// The index at which the current pass over previously checked entries continues.
    recheck_from: Option<u64>,
    /// The applied index when the latest recheck of older entries started. No further message becomes unneeded until
    /// the applied index changes.
    recheck_applied_index: u64,
}

impl Sweep {
    /// Checks all entries purged since the last call, and checks some of the older entries again.
    async fn advance(&mut self, messages: &MessageStore) -> io::Result<()> {
        let applied = messages.replica.position().index;
        if self.recheck_from.is_none() && self.recheck_applied_index != applied {
            self.recheck_from = Some(0);
            self.recheck_applied_index = applied;
        }

        if let Some(from) = self.recheck_from {
            self.recheck_from = sweep_batch(messages, from).await?.filter(|next| *next < self.first_unchecked);
        }

        while let Some(next) = sweep_batch(messages, self.first_unchecked).await? {
            self.first_unchecked = next;
            tokio::task::yield_now().await;
        }

        Ok(())
    }
}

/// Reclaims the disk space of one batch of purged log entries, starting at `from`. Returns the start index of the next
/// batch, or `None` at the end.
async fn sweep_batch(messages: &MessageStore, from: u64) -> io::Result<Option<u64>> {
    let Some((next, sparse)) = release_from(messages, from) else { return Ok(None) };
    let mut excerpts = Vec::new();
    let mut bytes = 0;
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

/// Releases the unneeded entries in one batch. Returns the start index of the next batch, and the index and disk size
/// of each entry of which more than a third is unneeded.
fn release_from(messages: &MessageStore, from: u64) -> Option<(u64, Vec<(u64, u64)>)> {
    let mut archived = messages.archive.list_archived(from, SWEEP_ENTRIES_MAX);
    let applied = messages.replica.read();

    // Skip messages that were fetched for an incoming snapshot: the state does not refer to them until the snapshot is
    // installed.
    archived.retain(|(index, _)| *index <= applied.index().0);

    let next = archived.last()?.0 + 1;
    let mut unneeded = Vec::new();
    let mut sparse = Vec::new();
    for (index, stored) in archived {
        let is_sparse = |needed: u64| 3 * (needed + EXCERPT_OVERHEAD_BYTES) < 2 * stored;
        match applied.state.needed_bytes(LogIndex(index)) {
            None => unneeded.push(index),
            Some(needed) if is_sparse(needed) => sparse.push((index, stored)),
            Some(_) => {}
        }
    }

    drop(applied);
    messages.archive.release_archived(&unneeded);
    Some((next, sparse))
}
