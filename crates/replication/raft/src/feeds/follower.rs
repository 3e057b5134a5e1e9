//! Follows the feed of every partition with a cursor local to this node. Feeds are how a node reliably learns of
//! takeovers, kicks and wills that are due.
//!
//! A node without a replica of the partition requests only the entries that it needs, unless one of its components
//! currently needs all of them.

use crate::{
    config::{FEED_LINGER, RETRY_DELAY},
    feed_sink::FeedSink,
    feeds::reads::{self, CATCH_UP_LIMITS, FOLLOWER_LIMITS, FeedRead, ReadFilter, is_filterable},
    groups::{Groups, feed_demand::FeedDemand},
};
use rollcall_contracts::mutants::Mutant;
use rollcall_types::{Destination, FeedPosition, LogIndex, PartitionId};
use std::sync::Arc;
use tokio::sync::watch;

struct Follower {
    groups: Arc<Groups>,
    partition: PartitionId,
    sink: Arc<dyn FeedSink>,
    demand: watch::Receiver<FeedDemand>,
    is_filtered: bool,
}

/// Delivers one partition's feed to `sink` until the future is dropped.
pub(crate) async fn follow(groups: Arc<Groups>, partition: PartitionId, sink: Arc<dyn FeedSink>) {
    let Some(demand) = groups.feed_demands.watch(partition) else { return };
    let mut follower = Follower { groups, partition, sink, demand, is_filtered: false };
    let mut cursor = None;
    loop {
        let Some(read) = follower.read(cursor).await else {
            cursor = cursor.map(cursor_after_failure);
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };

        follower.deliver(cursor, &read);
        cursor = Some(read.last);
    }
}

impl Follower {
    fn may_filter(&self) -> bool {
        let demand = *self.demand.borrow();
        is_filterable(&self.groups, self.partition) && !demand.is_unfiltered() && !self.must_not_skip()
    }

    /// The leader retains all wills and dispatches them to shared subscriptions.
    fn must_not_skip(&self) -> bool {
        self.groups.replica_of(self.partition).is_some_and(|own| own.handle().is_leader())
    }

    fn awaited_index(&self, cursor: FeedPosition) -> Option<LogIndex> {
        self.demand.borrow().awaited_index.filter(|index| FeedPosition::end_of_entry(*index) > cursor)
    }

    async fn read(&mut self, cursor: Option<FeedPosition>) -> Option<FeedRead> {
        if let Some(cursor) = cursor.filter(|_| self.is_filtered) {
            let read = self.read_filtered(cursor).await;
            let has_fallback = read.is_none() && self.groups.readable_replica_of(self.partition).is_some();
            if !has_fallback && !self.must_not_skip() {
                return read;
            }
            self.is_filtered = false;
        }

        let groups = Arc::clone(&self.groups);
        let partition = self.partition;
        let read = tokio::select! {
            biased;
            read = reads::read(&groups, partition, cursor, FOLLOWER_LIMITS) => read?,
            Some(read) = self.read_when_awaited(cursor) => read,
        };

        // A consumer that has left may still need the backlog.
        self.is_filtered = read.is_at_end() && self.may_filter();
        Some(read)
    }

    /// Reads once a position is awaited. A log entry that adds nothing to the feed does not end an unfiltered poll.
    async fn read_when_awaited(&mut self, cursor: Option<FeedPosition>) -> Option<FeedRead> {
        let cursor = cursor?;
        while !self.groups.scale_out().any_node_may_filter() || self.awaited_index(cursor).is_none() {
            self.demand.changed().await.ok()?;
        }

        let local = self.groups.readable_replica_of(self.partition).map(|hosted| hosted.replica().watch());
        match local {
            Some(mut applied) => {
                applied.wait_for(|at| FeedPosition::end_of_entry(LogIndex(at.index)) > cursor).await.ok()?;
            }
            // This limits the number of abandoned polls at the replica.
            None => tokio::time::sleep(FEED_LINGER).await,
        }

        reads::read(&self.groups, self.partition, Some(cursor), CATCH_UP_LIMITS).await
    }

    async fn read_filtered(&mut self, cursor: FeedPosition) -> Option<FeedRead> {
        let groups = Arc::clone(&self.groups);
        let partition = self.partition;
        let poll = |awaited_index, limits| {
            let filter = ReadFilter { reader: Destination::Peer(groups.me()), awaited_index };
            reads::read_remote(&groups, partition, Some(cursor), limits, Some(filter))
        };

        while self.may_filter() {
            let awaited_index = self.awaited_index(cursor);
            let outdated = async {
                while self.may_filter() && (awaited_index.is_some() || self.awaited_index(cursor).is_none()) {
                    // The sender lives as long as `self.groups`.
                    let _ = self.demand.changed().await;
                }
            };

            tokio::select! {
                biased;
                read = poll(awaited_index, FOLLOWER_LIMITS) => return read,
                () = outdated => {}
            }
        }

        if Mutant::FeedUnfilteredFromOldCursor.is_on() {
            self.is_filtered = false;
            return None;
        }

        // The cursor is up to a second old. Unfiltered reads from there would deliver old wills to new subscriptions.
        let read = poll(None, CATCH_UP_LIMITS).await?;
        self.is_filtered = !read.is_at_end() && read.passed_epoch.is_some();
        Some(read)
    }

    fn deliver(&self, cursor: Option<FeedPosition>, read: &FeedRead) {
        let sink = &*self.sink;
        let partition = self.partition;
        match cursor {
            None => sink.on_start(partition, read.last),
            Some(_) if read.gap => sink.on_gap(partition, read.last),
            Some(mut cursor) if read.passed_epoch.is_some() => {
                for adjacent in read.entries.chunk_by(|entry, next| entry.position == next.position.previous()) {
                    let (Some(first), Some(last)) = (adjacent.first(), adjacent.last()) else { continue };
                    if first.position.previous() > cursor {
                        sink.on_skipped(partition, first.position.previous(), None);
                    }
                    sink.on_entries(partition, adjacent);
                    cursor = last.position;
                }

                if read.last > cursor {
                    sink.on_skipped(partition, read.last, read.passed_epoch);
                }
            }
            Some(_) if read.entries.is_empty() => {}
            Some(_) => sink.on_entries(partition, &read.entries),
        }

        sink.on_progress(partition, read.last);
    }
}

/// Returns the cursor to use after a failed read. It is unchanged unless a mutant (a bug injected by tests) is enabled.
fn cursor_after_failure(cursor: FeedPosition) -> FeedPosition {
    let slip = i64::from(Mutant::FeedSkipsOnRetry.is_on()) - i64::from(Mutant::FeedReadTwice.is_on());
    FeedPosition { index: LogIndex(cursor.index.0.saturating_add_signed(slip)), ..cursor }
}
