//! Tracks how far the nodes have delivered the due wills of each feed. Each node reads the feeds at its own pace, so
//! without a wait, a client that reconnects at once could publish "online" before its will reaches a subscriber or the
//! retained store.

use crate::peers::{PeerClient, wire::PeerRequest};
use parking_lot::Mutex;
use rollcall_types::{FeedPosition, PartitionId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::watch;

/// Maximum wait for another node to deliver due wills.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
struct PartitionProgress {
    /// This node has delivered all wills before this position.
    read: watch::Sender<FeedPosition>,
    latest_due: Mutex<FeedPosition>,
    /// The other nodes have delivered all wills up to this position, or failed to respond. The lock holder sends the
    /// request on behalf of all waiting CONNECTs.
    flushed: tokio::sync::Mutex<Option<FeedPosition>>,
}

pub(super) struct WillProgress {
    peers: PeerClient,
    partitions: Mutex<BTreeMap<PartitionId, Arc<PartitionProgress>>>,
}

impl WillProgress {
    pub(super) fn new(peers: PeerClient) -> Self {
        WillProgress { peers, partitions: Mutex::default() }
    }

    fn of(&self, partition: PartitionId) -> Arc<PartitionProgress> {
        Arc::clone(self.partitions.lock().entry(partition).or_default())
    }

    pub(super) fn record_read(&self, partition: PartitionId, position: FeedPosition) {
        self.of(partition).read.send_replace(position);
    }

    pub(super) fn record_due(&self, partition: PartitionId, position: FeedPosition) {
        *self.of(partition).latest_due.lock() = position;
    }

    /// Waits until this node has delivered the will at this position. The caller sets the timeout.
    pub(super) async fn wait_for_local(&self, partition: PartitionId, position: FeedPosition) {
        let mut read = self.of(partition).read.subscribe();
        // The sender is never dropped.
        let _ = read.wait_for(|read| *read > position).await;
    }

    /// Waits until all other live nodes have delivered and retained the will at this position.
    pub(super) async fn wait_for_peers(&self, partition: PartitionId, position: FeedPosition) {
        let progress = self.of(partition);
        let mut flushed = progress.flushed.lock().await;
        if *flushed < Some(position) {
            let through = position.max(*progress.latest_due.lock());
            self.peers.broadcast(|_| PeerRequest::FlushWills { partition, through }, FLUSH_TIMEOUT).await;
            *flushed = Some(through);
        }
    }
}
