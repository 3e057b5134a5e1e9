//! The cluster group's state about inbox groups: whether they exist, their initial voters, and the progress of their
//! moves.
//!
//! An inbox group has no placement of its own; it uses that of its partition. A move is complete when both the
//! partition's group and the inbox group have confirmed the new placement.

use rollcall_types::{GroupId, InboxGroup, NodeId, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state of a cluster's inbox groups, once they are created. Stored since format version 6.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct InboxGroups {
    /// The initial voters of the groups that have not confirmed a placement yet.
    pub(crate) first_voters: BTreeMap<InboxGroup, Vec<NodeId>>,
    /// For each partition whose replicas are moving, the Raft group that has already confirmed the new placement: the
    /// partition's own group or its inbox group.
    pub(crate) arrived: BTreeMap<PartitionId, GroupId>,
}
