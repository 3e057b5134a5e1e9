//! Makes a new subscription wait for the commit of the retained messages that were delivered before it.
//!
//! Every node delivers a will without waiting for its commit, and a publish is routed if its commit stalls. A
//! subscription in between would keep the old value. Nodes learn of wills from the feeds, and of stalls from each other.

use crate::{
    order_timeouts::OrderWait,
    peers::{
        PEER_REQUEST_TIMEOUT, PeerCallResult, PeerClient, RETRY_DELAY, call_peer,
        wire::{PeerReply, PeerRequest},
    },
    resources::Resources,
    rounds::Rounds,
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_contracts::{PresenceStore, SessionLinks};
use rollcall_presence::{OwedSelection, WillRecipient};
use rollcall_types::{FeedPosition, NodeId, PartitionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;

/// Covers the fence of a failed node and an election. A partition without a quorum must not withhold all other topics.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a message whose commit has stalled waits for the other nodes to know that.
const STALL_REPORT_TIMEOUT: Duration = Duration::from_millis(25);

type Positions = BTreeMap<PartitionId, FeedPosition>;

/// What may have been delivered without being committed.
#[derive(Clone, Default)]
struct Unconfirmed {
    /// The last retained will that this node has passed in each feed.
    wills: Positions,
    /// The number of stalls that each node has reported.
    stalls: BTreeMap<NodeId, u64>,
    /// True if the last flush timed out. Until one succeeds, each makes only a short attempt.
    is_overdue: bool,
}

pub(crate) struct PeerFlush {
    peers: PeerClient,
    store: Arc<dyn PresenceStore>,
    rounds: Rounds<()>,
    pub(crate) stall_reports: Rounds<()>,
    report_tasks: TaskTracker,
    unconfirmed: Mutex<Unconfirmed>,
    /// The end of what this node has skipped in each feed, because it had no route for those wills.
    unread: Mutex<Positions>,
}

impl PeerFlush {
    pub(super) fn new(resources: &Resources) -> Self {
        PeerFlush {
            peers: resources.peer_client.clone(),
            store: resources.store.clone(),
            rounds: Rounds::default(),
            stall_reports: Rounds::default(),
            report_tasks: TaskTracker::new(),
            unconfirmed: Mutex::default(),
            unread: Mutex::default(),
        }
    }

    pub(crate) fn record_will(&self, partition: PartitionId, position: FeedPosition) {
        let wills = &mut self.unconfirmed.lock().wills;
        wills.entry(partition).and_modify(|last| *last = position.max(*last)).or_insert(position);
    }

    pub(crate) fn record_stall(&self, node: NodeId) {
        *self.unconfirmed.lock().stalls.entry(node).or_default() += 1;
    }

    pub(crate) fn record_unread(&self, partition: PartitionId, through: FeedPosition) {
        self.unread.lock().insert(partition, through);
    }

    /// Call it for a route that may be new, because the skipped wills may match it.
    pub(crate) fn include_skipped_wills(&self) {
        let mut unread = self.unread.lock();
        while let Some((partition, through)) = unread.pop_first() {
            self.record_will(partition, through);
        }
    }

    /// Call it before an uncommitted message is routed. `outdated` was the latest report when the message was queued.
    pub(crate) async fn report_stall(&self, outdated: u64) {
        let Some(links) = self.peers.links.as_deref() else { return };
        let report = async {
            let peers = self.peers.clone();
            let request = PeerRequest::RetainedStalled(links.local_node_id());
            // A slow node must still get the report.
            let replies = self.report_tasks.spawn(async move { peers.request_all(&request).await });
            if timeout(STALL_REPORT_TIMEOUT, replies).await.is_err() {
                OrderWait::RetainedStallReport.record_timeout();
            }
        };
        self.stall_reports.after(outdated, report).await;
    }

    /// Returns the argument for [`Self::wait`], if this new subscription must wait.
    pub(super) fn prepare(&self, filter: &str) -> Option<u64> {
        let Unconfirmed { wills, stalls, .. } = &*self.unconfirmed.lock();
        let is_confirmed = wills.is_empty() && stalls.is_empty();
        if is_confirmed || filter.starts_with('$') || self.peers.links.is_none() {
            return None;
        }

        Some(self.rounds.latest())
    }

    /// Waits until the unconfirmed messages are committed, or the flush times out. Concurrent callers share one flush,
    /// which must have started after the round `outdated`.
    pub(super) async fn wait(&self, outdated: u64) {
        let Some(links) = self.peers.links.as_deref() else { return };
        let flush_round = async {
            let snapshot = self.unconfirmed.lock().clone();
            let flush_timeout = if snapshot.is_overdue { PEER_REQUEST_TIMEOUT } else { FLUSH_TIMEOUT };
            let is_overdue = timeout(flush_timeout, self.flush(links, &snapshot)).await.is_err();
            if is_overdue {
                OrderWait::RetainedFlush.record_timeout();
            }

            let mut unconfirmed = self.unconfirmed.lock();
            unconfirmed.is_overdue = is_overdue;

            // Entries that have changed during the flush stay unconfirmed.
            if !is_overdue {
                unconfirmed.wills.retain(|partition, last| snapshot.wills.get(partition) != Some(last));
                unconfirmed.stalls.retain(|node, count| snapshot.stalls.get(node) != Some(count));
            } else if !snapshot.is_overdue {
                tracing::warn!("recent retained messages are still not committed; new subscriptions may miss them");
            }
        };
        self.rounds.after(outdated, flush_round).await;
    }

    /// Waits until this node's replicas owe the store none of these wills, and returns their partitions.
    pub(crate) async fn wait_for_own_replicas(&self, wills: &Positions) -> Vec<PartitionId> {
        let mut confirmed = Vec::new();
        for (partition, through) in wills {
            let selection = OwedSelection::Through(WillRecipient::RetainedStore, *through);
            if self.store.wait_for_owed_wills(*partition, selection).await {
                confirmed.push(*partition);
            }
        }

        confirmed
    }

    /// One replica of each partition must confirm its wills. The others must reply or be fenced, because before storage
    /// format 11 only the node that stores a will knows of it. This node's own queues need no flush: a read waits for them.
    async fn flush(&self, links: &dyn SessionLinks, unconfirmed: &Unconfirmed) {
        let Unconfirmed { wills, stalls, .. } = unconfirmed;
        let replicas_of_wills =
            |wills: &Positions| Vec::from_iter(wills.keys().flat_map(|partition| self.store.replicas_of(*partition)));
        let mut nodes_to_ask: BTreeSet<NodeId> =
            replicas_of_wills(wills).into_iter().chain(stalls.keys().copied()).collect();
        let mut wills = wills.clone();
        loop {
            let request = PeerRequest::FlushRetained(wills.clone());
            let live_nodes = Vec::from_iter(links.live_peers().into_iter().filter(|node| nodes_to_ask.contains(node)));
            let calls =
                Vec::from_iter(live_nodes.iter().map(|node| call_peer(links, *node, &request, PEER_REQUEST_TIMEOUT)));
            let replies = join_all(calls).await;

            // The next attempt goes to the nodes that did not confirm, and to the replicas of the remaining wills.
            nodes_to_ask.clear();
            for (node, reply) in live_nodes.into_iter().zip(replies) {
                match reply {
                    PeerCallResult::Replied(PeerReply::RetainedFlushed(confirmed_partitions)) => {
                        wills.retain(|partition, _| !confirmed_partitions.contains(partition))
                    }
                    PeerCallResult::Refused => {}
                    PeerCallResult::Replied(_) | PeerCallResult::NoReply => nodes_to_ask.extend([node]),
                }
            }

            let confirmed_here = self.wait_for_own_replicas(&wills).await;
            wills.retain(|partition, _| !confirmed_here.contains(partition));
            nodes_to_ask.extend(replicas_of_wills(&wills));

            if nodes_to_ask.is_empty() {
                return;
            }

            sleep(RETRY_DELAY).await;
        }
    }
}
