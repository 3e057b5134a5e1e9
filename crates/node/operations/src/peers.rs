//! Lists and calls the members, for the monitoring services.

use bytes::Bytes;
use futures_util::future::join_all;
use rollcall_proto::Kind;
use rollcall_raft::Replication;
use rollcall_types::NodeId;
use serde::de::DeserializeOwned;
use std::{sync::Arc, time::Duration};

const PEER_TIMEOUT: Duration = Duration::from_millis(1500);

pub(crate) struct Peers(pub(crate) Arc<Replication>);

impl Peers {
    /// Returns the ids and names of the other members in ring order, starting after this node.
    pub(crate) fn others(&self) -> Vec<(NodeId, String)> {
        let me = self.0.groups().me();
        let mut others = Vec::new();
        for (node, member) in self.0.groups().cluster().replica().read().state.members() {
            if *node != me {
                others.push((*node, member.name.0.clone()));
            }
        }

        others.sort_by_key(|(node, _)| (*node < me, *node));
        others
    }

    /// Returns `None` if the node does not respond, or runs a release without this call.
    pub(crate) async fn call(&self, node: NodeId, kind: Kind, request: Vec<u8>) -> Option<Bytes> {
        self.0.groups().mesh().call(node, kind as u32, 0, 0, Bytes::from(request), PEER_TIMEOUT).await.ok()
    }

    /// Sends an empty request and parses the response as JSON.
    pub(crate) async fn query<T: DeserializeOwned>(&self, node: NodeId, kind: Kind) -> Option<T> {
        let reply = self.call(node, kind, Vec::new()).await?;
        serde_json::from_slice(&reply).ok()
    }

    /// Queries all other members, and returns each one's name and response.
    pub(crate) async fn query_all<T: DeserializeOwned>(&self, kind: Kind) -> Vec<(String, Option<T>)> {
        let mut queries = Vec::new();
        for (node, name) in self.others() {
            queries.push(async move { (name, self.query::<T>(node, kind).await) });
        }
        join_all(queries).await
    }
}
