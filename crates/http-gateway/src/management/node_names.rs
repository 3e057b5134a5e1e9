//! Resolves node ids to the names that responses show.

use super::Call;
use rollcall_types::NodeId;
use std::collections::BTreeMap;

pub(super) struct NodeNames {
    local: String,
    by_id: BTreeMap<NodeId, String>,
}

impl NodeNames {
    pub(super) fn new(call: &Call<'_>) -> NodeNames {
        let membership = &call.deps.membership;
        let by_id = membership.members().into_iter().map(|member| (member.id, member.name.0)).collect();
        NodeNames { local: membership.local_node_name().0, by_id }
    }

    /// `None` means the local node. A node that is not a member is shown by its id.
    pub(super) fn node_name(&self, node: Option<NodeId>) -> String {
        match node {
            None => self.local.clone(),
            Some(node) => self.by_id.get(&node).cloned().unwrap_or_else(|| node.to_string()),
        }
    }
}
