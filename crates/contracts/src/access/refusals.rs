//! Recently rejected connections and the reasons, for operators who investigate why a device cannot connect.

use async_trait::async_trait;
use rollcall_types::NodeId;
use serde::{Deserialize, Serialize};

/// Maximum number of records of rejected connections that a node retains.
pub const REFUSAL_HISTORY_MAX: usize = 1000;

/// A record of a connection that closed before CONNACK, or of several consecutive similar connections.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Refusal {
    /// When the last connection in this record closed, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Number of connections that this record covers.
    pub times: u32,
    /// Source address of the last connection.
    pub address: String,
    /// The client id from CONNECT, if that packet was read.
    pub client_id: Option<String>,
    /// The username from CONNECT.
    pub username: Option<String>,
    /// The category, as labelled in the metric that counts connections closed before CONNACK.
    pub cause: String,
    /// A human-readable explanation.
    pub why: String,
}

/// The records of rejected connections from all nodes, newest first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RefusalSearchResult {
    /// Each rejected connection with the node that recorded it; `None` means the local node.
    pub refusals: Vec<(Option<NodeId>, Refusal)>,
    /// The nodes that did not respond, so that the connections they rejected are missing from the result.
    pub unresponsive_nodes: Vec<NodeId>,
}

/// Searches all nodes for records of rejected connections.
#[async_trait]
pub trait Refusals: Send + Sync + 'static {
    /// Returns the newest records of rejected connections whose client id, username or address contains `text`, up to
    /// the given limit.
    async fn refusals(&self, text: &str, most: usize) -> RefusalSearchResult;
}
