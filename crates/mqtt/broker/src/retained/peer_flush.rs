//! Lets the other nodes commit their retained wills before a new subscription reads the store.
//!
//! Every node delivers a will without waiting for its commit. A subscription in between would keep the old value.

use crate::{
    peers::{PEER_REQUEST_TIMEOUT, PeerCallResult, PeerClient, call_peer, wire::PeerRequest},
    resources::Resources,
    rounds::Rounds,
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_contracts::PresenceStore;
use rollcall_types::{FeedPosition, NodeId, PartitionId};
use std::{collections::BTreeMap, sync::Arc};

type Positions = BTreeMap<PartitionId, FeedPosition>;

pub(crate) struct PeerFlush {
    peers: PeerClient,
    store: Arc<dyn PresenceStore>,
    rounds: Rounds<()>,
    /// The last retained will that this node has passed in each feed, until its commit is confirmed.
    unconfirmed: Mutex<Positions>,
    /// The end of what this node has skipped in each feed, because it had no route for those wills.
    unread: Mutex<Positions>,
}

impl PeerFlush {
    pub(super) fn new(resources: &Resources) -> Self {
        let (peers, store) = (resources.peer_client.clone(), resources.store.clone());
        PeerFlush { peers, store, rounds: Rounds::default(), unconfirmed: Mutex::default(), unread: Mutex::default() }
    }

    pub(crate) fn record_will(&self, partition: PartitionId, position: FeedPosition) {
        self.unconfirmed.lock().entry(partition).and_modify(|last| *last = position.max(*last)).or_insert(position);
    }

    pub(crate) fn record_unread(&self, partition: PartitionId, through: FeedPosition) {
        self.unread.lock().insert(partition, through);
    }

    /// Call it for a route that may be new, because the skipped wills may match it.
    pub(crate) fn include_unread(&self) {
        let mut unread = self.unread.lock();
        while let Some((partition, through)) = unread.pop_first() {
            self.record_will(partition, through);
        }
    }

    /// Returns the argument for [`Self::wait`], if this new subscription must wait.
    pub(super) fn prepare(&self, filter: &str) -> Option<u64> {
        let must_wait = !filter.starts_with('$') && !self.unconfirmed.lock().is_empty() && self.peers.has_peers();
        must_wait.then(|| self.rounds.latest())
    }

    /// A node that does not reply is skipped, because its failure must not withhold the stored messages.
    pub(super) async fn wait(&self, outdated: u64) {
        let request = async {
            let wills = self.unconfirmed.lock().clone();
            let nodes = self.peers.links.as_ref().map(|links| links.live_peers()).unwrap_or_default();
            let calls: Vec<_> = nodes.into_iter().map(|node| self.flush(node, wills.clone())).collect();
            if !join_all(calls).await.contains(&false) {
                self.unconfirmed.lock().retain(|partition, last| wills.get(partition) != Some(last));
            }
        };
        self.rounds.after(outdated, request).await;
    }

    /// Returns false if the node may still have one of these wills to commit.
    async fn flush(&self, node: NodeId, mut wills: Positions) -> bool {
        wills.retain(|partition, _| self.store.replicas_of(*partition).contains(&node));
        let Some(links) = self.peers.links.as_deref().filter(|_| !wills.is_empty()) else { return true };
        let reply = call_peer(links, node, &PeerRequest::FlushRetained(wills), PEER_REQUEST_TIMEOUT).await;
        !matches!(reply, PeerCallResult::NoReply)
    }
}
