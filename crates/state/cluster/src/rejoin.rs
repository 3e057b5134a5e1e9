//! The request that a restarted node sends before it rejoins the cluster, and the reasons for rejecting it.
//!
//! A process is a member because of its data directory. That directory may have been copied, restored from an old
//! backup, moved by force, or started again after its member was removed. Such a process must not vote, serve clients
//! or be connected to peers.

use crate::{ClusterState, DirectoryId, ProcessIdentity};
use rollcall_types::{GroupId, NodeId, Owner};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Identifies a node that wants to rejoin. It is sent between nodes: add fields only at the end, and with a new format
/// version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RejoinRequest {
    /// The cluster that the node's data directory belongs to.
    pub cluster_id: String,
    /// The member that the data directory belongs to.
    pub node: NodeId,
    pub directory: DirectoryId,
    pub process: ProcessIdentity,
    /// The index of the last entry of each Raft log in the node's data directory.
    pub log_ends: BTreeMap<GroupId, u64>,
}

/// The reason why a process must not rejoin. If members give different reasons, the variant listed first takes
/// precedence.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum RejoinRejection {
    #[error("the node has left the cluster or was replaced")]
    Departed,
    #[error("the node's cluster was replaced by cluster {cluster_id}, which was restored from its backup")]
    Remade { cluster_id: String },
    #[error("the node's data directory is older than the state that other members have seen from it")]
    OldDirectory,
    #[error("another process is running as this node, on another machine or in a copy of its data directory")]
    InUse {
        /// The other process was alive at most this many milliseconds ago.
        heard_ms: u64,
    },
}

impl RejoinRequest {
    /// Returns the reason, if any, why a member with this `state` rejects the request.
    ///
    /// `heard_ms` returns an upper bound on the time since the leader last saw an incarnation, or `None` if that is
    /// unknown. `acknowledged` has the last index of each log that the node is known to have stored.
    #[must_use]
    pub fn rejection(
        &self,
        state: &ClusterState,
        heard_ms: impl FnOnce(Owner) -> Option<u64>,
        acknowledged: &BTreeMap<GroupId, u64>,
    ) -> Option<RejoinRejection> {
        let facts = state.settings()?;
        if facts.cluster_id != self.cluster_id {
            let remade = state.predecessor() == Some(self.cluster_id.as_str());
            return remade.then(|| RejoinRejection::Remade { cluster_id: facts.cluster_id.clone() });
        }

        if state.has_departed(self.node) {
            return Some(RejoinRejection::Departed);
        }

        let member = state.member(self.node).filter(|member| member.directory == self.directory)?;
        let known = state.last_process(self.node).filter(|known| known.number != self.process.number);
        let is_older = known.is_some_and(|known| self.process.starts <= known.starts);
        let lacks = |(group, index): (&GroupId, &u64)| self.log_ends.get(group).is_none_or(|end| end < index);
        let in_use = known.filter(|known| known.place != self.process.place).and_then(|_| {
            let heard_ms = heard_ms(Owner { node: self.node, incarnation: member.live_incarnation()? })?;
            (heard_ms < state.longest_lease_ms().into()).then_some(RejoinRejection::InUse { heard_ms })
        });

        // If the data directory is a copy of one that another process is using, it is also outdated. Report `InUse`,
        // which is the more helpful error.
        in_use.or_else(|| (is_older || acknowledged.iter().any(lacks)).then_some(RejoinRejection::OldDirectory))
    }
}
