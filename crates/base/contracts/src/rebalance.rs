//! The management API's interface for evening out client connections across nodes. Nodes exchange these types as JSON.

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

/// Disconnects per second.
pub const REBALANCE_RATE_DEFAULT: u16 = 100;
pub const REBALANCE_RATE_MAX: u16 = 1000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RebalanceOptions {
    /// The maximum number of disconnects per second in the whole cluster.
    pub rate: u16,
    /// Also moves subscribers whose session would not keep their messages while they reconnect.
    pub include_clean_sessions: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RebalanceState {
    Running,
    Balanced,
    Cancelled,
    /// The rebalance ended by itself before the connections were even.
    Incomplete,
}

/// A running or finished rebalance.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RebalanceProgress {
    /// Unix time in milliseconds. A later rebalance has a higher value, even if the nodes' clocks differ.
    pub started_at: u64,
    /// The name of the node that runs the rebalance.
    pub coordinator: String,
    pub options: RebalanceOptions,
    pub state: RebalanceState,
    /// Why the rebalance is incomplete.
    pub reason: Option<String>,
    pub disconnected: usize,
    pub reconnected: usize,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeConnections {
    pub node: String,
    pub connections: usize,
    /// How many more clients the limit of open files allows.
    pub available: usize,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RebalanceStatus {
    /// The running rebalance, or else the latest one whose coordinator has not restarted.
    pub rebalance: Option<RebalanceProgress>,
    /// The nodes that accept clients.
    pub nodes: Vec<NodeConnections>,
    /// The nodes that have a lease but did not respond.
    pub unanswered: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RebalanceError {
    #[error("a rebalance is already running")]
    AlreadyRunning,
    /// Retrying is safe.
    #[error("a node did not respond")]
    Unavailable,
}

/// Controls the cluster's rebalance from any node. Implemented by the `node` crate.
#[async_trait]
pub trait Rebalancer: Send + Sync + 'static {
    async fn status(&self) -> RebalanceStatus;

    /// Starts a rebalance that this node coordinates.
    async fn start(&self, options: RebalanceOptions) -> Result<RebalanceStatus, RebalanceError>;

    /// Cancels the running rebalance, if there is one.
    async fn cancel(&self) -> Result<RebalanceStatus, RebalanceError>;
}
