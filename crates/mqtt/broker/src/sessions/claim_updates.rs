//! Tracks how far the partition feeds have delivered claims, so that a CONNECT can wait for its own.

use parking_lot::Mutex;
use rollcall_types::{Epoch, PartitionId};
use std::collections::BTreeMap;
use tokio::sync::watch;

/// Tracks how far the feeds have delivered claims.
#[derive(Default)]
pub struct ClaimTracker {
    /// The epoch of the latest claim seen in each partition's feed; `None` before the first.
    latest_epochs: Mutex<BTreeMap<PartitionId, watch::Sender<Option<Epoch>>>>,
}

impl ClaimTracker {
    /// Records that the feed has delivered or skipped all claims up to this epoch.
    pub fn record_passed(&self, partition: PartitionId, epoch: Epoch) {
        self.latest_epochs.lock().entry(partition).or_default().send_modify(|last| *last = Some(epoch).max(*last));
    }

    /// Waits until the feed has delivered a claim that this process made. The caller sets the timeout.
    pub(crate) async fn wait_for_own_claim(&self, partition: PartitionId, epoch: Epoch) {
        let mut last = self.latest_epochs.lock().entry(partition).or_default().subscribe();
        // The sender is never dropped.
        let _ = last.wait_for(|last| *last >= Some(epoch)).await;
    }
}
