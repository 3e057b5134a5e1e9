//! Delivers the wills that are already due before this node adds a route.
//!
//! With filtered feeds, a reconnect does not wait for a node without a matching route. If that node lags behind the feed,
//! its new subscriber would receive the retained "online" and then the older will.

use crate::{
    peers::PeerClient, resources::Resources, rounds::Rounds, subscriptions::Subscriptions,
    wills::progress::WillProgress,
};
use futures_util::future::{BoxFuture, join_all};
use rollcall_contracts::{CallError, PresenceStore, ScaleOut, mutants::Mutant};
use rollcall_types::{FeedPosition, LogIndex, NodeId, PartitionId};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// After this time, the replicas are queried one by one. A partition without a quorum must not prevent subscriptions.
const READ_POINT_TIMEOUT: Duration = Duration::from_millis(500);
/// After this time, the feed's end is queried again, because the only replica that had reached it may have failed.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Reads all feeds to their current end. Concurrent callers share one round.
pub(crate) struct FeedCatchUp {
    store: Arc<dyn PresenceStore>,
    scale_out: Arc<ScaleOut>,
    peers: PeerClient,
    subscriptions: Arc<Subscriptions>,
    progress: Arc<WillProgress>,
    rounds: Rounds<()>,
    early_routes: AtomicU64,
    /// The value of [`Self::imports`] at the start of the last completed round.
    covered_imports: AtomicU64,
}

impl FeedCatchUp {
    pub(super) fn new(resources: &Resources, progress: Arc<WillProgress>) -> Self {
        FeedCatchUp {
            store: resources.store.clone(),
            scale_out: resources.scale_out.clone(),
            peers: resources.peer_client.clone(),
            subscriptions: resources.subscriptions.clone(),
            progress,
            rounds: Rounds::default(),
            early_routes: AtomicU64::new(0),
            covered_imports: AtomicU64::new(0),
        }
    }

    pub(crate) fn is_needed(&self) -> bool {
        self.scale_out.any_node_may_filter()
            && self.store.partition_count() > 0
            && !Mutant::SubscribesBehindFeed.is_on()
    }

    pub(super) fn record_early_routes(&self) {
        self.early_routes.fetch_add(1, Ordering::SeqCst);
    }

    /// Counts the routes that were added without a round: by a resumed session, or ahead of their subscription.
    fn imports(&self) -> u64 {
        self.subscriptions.route_imports() + self.early_routes.load(Ordering::SeqCst)
    }

    /// Returns false if such a route was added since the last round.
    pub(crate) fn covers_all_routes(&self) -> bool {
        self.covered_imports.load(Ordering::SeqCst) == self.imports()
    }

    /// Waits until this node has read the wills that were due before the call. Returns false on timeout.
    pub(crate) fn run(self: Arc<Self>, max_wait: Duration) -> BoxFuture<'static, bool> {
        let read = self.read_due_wills();
        Box::pin(async move { timeout(max_wait, read).await.is_ok() })
    }

    /// Like [`Self::run`]. The caller sets the timeout.
    pub(super) fn read_due_wills(self: Arc<Self>) -> BoxFuture<'static, ()> {
        // A round that has already started may miss a will that is due now, so wait for a later one.
        let outdated_round = self.rounds.latest();
        Box::pin(async move {
            self.rounds.after(outdated_round, self.read_all()).await;
        })
    }

    async fn read_all(&self) {
        let imports = self.imports();
        let reads: Vec<_> = (0..self.store.partition_count()).map(|id| self.read_to_end(PartitionId(id))).collect();
        join_all(reads).await;
        self.covered_imports.store(imports, Ordering::SeqCst);
    }

    /// Returns early if no live node has a readable replica. The caller sets the timeout.
    async fn read_to_end(&self, partition: PartitionId) {
        let mut end: Option<LogIndex> = None;
        loop {
            let reported = self.query_ends(partition).await;
            if reported.iter().all(|reply| matches!(reply, Ok(None))) {
                return;
            }

            // Use the lowest end that a replica has reported in this attempt or an earlier one.
            end = reported.into_iter().filter_map(|reply| reply.ok().flatten()).chain(end).min();
            if let Some(index) = end {
                // The cursor must pass the position, and it stops at the end of the entry.
                let read = self.progress.wait_for_local(partition, FeedPosition { index, ordinal: u32::MAX - 1 });
                if timeout(READ_TIMEOUT, read).await.is_ok() {
                    return;
                }
            }

            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns the end of the partition's feed. That is the read point if the partition has a quorum, and otherwise the
    /// applied index of each live replica.
    ///
    /// The lowest of those indexes is enough. A client's next connection waits until every live replica has its will,
    /// so that index covers every will that a later message may have replaced.
    async fn query_ends(&self, partition: PartitionId) -> Vec<Result<Option<LogIndex>, CallError>> {
        if let Ok(Ok(index)) = timeout(READ_POINT_TIMEOUT, self.store.read_point(partition)).await {
            return vec![Ok(Some(index))];
        }
        let replicas = self.live_replicas(partition);
        let queries: Vec<_> = replicas.into_iter().map(|node| self.store.applied_index(partition, node)).collect();
        join_all(queries).await
    }

    fn live_replicas(&self, partition: PartitionId) -> Vec<NodeId> {
        let mut replicas = self.store.replicas_of(partition);
        if let Some(links) = self.peers.links.as_deref() {
            let live = links.live_peers();
            replicas.retain(|node| *node == links.local_node_id() || live.contains(node));
        }
        replicas
    }
}
