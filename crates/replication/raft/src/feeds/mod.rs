//! Serves the feeds of all partitions to readers on this node. Recent entries come from an in-memory window, older ones
//! from the local replica or a peer. Readers can also request the quorum-confirmed end position of each feed.

mod audience;
mod filter;
#[cfg(test)]
mod filter_test;
pub(crate) mod follower;
mod index;
pub(crate) mod reads;
pub(crate) mod window;

use crate::{
    config::{CONFIRMATIONS_WAITING_MAX, FEED_CATCH_UP_TIMEOUT, FEED_LINGER, FEED_RETRY_DELAY, FEED_WINDOW_ENTRIES},
    feed_sink::FeedSink,
    feeds::{
        filter::FeedFilter,
        reads::{FeedRead, FeedReadLimits},
        window::{FeedWindow, WindowRead},
    },
    groups::Groups,
    reads::presence_reads::{PartitionQuery, PresenceReads},
};
use async_trait::async_trait;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_contracts::{FeedBatch, FeedError, FeedMetadata, FeedRoutes, LeaseGate, PresenceFeeds, StatusError};
use rollcall_presence::FeedEntry;
use rollcall_proto::{ReadFeedReply, ReadFeedRequest};
use rollcall_types::{Epoch, FeedPosition, NodeId, NodeName, PartitionId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{
        mpsc::{self, error::TrySendError},
        oneshot, watch,
    },
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

type ConfirmedPositions = Vec<Result<FeedPosition, StatusError>>;

/// Implements [`PresenceFeeds`] on top of the Raft groups.
pub struct Feeds {
    groups: Arc<Groups>,
    windows: BTreeMap<PartitionId, Mutex<FeedWindow>>,
    filters: BTreeMap<PartitionId, FeedFilter>,
    /// A counter that changes whenever new entries may be available.
    updates: watch::Sender<u64>,
    /// Sends requests to the task that confirms feed positions with a quorum.
    confirm_requests: mpsc::Sender<oneshot::Sender<ConfirmedPositions>>,
    stop: CancellationToken,
}

impl Feeds {
    /// Returns the feeds and a background task that the caller must run.
    pub(crate) fn new(
        groups: Arc<Groups>,
        reads: PresenceReads,
        stop: CancellationToken,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let partitions: Vec<_> = (0..groups.topology().partitions).map(PartitionId).collect();
        let windows = partitions.iter().map(|partition| (*partition, Mutex::default())).collect();
        let filters = partitions.iter().map(|id| (*id, FeedFilter::new(Arc::clone(&groups), *id))).collect();
        let (confirm_requests, asked) = mpsc::channel(CONFIRMATIONS_WAITING_MAX);
        let run = confirm_in_batches(reads, partitions, asked);
        (Feeds { groups, windows, filters, updates: watch::Sender::new(0), confirm_requests, stop }, run)
    }

    /// Returns up to `limit` entries after the cursor from the in-memory window, without contacting a replica. Returns
    /// `None` if the cursor is before the start of the window.
    #[must_use]
    pub fn read_cached(&self, partition: PartitionId, cursor: FeedPosition, limit: usize) -> Option<FeedRead> {
        match self.windows.get(&partition)?.lock().read_after(cursor, limit) {
            WindowRead::Entries(entries, last) => Some(FeedRead::unfiltered(entries, last)),
            WindowRead::BeforeWindow => None,
        }
    }

    /// Returns the position up to which this node has read the feed, or `None` if it has not started.
    #[must_use]
    pub fn cached_end(&self, partition: PartitionId) -> Option<FeedPosition> {
        self.windows.get(&partition)?.lock().end()
    }

    /// Indexes the entries of a partition's local replica by their readers, until the future is dropped.
    pub(crate) async fn run_filter(
        self: Arc<Self>,
        partition: PartitionId,
        routes: Arc<dyn FeedRoutes>,
        lease: Arc<dyn LeaseGate>,
    ) {
        if let Some(filter) = self.filters.get(&partition) {
            filter.run(&*routes, &*lease).await;
        }
    }

    /// Serves a peer's feed read from the local replica.
    pub(crate) async fn handle_peer_request(
        &self,
        partition: PartitionId,
        request: &ReadFeedRequest,
    ) -> Result<ReadFeedReply, String> {
        let (cursor, limits, filter) = reads::decode_request(&self.groups, request);
        let read = match (self.filters.get(&partition), filter, cursor) {
            (Some(feed), Some(filter), Some(cursor)) => feed.read(filter, cursor, limits).await,
            _ => reads::read_local(&self.groups, partition, cursor, limits, FEED_LINGER).await,
        };
        let read = read.ok_or_else(|| format!("partition {partition} has no replica on this node"))?;
        reads::encode_reply(&read).map_err(|e| e.to_string())
    }

    fn update_window(&self, partition: PartitionId, change: impl FnOnce(&mut FeedWindow)) {
        if let Some(window) = self.windows.get(&partition) {
            change(&mut window.lock());
        }
    }

    fn wake_readers(&self) {
        self.updates.send_modify(|turn| *turn = turn.wrapping_add(1));
    }

    /// Reads all partitions once and concurrently, without waiting for new entries.
    async fn read_all_partitions(&self, after: &[FeedPosition], limit: usize) -> Result<FeedBatch, FeedError> {
        let each = limit.div_ceil(after.len().max(1)).max(1);
        let looks = after.iter().zip(0..).map(|(cursor, place)| self.read_partition(PartitionId(place), *cursor, each));
        let mut batch = FeedBatch { through: after.to_vec(), ..FeedBatch::default() };
        for ((through, place), seen) in batch.through.iter_mut().zip(0..).zip(join_all(looks).await) {
            let partition = PartitionId(place);
            match seen? {
                Some((entries, reached)) => {
                    batch.entries.extend(entries.into_iter().map(|entry| (partition, entry)));
                    *through = reached.max(*through);
                }
                None => batch.unavailable.push(partition),
            }
        }

        Ok(batch)
    }

    /// Reads one partition's feed from the in-memory cache or from a replica. Returns `None` if no replica responded.
    async fn read_partition(
        &self,
        partition: PartitionId,
        cursor: FeedPosition,
        limit: usize,
    ) -> Result<Option<(Vec<Arc<FeedEntry>>, FeedPosition)>, FeedError> {
        let at_hand = self.windows.get(&partition).map(|window| window.lock().read_after(cursor, limit));
        if let Some(WindowRead::Entries(entries, through)) = at_hand {
            return Ok(Some((entries, through)));
        }

        let patience = FeedReadLimits { max_entries: limit, max_wait: FEED_CATCH_UP_TIMEOUT };
        match reads::read(&self.groups, partition, Some(cursor), patience).await {
            Some(read) if read.gap => Err(FeedError::Gone(partition)),
            Some(read) => Ok(Some((read.entries, read.last))),
            None => Ok(None),
        }
    }
}

/// Obtains the quorum-confirmed end position of each feed, with one set of queries for all waiting callers. A caller
/// that arrives while the queries are in flight waits for the next set.
///
/// This is a separate task because an event stream whose consumer stops reading can stall at any await point, and must
/// not block the other callers.
async fn confirm_in_batches(
    reads: PresenceReads,
    partitions: Vec<PartitionId>,
    mut asked: mpsc::Receiver<oneshot::Sender<ConfirmedPositions>>,
) {
    while let Some(first) = asked.recv().await {
        let mut waiting = vec![first];
        waiting.extend(std::iter::from_fn(|| asked.try_recv().ok()));

        let ask = |partition: &PartitionId| {
            // A status query for no clients still returns the replica's applied index at a read point.
            let asking = reads.query(*partition, PartitionQuery::Statuses(Vec::new()));
            async move { asking.await.map(|seen| FeedPosition::end_of_entry(seen.index)) }
        };

        let answers: ConfirmedPositions = join_all(partitions.iter().map(ask)).await;
        for reply in waiting {
            // The send fails only if the caller has stopped waiting.
            let _gone = reply.send(answers.clone());
        }
    }
}

#[async_trait]
impl PresenceFeeds for Feeds {
    fn feeds(&self) -> Option<FeedMetadata> {
        let cluster = self.groups.cluster().replica().read();
        let facts = cluster.state.settings()?;
        Some(FeedMetadata { history: facts.cluster_id.clone(), partitions: self.groups.topology().partitions })
    }

    async fn next(&self, after: &[FeedPosition], limit: usize, within: Duration) -> Result<FeedBatch, FeedError> {
        self.groups.check_queries_allowed().map_err(|_| FeedError::NotReady)?;

        let until = Instant::now() + within;
        let _unfiltered = self.groups.feed_demands.all_unfiltered();
        let mut updates = self.updates.subscribe();
        let mut cursors = after.to_vec();
        loop {
            updates.borrow_and_update();

            let batch = self.read_all_partitions(&cursors, limit).await?;
            let now = Instant::now();
            if !batch.entries.is_empty() || now >= until {
                return Ok(batch);
            }

            cursors.clone_from(&batch.through);
            let again = if batch.unavailable.is_empty() { until } else { until.min(now + FEED_RETRY_DELAY) };
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return Err(FeedError::NotReady),
                _ = timeout_at(again, updates.changed()) => {}
            }

            if !batch.unavailable.is_empty() && Instant::now() >= again {
                // Return early, so that the reader learns that some partitions cannot be read.
                return Ok(FeedBatch { through: cursors, ..batch });
            }
        }
    }

    async fn committed_positions(&self) -> ConfirmedPositions {
        if let Err(error) = self.groups.check_queries_allowed() {
            return vec![Err(error)];
        }

        let refused = |why| self.windows.keys().map(|_| Err(why)).collect();
        let (reply, answer) = oneshot::channel();
        match self.confirm_requests.try_send(reply) {
            Ok(()) => answer.await.unwrap_or_else(|_| refused(StatusError::NotReady)),
            Err(TrySendError::Full(_)) => refused(StatusError::Busy),
            Err(TrySendError::Closed(_)) => refused(StatusError::NotReady),
        }
    }

    fn name_of(&self, node: NodeId) -> Option<NodeName> {
        self.groups.name_of(node)
    }
}

impl FeedSink for Feeds {
    fn on_entries(&self, partition: PartitionId, entries: &[Arc<FeedEntry>]) {
        self.update_window(partition, |window| window.push(entries, FEED_WINDOW_ENTRIES));
        self.wake_readers();
    }

    fn on_gap(&self, partition: PartitionId, _until: FeedPosition) {
        self.update_window(partition, FeedWindow::reset);
        self.wake_readers();
    }

    fn on_start(&self, partition: PartitionId, at: FeedPosition) {
        self.on_gap(partition, at);
    }

    fn on_skipped(&self, partition: PartitionId, through: FeedPosition, _: Option<Epoch>) {
        self.update_window(partition, |window| {
            window.reset();
            window.advance_to(through);
        });
        self.wake_readers();
    }

    fn on_progress(&self, partition: PartitionId, position: FeedPosition) {
        // Readers are not woken, because there are no new entries.
        self.update_window(partition, |window| window.advance_to(position));
    }
}
