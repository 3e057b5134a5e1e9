//! The sending side of the ordered streams: one stream per peer, built on mesh calls.
//!
//! Several batches are in flight at once. They share one lane, so they arrive in order. If a call fails, all
//! unacknowledged items are retransmitted with the same sequence numbers, and the receiver discards duplicates. If the
//! receiver does not know the stream or lacks earlier state, the stream restarts with its initial items. The route
//! (direct or relayed) may change between batches. Items are opaque to the mesh.

use crate::{
    Mesh,
    limits::{STREAM_BATCHES_UNDER_WAY, STREAM_CALL_WITHIN, STREAM_ITEM_BYTES_MAX, STREAM_PAUSE},
    streams::queue::{NotQueued, Sent, StreamQueue},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesOrdered};
use parking_lot::RwLock;
use prost::Message as _;
use rollcall_proto::{Kind, StreamAck};
use rollcall_types::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// All stream batches use this lane, which keeps them in order.
const STREAM_LANE: u32 = u32::MAX;

/// Provides the items that a peer must receive first whenever a stream starts or restarts.
pub trait StreamOpening: Send + Sync + 'static {
    fn opening(&self, to: NodeId) -> Vec<Bytes>;
}

/// The streams of this node to its peers.
pub struct OutgoingStreams {
    mesh: Arc<Mesh>,
    opening: Arc<dyn StreamOpening>,
    peers: RwLock<BTreeMap<NodeId, Outgoing>>,
    tasks: TaskTracker,
}

struct Outgoing {
    queue: Arc<StreamQueue>,
    stop: CancellationToken,
}

/// The reason why the send loop stopped.
enum Halt {
    /// A call failed, the route changed, or a batch was not fully accepted. Unacknowledged items must be sent again.
    Again,
    /// The receiver requested a new stream.
    StartOver,
}

impl OutgoingStreams {
    #[must_use]
    pub fn new(mesh: Arc<Mesh>, opening: Arc<dyn StreamOpening>) -> Self {
        OutgoingStreams { mesh, opening, peers: RwLock::default(), tasks: TaskTracker::new() }
    }

    /// Opens a stream to each new peer and closes the streams of removed peers. Their queued items fail as
    /// unacknowledged.
    pub fn set_peers(&self, peers: &BTreeSet<NodeId>) {
        let mut open = self.peers.write();
        open.retain(|peer, outgoing| {
            let stays = peers.contains(peer);
            if !stays {
                outgoing.end();
            }
            stays
        });
        for &peer in peers {
            open.entry(peer).or_insert_with(|| {
                let (queue, stop) = (Arc::new(StreamQueue::new()), CancellationToken::new());
                let run = run(Arc::clone(&self.mesh), Arc::clone(&self.opening), peer, Arc::clone(&queue));
                let stopped = stop.clone();
                self.tasks.spawn(async move { stopped.run_until_cancelled(run).await });
                Outgoing { queue, stop }
            });
        }
    }

    /// Returns the peers that have an open stream.
    #[must_use]
    pub fn peers(&self) -> BTreeSet<NodeId> {
        self.peers.read().keys().copied().collect()
    }

    /// Queues an item for a peer, waiting for queue capacity. To preserve order, await each call before making the
    /// next.
    ///
    /// # Errors
    /// `NotQueued::Gone` if there is no stream to the peer, or `Full` if the item is too large for a batch.
    pub async fn send(&self, to: NodeId, item: Bytes) -> Result<Sent, NotQueued> {
        self.queue(to, &item)?.push(item).await
    }

    /// Queues an item for a peer, or fails immediately if the queue is full.
    pub fn try_send(&self, to: NodeId, item: Bytes) -> Result<Sent, NotQueued> {
        self.queue(to, &item)?.try_push(item)
    }

    /// Queues an item without tracking its acknowledgement, or fails immediately if the queue is full.
    pub fn try_send_without_receipt(&self, to: NodeId, item: Bytes) -> Result<(), NotQueued> {
        self.queue(to, &item)?.try_push_without_receipt(item)
    }

    /// Returns the number of items that the peer has not acknowledged.
    #[must_use]
    pub fn backlog(&self, to: NodeId) -> usize {
        self.peers.read().get(&to).map_or(0, |outgoing| outgoing.queue.len())
    }

    /// Closes all streams. Queued items fail as unacknowledged.
    pub async fn shutdown(&self) {
        self.set_peers(&BTreeSet::new());
        self.tasks.close();
        self.tasks.wait().await;
    }

    fn queue(&self, to: NodeId, item: &Bytes) -> Result<Arc<StreamQueue>, NotQueued> {
        if item.len() > STREAM_ITEM_BYTES_MAX {
            return Err(NotQueued::Full);
        }
        self.peers.read().get(&to).map(|outgoing| Arc::clone(&outgoing.queue)).ok_or(NotQueued::Gone)
    }
}

impl Outgoing {
    fn end(&self) {
        self.stop.cancel();
        self.queue.end();
    }
}

impl Drop for OutgoingStreams {
    fn drop(&mut self) {
        self.peers.get_mut().values().for_each(Outgoing::end);
    }
}

async fn run(mesh: Arc<Mesh>, opening: Arc<dyn StreamOpening>, peer: NodeId, queue: Arc<StreamQueue>) {
    let mut ways = mesh.reached_watch();
    let start_over = || queue.start_over(rand::random(), opening.opening(peer));
    start_over();
    loop {
        let Ok(way) = ways.wait_for(|ways| ways.contains_key(&peer)).await.map(|ways| ways.get(&peer).copied()) else {
            return;
        };
        let changed = async { ways.wait_for(|ways| ways.get(&peer).copied() != way).await.is_ok() };
        let halt = tokio::select! {
            halt = send(&mesh, peer, &queue) => halt,
            // Calls in flight on the old route may never receive a response.
            exists = changed => if exists { Halt::Again } else { return },
        };
        match halt {
            Halt::StartOver => {
                // Delay the restart, because the receiver may lack state from another source and repeats its request
                // until that arrives.
                tokio::time::sleep(STREAM_PAUSE).await;
                start_over();
            }
            Halt::Again => {
                tokio::time::sleep(STREAM_PAUSE).await;
                queue.rewind();
            }
        }
    }
}

/// Sends batches until a retransmission or a restart is needed.
async fn send(mesh: &Mesh, peer: NodeId, queue: &StreamQueue) -> Halt {
    let mut under_way = FuturesOrdered::new();
    loop {
        while under_way.len() < STREAM_BATCHES_UNDER_WAY
            && let Some((batch, behind)) = queue.next_batch()
        {
            let payload = Bytes::from(batch.encode_to_vec());
            match mesh.begin_call(peer, Kind::Stream as u32, 0, STREAM_LANE, payload, STREAM_CALL_WITHIN) {
                Ok(answer) => under_way.push_back(async move { (behind, answer.wait().await) }),
                Err(_) => return Halt::Again,
            }
        }
        let has_room = under_way.len() < STREAM_BATCHES_UNDER_WAY;
        let (behind, outcome) = tokio::select! {
            Some(answered) = under_way.next() => answered,
            () = queue.filled.notified(), if has_room => continue,
        };
        let ack = match outcome.map(StreamAck::decode) {
            Ok(Ok(ack)) => ack,
            Ok(Err(_)) | Err(_) => return Halt::Again,
        };
        queue.taken_before(ack.next, ack.answers, &ack.slow);
        if ack.start_over {
            queue.peer_has(ack.stream);
            return Halt::StartOver;
        }
        if ack.next < behind {
            return Halt::Again;
        }
    }
}
