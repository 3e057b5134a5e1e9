//! What a node reports about its replicas. Nodes exchange it as JSON, so a later release may add fields.

use rollcall_types::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The outcome of asking a node for its report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NodeResponse {
    /// The node is down, starting or unreachable.
    Silent,
    Report(NodeReport),
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// True if the node has a valid lease and accepts clients.
    pub serves_clients: bool,
    /// True if the process is about to exit. Its replicas still vote until then.
    pub is_stopping: bool,
    /// True if the node cannot write to its disk, so that its replicas do not vote.
    pub is_suspended: bool,
    pub replicas: Vec<ReplicaReport>,
    /// The groups whose replica has failed, or could not be opened. A replica that is still opening is not listed.
    pub failed_groups: BTreeSet<GroupId>,
}

/// One replica's view of its Raft group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaReport {
    pub group: GroupId,
    /// One set, or two in a joint configuration. It is empty until the replica has received a configuration.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    /// The log index of that configuration.
    pub configuration_index: u64,
    pub is_configuration_committed: bool,
    /// True if the replica receives a leader's appends, or leads and is acknowledged by a majority.
    pub has_leader: bool,
    pub is_in_sync: bool,
}
