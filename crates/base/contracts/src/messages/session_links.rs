//! The transport for moving sessions between nodes. It carries opaque bytes; the broker defines the protocol.

use crate::CallError;
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_types::NodeId;
use std::time::Duration;

/// Sends session requests to the brokers of other nodes over the mesh.
#[async_trait]
pub trait SessionLinks: Send + Sync + 'static {
    fn local_node_id(&self) -> NodeId;

    /// Returns the other nodes that are serving or about to serve.
    fn live_peers(&self) -> Vec<NodeId>;

    /// Returns true if the node is believed to be reachable.
    fn is_reachable(&self, _node: NodeId) -> bool {
        true
    }

    /// Sends a request to a node's broker and waits for the response.
    async fn send_request(&self, node: NodeId, request: Bytes, within: Duration) -> Result<Bytes, CallError>;

    /// Waits until the node has accepted every message that this node queued for it before the call, or has stopped
    /// serving.
    async fn flush(&self, node: NodeId);
}
