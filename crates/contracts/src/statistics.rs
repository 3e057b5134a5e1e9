//! The load of the cluster, now and during the last hour.

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

/// The load of one node, or the sum over several. Nodes exchange it as JSON, so a newer release may add fields.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    pub online: u64,
    /// Persistent sessions, online or offline.
    pub sessions: u64,
    pub subscriptions: u64,
    /// Messages in the queues of persistent sessions.
    pub queued_messages: u64,
    pub received_per_second: f64,
    pub sent_per_second: f64,
    pub dropped_per_second: f64,
    /// Accepted CONNECT packets.
    pub connects_per_second: f64,
    /// Rejected CONNECT packets.
    pub refused_per_second: f64,
    /// Presence queries on the data port. A batch counts as one.
    pub queries_per_second: f64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StatisticsQuery {
    /// Limits the history to the node with this name.
    pub node: Option<String>,
    /// Limits the history to points after this Unix time in milliseconds.
    pub since_ms: u64,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct ClusterStatistics {
    /// The time between two points of the history.
    pub interval_ms: u64,
    /// The sum over `nodes`.
    pub totals: Load,
    /// The current load of each member that responded, sorted by name.
    pub nodes: Vec<(String, Load)>,
    /// Oldest first, each with its Unix time in milliseconds.
    pub history: Vec<(u64, Load)>,
    /// The names of the members that did not respond.
    pub unanswered: Vec<String>,
}

#[async_trait]
pub trait Statistics: Send + Sync + 'static {
    /// Collects the load of all members.
    async fn collect(&self, query: &StatisticsQuery) -> ClusterStatistics;
}
