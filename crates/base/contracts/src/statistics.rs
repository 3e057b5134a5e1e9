//! The load of the cluster, and the history of the load and of the fleets.

use async_trait::async_trait;
use rollcall_fleets::FleetCounts;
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
    /// How far back the history reaches. A longer range has a coarser resolution.
    pub range_s: u64,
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

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FleetSample {
    pub at_ms: u64,
    pub online: u64,
    pub offline: u64,
    pub never_connected: u64,
}

impl FleetSample {
    /// Returns `None` if no device has ever connected.
    #[must_use]
    pub fn online_percent(&self) -> Option<f64> {
        FleetCounts { online: self.online, offline: self.offline, never_connected: self.never_connected }
            .online_percent()
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FleetHistory {
    pub interval_ms: u64,
    /// Oldest first.
    pub samples: Vec<FleetSample>,
}

#[async_trait]
pub trait Statistics: Send + Sync + 'static {
    /// Collects the load of all members.
    async fn collect(&self, query: &StatisticsQuery) -> ClusterStatistics;

    /// Returns a fleet's counts during the last `range_s` seconds.
    async fn fleet_history(&self, fleet: &str, range_s: u64) -> FleetHistory;
}
