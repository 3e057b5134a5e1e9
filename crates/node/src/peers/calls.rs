//! Dispatches calls from other nodes to the component that handles them.

use crate::{
    membership::{introduction, joining},
    parts::Parts,
};
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_contracts::{PeerCall, PeerHandler};
use rollcall_forwarding::{answer_keep_alive, answer_point_to_point};
use rollcall_proto::Kind;
use rollcall_types::NodeId;
use std::sync::{Arc, OnceLock};

/// Handles calls from other nodes, and rejects them while this node is starting.
pub(crate) struct PeerCalls(pub(crate) Arc<OnceLock<Parts>>);

impl PeerCalls {
    fn parts(&self) -> Result<&Parts, String> {
        self.0.get().ok_or_else(|| "this node is starting".to_owned())
    }
}

#[async_trait]
impl PeerHandler for PeerCalls {
    async fn handle(&self, call: PeerCall) -> Result<Bytes, String> {
        let Parts { member, streams, .. } = self.parts()?;
        match Kind::from_number(call.kind) {
            Some(Kind::PointToPoint) => answer_point_to_point(&member.broker.point_to_point, &call.payload).await,
            Some(Kind::KeepAlive) => answer_keep_alive(&member.broker.clients, &call.payload).await,
            Some(Kind::Stream) => streams.answer(call.from, call.payload),
            _ => member.handle(call).await,
        }
    }

    async fn install_snapshot(&self, from: NodeId, group: u32, head: Bytes, data: Bytes) -> Result<Bytes, String> {
        self.parts()?.member.install_snapshot(from, group, head, data).await
    }

    async fn join(&self, request: Bytes) -> Result<Bytes, String> {
        let replication = &self.parts()?.member.replication;
        match introduction::answer(replication, &request) {
            Some(answer) => answer,
            None => joining::answer(replication, &request).await,
        }
    }
}
