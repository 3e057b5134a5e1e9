//! Who was not let in lately, and why: for whoever looks for a device that does not come in.

use async_trait::async_trait;
use rollcall_types::NodeId;
use serde::{Deserialize, Serialize};

/// What a node keeps of refused connections.
pub const REFUSALS_KEPT: usize = 1000;

/// A connection that ended before CONNACK, or several alike that came one after another.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Refusal {
    /// When the last of them ended, in milliseconds since 1970.
    pub at_ms: u64,
    /// How many there were.
    pub times: u32,
    /// Where the last one came from.
    pub address: String,
    /// As in CONNECT, where one was read.
    pub client_id: Option<String>,
    /// As in CONNECT.
    pub username: Option<String>,
    /// Its kind, as the metric of connections without an answer names it.
    pub cause: String,
    /// A sentence.
    pub why: String,
}

/// Refusals of all nodes, the latest first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RefusalsFound {
    /// With the node that refused; `None` is the one that is asked.
    pub refusals: Vec<(Option<NodeId>, Refusal)>,
    /// Nodes that did not answer: what only they know is missing.
    pub silent: Vec<NodeId>,
}

/// The refusals of a cluster.
#[async_trait]
pub trait Refusals: Send + Sync + 'static {
    /// The latest ones in whose client id, user name or address this text is; at most so many.
    async fn refusals(&self, text: &str, most: usize) -> RefusalsFound;
}
