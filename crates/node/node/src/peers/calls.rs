//! Dispatches calls from other nodes to the component that handles them.

use crate::{clear_text, components::Components};
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_contracts::{IncomingSnapshot, PeerCall, PeerHandler};
use rollcall_forwarding::{handle_keep_alive_change, handle_point_to_point};
use rollcall_integration::{handle_egress_request, handle_test_request};
use rollcall_operations::membership::{joining, rejoin};
use rollcall_proto::Kind;
use rollcall_types::NodeId;
use std::sync::{Arc, OnceLock};

/// Handles calls from other nodes, and rejects them while this node is starting.
pub(crate) struct PeerCallDispatcher(pub(crate) Arc<OnceLock<Components>>);

impl PeerCallDispatcher {
    fn components(&self) -> Result<&Components, String> {
        self.0.get().ok_or_else(|| "this node is starting".to_owned())
    }
}

#[async_trait]
impl PeerHandler for PeerCallDispatcher {
    async fn handle(&self, call: PeerCall) -> Result<Bytes, String> {
        let Components {
            member,
            streams,
            alarms,
            archive,
            nodes,
            statistics,
            rebalancer,
            spool_space,
            integration,
            admission,
            ..
        } = self.components()?;

        match Kind::from_number(call.kind) {
            Some(Kind::PointToPoint) => handle_point_to_point(&member.broker.point_to_point, &call.payload).await,
            Some(Kind::KeepAlive) => handle_keep_alive_change(&member.broker.data_plane, &call.payload).await,
            Some(Kind::Stream) => streams.handle_batch(call.from, call.payload),
            Some(Kind::Alarms) => alarms.handle_peer_request(),
            Some(Kind::Statistics) => statistics.handle_peer_request(),
            Some(Kind::MonitoringArchive) => archive.handle_peer_request(&call.payload),
            Some(Kind::NodeStatus) => nodes.handle_status_request(),
            Some(Kind::NodeSettings) => nodes.handle_settings_request(),
            Some(Kind::Rebalance) => rebalancer.handle_peer_request(&call.payload).await,
            Some(Kind::RuleCounts) => integration.encode_rule_counts().map(Bytes::from),
            Some(Kind::Egress) => handle_egress_request(integration, call.from, &call.payload).await.map(Bytes::from),
            Some(Kind::ConnectionTest) => handle_test_request(integration, &call.payload).await.map(Bytes::from),
            Some(Kind::SpoolSpace) => spool_space.handle_peer_request(),
            Some(Kind::LoginVerifiers) => Ok(admission.verifiers().external().respond(&call.payload).into()),
            _ => member.handle(call).await,
        }
    }

    async fn receive_snapshot(
        &self,
        from: NodeId,
        group: u32,
        head: Bytes,
        content: &mut dyn IncomingSnapshot,
    ) -> Result<Bytes, String> {
        self.components()?.member.receive_snapshot(from, group, head, content).await
    }

    async fn join(&self, request: Bytes) -> Result<Bytes, String> {
        let components = self.components()?;
        let replication = &components.member.replication;
        match rejoin::handle_rejoin_request(replication, &request) {
            Some(answer) => answer,
            None => {
                let initial_format = clear_text::initial_format_of_new_member(replication, components.initial_format);
                joining::handle_join_request(replication, &components.seed_check, initial_format, &request).await
            }
        }
    }
}
