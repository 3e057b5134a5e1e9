//! Delivers the wills that are already due before this node adds a route.
//!
//! With filtered feeds, a reconnect does not wait for a node without a matching route. If that node lags behind the feed,
//! its new subscriber would receive the retained "online" and then the older will.

use crate::wills::progress::WillProgress;
use futures_util::future::{BoxFuture, join_all};
use rollcall_contracts::{PresenceStore, ScaleOut, mutants::Mutant};
use rollcall_types::{FeedPosition, PartitionId};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{sync::Mutex, time::timeout};

/// It outlasts a read from a replica that hangs. A partition without a quorum must not prevent subscriptions.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads all feeds to their current end. Concurrent callers share one round.
pub(crate) struct FeedCatchUp {
    store: Arc<dyn PresenceStore>,
    scale_out: Arc<ScaleOut>,
    progress: Arc<WillProgress>,
    rounds_started: AtomicU64,
    last_completed: Mutex<u64>,
}

impl FeedCatchUp {
    pub(super) fn new(store: Arc<dyn PresenceStore>, scale_out: Arc<ScaleOut>, progress: Arc<WillProgress>) -> Self {
        FeedCatchUp { store, scale_out, progress, rounds_started: AtomicU64::new(0), last_completed: Mutex::new(0) }
    }

    pub(crate) fn is_needed(&self) -> bool {
        self.scale_out.any_node_may_filter()
            && self.store.partition_count() > 0
            && !Mutant::SubscribesBehindFeed.is_on()
    }

    /// Waits until this node has read the wills that were due before the call, or until the timeout.
    pub(crate) fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        let outdated = self.rounds_started.load(Ordering::SeqCst);
        Box::pin(async move {
            if timeout(CATCH_UP_TIMEOUT, self.complete_round_after(outdated)).await.is_err() {
                tracing::debug!("adding a subscription although a feed has not caught up");
            }
        })
    }

    async fn complete_round_after(&self, outdated: u64) {
        let mut last_completed = self.last_completed.lock().await;
        if *last_completed <= outdated {
            let round = self.rounds_started.fetch_add(1, Ordering::SeqCst) + 1;
            let reads: Vec<_> = (0..self.store.partition_count()).map(|id| self.read_to_end(PartitionId(id))).collect();
            join_all(reads).await;
            *last_completed = round;
        }
    }

    async fn read_to_end(&self, partition: PartitionId) {
        if let Ok(index) = self.store.read_point(partition).await {
            // The cursor must pass the position, and it stops at the end of the entry.
            self.progress.wait_for_local(partition, FeedPosition { index, ordinal: u32::MAX - 1 }).await;
        }
    }
}
