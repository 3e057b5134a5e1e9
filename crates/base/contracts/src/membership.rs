//! The management API's interface to cluster membership and partition placement.

use async_trait::async_trait;
use rollcall_types::{Incarnation, NodeId, NodeName, PartitionId};
use std::collections::BTreeMap;

/// A cluster member according to this node's state, which may be stale.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberView {
    /// Node ids are never reused.
    pub id: NodeId,
    pub name: NodeName,
    /// The node's failure domain.
    pub zone: Option<String>,
    /// The address at which other nodes reach this member.
    pub mesh: String,
    /// The incarnation that is serving or about to serve; `None` while the node is down.
    pub alive: Option<Incarnation>,
    /// The member is being removed or was replaced.
    pub leaving: bool,
    /// The member was instructed to stop serving clients temporarily.
    pub draining: bool,
    /// Number of partitions that are assigned to the member, or have not finished moving away from it.
    pub partitions: u16,
    /// The member is a voter in the cluster group.
    pub is_voter: bool,
}

/// A partition according to this node's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionView {
    pub partition: PartitionId,
    /// The nodes assigned to the partition.
    pub replicas: Vec<NodeId>,
    /// The Raft group's membership does not match the placement yet.
    pub moving: bool,
    /// `None` if this node does not know the leader.
    pub leader: Option<NodeId>,
    /// How many log entries each of `replicas` lags behind, in the same order. All are `None` except on the leader.
    pub lags: Vec<Option<u64>>,
}

/// What currently keeps the cluster from working normally, as this node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterHealth {
    /// Set if this node cannot reach a quorum. Its view of the members may then be out of date.
    pub missing_quorum: Option<String>,
    /// For each member, what must still happen before the cluster can lose another node.
    pub missing_redundancy: BTreeMap<NodeId, String>,
}

/// Why a request to remove or drain a member failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LeaveError {
    #[error("no node with that name exists")]
    UnknownNode,
    #[error("no other node serves clients")]
    LastServing,
    /// The cluster rejected the request; do not retry.
    #[error("{0}")]
    Refused(String),
    /// No quorum responded, so the request may or may not have taken effect. Retrying is safe.
    #[error("the cluster group did not respond in time")]
    Unavailable,
}

/// Reads and changes cluster membership. Implemented by the `node` crate.
#[async_trait]
pub trait Membership: Send + Sync + 'static {
    fn local_node_name(&self) -> NodeName;

    /// Returns the leader of the cluster group, if this node knows it.
    fn leader(&self) -> Option<NodeId>;

    /// Returns all members ordered by id; empty before the cluster is formed.
    fn members(&self) -> Vec<MemberView>;

    fn health(&self) -> ClusterHealth;

    /// Returns all partitions; empty before the cluster is formed.
    fn partitions(&self) -> Vec<PartitionView>;

    /// Requests the removal of a member, which first hands over its replicas. Returns once the request is committed.
    async fn leave(&self, name: &str, by: &str, source: &str) -> Result<(), LeaveError>;

    /// Tells a member to stop serving clients and leading groups, or to resume if `drain` is false. Returns once the
    /// request is committed.
    async fn drain(&self, name: &str, drain: bool, by: &str, source: &str) -> Result<(), LeaveError>;
}
