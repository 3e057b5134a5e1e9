//! What a node that comes back says to the others before it takes part again, and why a member objects.
//!
//! A data directory makes a process a member. Directories are copied, put back, moved by force and switched on again after
//! everybody had given them up; a process with such a one must not vote, serve or be linked to.

use crate::{ClusterState, DirectoryId, Process};
use rollcall_types::{GroupId, NodeId, Owner};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Who comes. Sent between nodes: fields are only ever added at the end, under a new format version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Introduction {
    /// The cluster that the directory belongs to.
    pub cluster_id: String,
    /// The member that it makes.
    pub node: NodeId,
    /// The directory.
    pub directory: DirectoryId,
    /// The process.
    pub process: Process,
    /// The last entry of each log in it.
    pub log_ends: BTreeMap<GroupId, u64>,
}

/// Why the process must not take part. The first in this order counts where members object differently.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Objection {
    /// The member has left, or was replaced.
    Departed,
    /// The cluster was made anew from its backup.
    Remade {
        /// The cluster there is now.
        cluster_id: String,
    },
    /// The directory is older than what the others know of it.
    OldDirectory,
    /// Another process is that member, in another place.
    InUse {
        /// At most so many milliseconds ago it was alive.
        heard_ms: u64,
    },
}

impl Introduction {
    /// What a member objects whose state this is. `heard_ms` says how long ago, at most, the leader heard of the incarnation;
    /// `None` if unknown. `acknowledged` has the last entry of each log that the node is known to have had.
    #[must_use]
    pub fn objection(
        &self,
        state: &ClusterState,
        heard_ms: impl FnOnce(Owner) -> Option<u64>,
        acknowledged: &BTreeMap<GroupId, u64>,
    ) -> Option<Objection> {
        let facts = state.facts()?;
        if facts.cluster_id != self.cluster_id {
            let remade = state.predecessor() == Some(self.cluster_id.as_str());
            return remade.then(|| Objection::Remade { cluster_id: facts.cluster_id.clone() });
        }
        if state.has_departed(self.node) {
            return Some(Objection::Departed);
        }
        let member = state.member(self.node).filter(|member| member.directory == self.directory)?;
        let known = state.last_process(self.node).filter(|known| known.number != self.process.number);
        let is_older = known.is_some_and(|known| self.process.starts <= known.starts);
        let lacks = |(group, index): (&GroupId, &u64)| self.log_ends.get(group).is_none_or(|end| end < index);
        let in_use = known.filter(|known| known.place != self.process.place).and_then(|_| {
            let heard_ms = heard_ms(Owner { node: self.node, incarnation: member.alive()? })?;
            (heard_ms < state.longest_lease_ms().into()).then_some(Objection::InUse { heard_ms })
        });
        // A copy of a directory that is in use is older as well: the sentence about the copy helps more.
        in_use.or_else(|| (is_older || acknowledged.iter().any(lacks)).then_some(Objection::OldDirectory))
    }
}
