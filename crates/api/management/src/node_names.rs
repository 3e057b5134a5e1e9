//! Resolves node ids to the names that responses show.

use crate::call::Call;
use rollcall_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct NodeNames {
    local: String,
    by_id: BTreeMap<NodeId, String>,
    /// The other members that are down. The broker does not send them requests.
    down: Vec<NodeId>,
}

impl NodeNames {
    pub(super) fn new(call: &Call<'_>) -> NodeNames {
        let membership = &call.deps.membership;
        let local = membership.local_node_name().0;
        let members = membership.members();
        let down = members.iter().filter(|member| member.alive.is_none() && member.name.0 != local);
        let down = down.map(|member| member.id).collect();
        NodeNames { local, down, by_id: members.into_iter().map(|member| (member.id, member.name.0)).collect() }
    }

    pub(super) fn down_nodes(&self) -> &[NodeId] {
        &self.down
    }

    /// Returns the names of the nodes whose records are missing: those that did not respond, and those that are down.
    pub(super) fn missing<'a>(&'a self, unresponsive: impl IntoIterator<Item = &'a NodeId>) -> Vec<String> {
        let nodes: BTreeSet<_> = unresponsive.into_iter().chain(&self.down).collect();
        nodes.into_iter().map(|node| self.node_name(Some(*node))).collect()
    }

    pub(super) fn node_id(&self, name: &str) -> Option<NodeId> {
        self.by_id.iter().find(|(_, known)| known.as_str() == name).map(|(node, _)| *node)
    }

    /// `None` means the local node. A node that is not a member is shown by its id.
    pub(super) fn node_name(&self, node: Option<NodeId>) -> String {
        match node {
            None => self.local.clone(),
            Some(node) => self.by_id.get(&node).cloned().unwrap_or_else(|| node.to_string()),
        }
    }
}
