//! The replica's side of filtered feeds: indexes each applied entry by its readers, and serves their polls.
//!
//! A cursor skips an entry only if its reader had no matching acknowledged subscription when the entry was committed.

use crate::{
    config::{FEED_ENTRIES_PER_REPLY, FEED_LINGER},
    feeds::{
        audience::readers_of,
        index::{ReaderIndex, Selection},
        reads::{FeedRead, FeedReadLimits, ReadFilter, is_urgent, read_from_state, read_local},
    },
    groups::{Groups, hosted::HostedPartition},
};
use parking_lot::Mutex;
use rollcall_contracts::{FeedRoutes, LeaseGate};
use rollcall_presence::{PartitionState, Transition};
use rollcall_types::{Destination, FeedPosition, PartitionId};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// Filters the feed of one partition while this node has a replica of it.
pub(crate) struct FeedFilter {
    groups: Arc<Groups>,
    partition: PartitionId,
    index: Mutex<ReaderIndex>,
}

impl FeedFilter {
    pub(crate) fn new(groups: Arc<Groups>, partition: PartitionId) -> Self {
        FeedFilter { groups, partition, index: Mutex::default() }
    }

    /// Indexes each local replica of the partition in turn, from the time that filtered feeds are first active.
    pub(crate) async fn run(&self, routes: &dyn FeedRoutes, lease: &dyn LeaseGate) {
        let Some(mut changes) = self.groups.feed_demands.watch(self.partition) else { return };
        let replica =
            || self.groups.replica_of(self.partition).filter(|_| self.groups.scale_out().has_filtered_feeds());
        loop {
            let Some(hosted) = replica() else {
                // The sender lives as long as `self.groups`.
                let _ = changes.changed().await;
                continue;
            };

            let closed = async {
                while replica().is_some_and(|current| Arc::ptr_eq(&current, &hosted)) {
                    let _ = changes.changed().await;
                }
            };

            tokio::select! {
                biased;
                () = closed => {}
                () = self.index_replica(&hosted, routes, lease) => {}
            }
            *self.index.lock() = ReaderIndex::default();
        }
    }

    async fn index_replica(&self, hosted: &HostedPartition, routes: &dyn FeedRoutes, lease: &dyn LeaseGate) {
        let mut applied = hosted.replica().watch();
        let mut cursor = None;
        let mut topology = self.groups.topology();
        loop {
            applied.borrow_and_update();

            let read = {
                let replica = hosted.replica().read();
                read_from_state(&replica.state.presence, replica.index(), cursor, FEED_ENTRIES_PER_REPLY)
            };
            if read.gap || cursor.is_none() {
                *self.index.lock() = ReaderIndex::starting_after(read.last);
                cursor = Some(read.last);
                continue;
            }

            cursor = Some(self.index_entries(&read, routes, lease));
            let previous = std::mem::replace(&mut topology, self.groups.topology());
            if !Arc::ptr_eq(&previous, &topology) {
                self.remove_departed_readers();
            }

            if read.entries.len() >= FEED_ENTRIES_PER_REPLY {
                tokio::task::yield_now().await;
            } else {
                // The sender lives as long as `hosted`.
                let _ = applied.changed().await;
            }
        }
    }

    /// Returns the position up to which the entries are indexed.
    fn index_entries(&self, read: &FeedRead, routes: &dyn FeedRoutes, lease: &dyn LeaseGate) -> FeedPosition {
        let (count, through) = match read.entries.last() {
            // The readers of a will depend on the next entry, which has not been read yet.
            Some(last) if last.position == read.last && matches!(last.transition, Transition::WillDue(_)) => {
                (read.entries.len() - 1, last.position.previous())
            }
            _ => (read.entries.len(), read.last),
        };

        let readers = readers_of(&read.entries, count, routes, lease);
        let mut index = self.index.lock();
        for (at, entry) in read.entries.iter().take(count).enumerate() {
            index.push(entry.position, entry.epoch, readers.as_ref().and_then(|all| all.get(at)).map(Vec::as_slice));
        }

        index.advance(through);
        through
    }

    fn remove_departed_readers(&self) {
        let cluster = self.groups.cluster().replica().read();
        let has_departed = |reader| matches!(reader, Destination::Peer(node) if cluster.state.has_departed(node));
        self.index.lock().remove_readers(has_departed);
    }

    /// Serves a filtered long poll. The reader gets all entries if the index does not cover its cursor.
    pub(super) async fn read(
        &self,
        filter: ReadFilter,
        cursor: FeedPosition,
        limits: FeedReadLimits,
    ) -> Option<FeedRead> {
        let began = Instant::now();
        let awaited = filter.awaited_index.map(FeedPosition::end_of_entry);
        let mut wakeups = self.index.lock().begin_poll(filter.reader, awaited);
        let mut is_over = false;
        loop {
            let selection = self.index.lock().select(filter.reader, cursor, limits.max_entries);
            let Some(selection) = selection else { break };
            let hosted = self.groups.readable_replica_of(self.partition)?;
            let read = fetch(&hosted.replica().read().state.presence, selection);
            drop(hosted);

            let wait = if read.entries.is_empty() { limits.max_wait } else { FEED_LINGER.min(limits.max_wait) };
            if is_over
                || read.gap
                || began.elapsed() >= wait
                || read.entries.len() >= limits.max_entries
                || awaited.is_some_and(|awaited| read.last >= awaited)
                || read.entries.iter().any(|entry| is_urgent(&entry.transition))
            {
                return Some(read);
            }

            is_over = !matches!(timeout_at(began + wait, wakeups.changed()).await, Ok(Ok(())));
        }

        let limits = FeedReadLimits { max_wait: limits.max_wait.saturating_sub(began.elapsed()), ..limits };
        read_local(&self.groups, self.partition, Some(cursor), limits, FEED_LINGER).await
    }
}

/// Looks up the selected entries. Evicted entries are a gap only for a reader that needed one of them.
fn fetch(state: &PartitionState, Selection { positions, last, passed_epoch }: Selection) -> FeedRead {
    let mut entries = Vec::with_capacity(positions.len());
    for position in positions {
        match state.feed().after(Some(position.previous()), 1) {
            Ok(found) => entries.extend(found.iter().map(|entry| entry.in_real_time(state.real_time()))),
            Err(gap) => return FeedRead { gap: true, ..FeedRead::unfiltered(Vec::new(), gap.last_dropped) },
        }
    }

    FeedRead { entries, gap: false, last, passed_epoch }
}
