//! Tracks how far the nodes have delivered the due wills of each feed. Each node reads the feeds at its own pace, so
//! without a wait, a client that reconnects at once could publish "online" before its will reaches a subscriber or the
//! retained store.

use crate::{
    peers::{
        PeerCallResult, PeerClient, RETRY_DELAY, call_peer,
        wire::{PeerReply, PeerRequest},
    },
    wills::{pending::DueWill, watermark::Watermark},
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_contracts::{PresenceStore, ScaleOut};
use rollcall_types::{ClientId, FeedPosition, NodeId, PartitionId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::{sleep, timeout},
};

/// The timeout of one request to another node to deliver its due wills.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before due wills are confirmed although no client waits for them.
const CONFIRM_DELAY: Duration = Duration::from_secs(1);
/// The maximum number of concurrent requests about the will of a single client.
const SINGLE_REQUESTS_MAX: usize = 32;

#[derive(Default)]
struct PartitionProgress {
    /// This node has delivered all wills before this position.
    read: watch::Sender<FeedPosition>,
    latest_due: Mutex<FeedPosition>,
    /// The other nodes have delivered all wills up to this position.
    flushed: Watermark,
    /// The same for single nodes.
    flushed_by_node: Mutex<BTreeMap<NodeId, Arc<Watermark>>>,
}

impl PartitionProgress {
    fn advance_due(&self, position: FeedPosition) {
        let mut latest = self.latest_due.lock();
        *latest = position.max(*latest);
    }
}

pub(super) struct WillProgress {
    peers: PeerClient,
    store: Arc<dyn PresenceStore>,
    will_due: Notify,
    single_requests: Semaphore,
    partitions: Mutex<BTreeMap<PartitionId, Arc<PartitionProgress>>>,
}

impl WillProgress {
    pub(super) fn new(peers: PeerClient, store: Arc<dyn PresenceStore>) -> Self {
        WillProgress {
            peers,
            store,
            will_due: Notify::new(),
            single_requests: Semaphore::new(SINGLE_REQUESTS_MAX),
            partitions: Mutex::default(),
        }
    }

    fn of(&self, partition: PartitionId) -> Arc<PartitionProgress> {
        Arc::clone(self.partitions.lock().entry(partition).or_default())
    }

    pub(super) fn record_read(&self, partition: PartitionId, position: FeedPosition) {
        self.of(partition).read.send_replace(position);
    }

    pub(super) fn record_due(&self, partition: PartitionId, position: FeedPosition) {
        self.of(partition).advance_due(position);
        self.will_due.notify_one();
    }

    /// Waits until this node has delivered the will at this position. The caller sets the timeout.
    pub(super) async fn wait_for_local(&self, partition: PartitionId, position: FeedPosition) {
        let mut read = self.of(partition).read.subscribe();
        if *read.borrow() <= position {
            self.store.request_feed(partition, position);
        }
        // The sender is never dropped.
        let _ = read.wait_for(|read| *read > position).await;
    }

    /// Waits until all other live nodes have delivered and retained the will. The caller sets the timeout.
    pub(super) async fn wait_for_peers(&self, client_id: &ClientId, will: &DueWill) {
        self.wait_for(None, (will.partition, will.position), client_id, &will.topic).await;
    }

    /// Like [`Self::wait_for_peers`], for these nodes only.
    pub(super) async fn wait_for_nodes(
        &self,
        nodes: &[NodeId],
        will: (PartitionId, FeedPosition),
        client_id: &ClientId,
        topic: &str,
    ) {
        // This node's feed may have skipped the will. The next shared request must cover it.
        self.of(will.0).advance_due(will.1);
        let waits: Vec<_> = nodes.iter().map(|node| self.wait_for(Some(*node), will, client_id, topic)).collect();
        join_all(waits).await;
    }

    pub(super) fn is_flushed(&self, node: NodeId, partition: PartitionId, position: FeedPosition) -> bool {
        self.of(partition).flushed_by_node.lock().get(&node).is_some_and(|flushed| flushed.has_reached(position))
    }

    /// Waits for one other node, or for all of them.
    async fn wait_for(
        &self,
        only: Option<NodeId>,
        (partition, through): (PartitionId, FeedPosition),
        client_id: &ClientId,
        topic: &str,
    ) {
        // The shared request also waits for other clients' wills, which may need a group that has no quorum.
        let single = async {
            loop {
                sleep(FLUSH_TIMEOUT).await;

                let _permit = self.single_requests.acquire().await;
                let client_id = client_id.clone();
                let topic = topic.to_owned();
                if self.request_flush(only, PeerRequest::FlushWill { partition, through, client_id, topic }).await {
                    break;
                }
            }
        };

        tokio::select! {
            biased;
            () = self.flush_peers(only, partition, through) => {}
            () = single => {}
        }
    }

    /// Returns when feeds become filtered, because only the nodes that a reconnect needs are flushed from then on.
    pub(super) async fn confirm_continuously(&self, scale_out: &ScaleOut) {
        loop {
            self.will_due.notified().await;
            sleep(CONFIRM_DELAY).await;

            if scale_out.has_filtered_feeds() {
                return;
            }

            let due: Vec<_> = self.partitions.lock().iter().map(|(id, one)| (*id, *one.latest_due.lock())).collect();
            let flushes =
                join_all(due.into_iter().map(|(partition, through)| self.flush_peers(None, partition, through)));
            if timeout(FLUSH_TIMEOUT, flushes).await.is_err() {
                self.will_due.notify_one();
            }
        }
    }

    async fn flush_peers(&self, only: Option<NodeId>, partition: PartitionId, position: FeedPosition) {
        let progress = self.of(partition);
        let flush = || async {
            let through = position.max(*progress.latest_due.lock());
            self.request_flush(only, PeerRequest::FlushWills { partition, through }).await.then_some(through)
        };
        let of_node = only.map(|node| Arc::clone(progress.flushed_by_node.lock().entry(node).or_default()));
        of_node.as_deref().unwrap_or(&progress.flushed).wait_for(position, RETRY_DELAY, flush).await;
    }

    /// Returns true if each addressed node has confirmed the request or is no longer live.
    async fn request_flush(&self, only: Option<NodeId>, request: PeerRequest) -> bool {
        let (Some(links), request) = (self.peers.links.as_deref(), &request) else { return true };
        let confirms = |node| async move {
            match call_peer(links, node, request, FLUSH_TIMEOUT).await {
                PeerCallResult::Replied(reply) => reply == PeerReply::Flushed,
                // A node that is starting has no wills.
                PeerCallResult::Refused => true,
                PeerCallResult::NoReply => !links.live_peers().contains(&node),
            }
        };

        let mut nodes = links.live_peers();
        nodes.retain(|node| only.is_none_or(|only| only == *node));
        !join_all(nodes.into_iter().map(confirms)).await.contains(&false)
    }
}
