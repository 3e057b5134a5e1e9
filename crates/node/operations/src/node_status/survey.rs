//! Asks all members about their replicas. This needs no quorum.

use crate::peers::Peers;
use futures_util::future::join_all;
use rollcall_cluster::tolerance::{NodeResponse, Survey};
use rollcall_contracts::NodeStatus;
use rollcall_proto::Kind;
use rollcall_serving::Member;
use rollcall_types::NodeId;
use std::collections::BTreeMap;

/// Returns `None` if this node has not received the cluster state yet.
pub(crate) async fn collect(member: &Member, peers: &Peers) -> Option<Survey> {
    let queries = peers.others().into_iter().map(|(node, _)| query(peers, node));
    let mut responses: BTreeMap<_, _> = join_all(queries).await.into_iter().collect();

    let groups = member.replication.groups();
    responses.insert(groups.me(), NodeResponse::Report(member.replica_report()));

    let applied = groups.cluster().replica().read();
    Survey::new(&applied.state, &responses)
}

async fn query(peers: &Peers, node: NodeId) -> (NodeId, NodeResponse) {
    let status = peers.query::<NodeStatus>(node, Kind::NodeStatus).await;
    let response = status.and_then(|status| status.replication).map_or(NodeResponse::Silent, NodeResponse::Report);

    (node, response)
}
