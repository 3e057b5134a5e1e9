//! The calls that carry the ordered streams. The simulation replaces them with its own network.

use crate::{Mesh, NextHop};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rollcall_contracts::CallError;
use rollcall_proto::Kind;
use rollcall_types::NodeId;
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::watch;

/// The id of the ordered call queue that all stream batches use, so that the receiver handles them in order.
const STREAM_LANE: u32 = u32::MAX;

/// Resolves to the peer's encoded acknowledgement of a batch.
pub type PendingBatch = BoxFuture<'static, Result<Bytes, CallError>>;

/// Sends the batches of [`crate::OutgoingStreams`].
pub trait StreamTransport: Send + Sync + 'static {
    /// Subscribes to the reachable peers and the next hop to each.
    fn next_hops(&self) -> watch::Receiver<BTreeMap<NodeId, NextHop>>;

    /// Sends a batch after all earlier ones. On an error, nothing was sent.
    fn send_batch(&self, to: NodeId, batch: Bytes, timeout: Duration) -> Result<PendingBatch, CallError>;
}

impl StreamTransport for Mesh {
    fn next_hops(&self) -> watch::Receiver<BTreeMap<NodeId, NextHop>> {
        self.next_hops_watch()
    }

    fn send_batch(&self, to: NodeId, batch: Bytes, timeout: Duration) -> Result<PendingBatch, CallError> {
        Ok(Box::pin(self.begin_call(to, Kind::Stream as u32, 0, STREAM_LANE, batch, timeout)?.wait()))
    }
}
