//! What a policy change would do to the existing clients.

use rollcall_types::{ClientId, NodeId};
use serde::{Deserialize, Serialize};

const EXAMPLES_MAX: usize = 10;

/// Counts over connected clients and offline sessions. Nodes exchange this type, so its fields must not change.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PolicyImpact {
    pub clients_checked: u64,
    /// Clients that contribute to at least one of the following counts.
    pub clients_affected: u64,
    pub clients_losing_connect: u64,
    /// A lower bound, based on [`rollcall_cluster::PublishProbe`].
    pub clients_losing_publish: u64,
    pub subscriptions_suspended: u64,
    /// Always 0, but part of the reply between nodes.
    pub subscriptions_removed: u64,
    pub subscriptions_resumed: u64,
    /// A few of the affected clients.
    pub examples: Vec<ClientId>,
}

impl PolicyImpact {
    pub fn merge(&mut self, other: PolicyImpact) {
        self.clients_checked += other.clients_checked;
        self.clients_affected += other.clients_affected;
        self.clients_losing_connect += other.clients_losing_connect;
        self.clients_losing_publish += other.clients_losing_publish;
        self.subscriptions_suspended += other.subscriptions_suspended;

        self.subscriptions_removed += other.subscriptions_removed;
        self.subscriptions_resumed += other.subscriptions_resumed;
        self.examples.extend(other.examples);
        self.examples.sort_unstable();
        self.examples.truncate(EXAMPLES_MAX);
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterPolicyImpact {
    pub total: PolicyImpact,
    pub unresponsive_nodes: Vec<NodeId>,
    /// False if the clients of a node or the sessions of an inbox group are missing from the counts.
    pub is_complete: bool,
}
