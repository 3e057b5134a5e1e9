//! The results of searches that read the connections of every node.

use rollcall_search::{SearchPage, SearchRow};
use rollcall_types::{ClientId, NodeId};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeSearchResult<R> {
    pub page: SearchPage<R>,
    /// The clients of these nodes are missing from the rows and the total.
    pub unresponsive_nodes: Vec<NodeId>,
}

/// A connected client whose messages wait.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DelayedSubscriber {
    pub client_id: ClientId,
    /// `None` for a broker without a cluster.
    pub node: Option<NodeId>,
    /// The longest time that the client has recently needed to consume its backlog.
    pub delay_ms: u64,
    /// Includes the messages in flight.
    pub queued_messages: u64,
    pub in_flight: u64,
    pub dropped_messages: u64,
    /// Set if the session has an inbox, whose counts the node does not know: how many of `queued_messages` are from it.
    pub read_from_inbox: Option<u64>,
}

impl SearchRow for DelayedSubscriber {
    fn text_bytes(&self) -> usize {
        self.client_id.as_str().len()
    }
}
