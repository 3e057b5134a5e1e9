//! Carries session handover calls between brokers over the mesh.

use crate::forwarder::Forwarder;
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_contracts::{CallError, SessionLinks};
use rollcall_proto::Kind;
use rollcall_raft::Groups;
use rollcall_types::NodeId;
use std::{sync::Arc, time::Duration};

/// Implements [`SessionLinks`] with mesh calls.
pub struct MeshSessionLinks {
    /// Provides the mesh and this node's id.
    pub groups: Arc<Groups>,
    /// Lists the live peers and flushes the messages that are being forwarded to them.
    pub forwarder: Arc<Forwarder>,
}

#[async_trait]
impl SessionLinks for MeshSessionLinks {
    fn local_node_id(&self) -> NodeId {
        self.groups.me()
    }

    fn live_peers(&self) -> Vec<NodeId> {
        self.forwarder.live_peers()
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        self.groups.mesh().is_reachable(node)
    }

    async fn send_request(&self, node: NodeId, request: Bytes, within: Duration) -> Result<Bytes, CallError> {
        self.groups.mesh().call(node, Kind::SessionHandover as u32, 0, 0, request, within).await
    }

    async fn flush(&self, node: NodeId) {
        self.forwarder.flush(node).await;
    }
}
