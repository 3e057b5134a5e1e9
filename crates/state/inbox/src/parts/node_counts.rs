//! A count for each node. The filter of one device has a single node, which needs no allocation.

use std::collections::BTreeMap;

use rollcall_types::NodeId;

/// No count is 0.
#[derive(Clone, Debug, Default)]
pub(crate) enum NodeCounts {
    #[default]
    Empty,
    One(NodeId, u32),
    #[allow(clippy::box_collection)] // boxing keeps the enum small
    Many(Box<BTreeMap<NodeId, u32>>),
}

impl NodeCounts {
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, NodeCounts::Empty)
    }

    /// Returns the counts sorted by node.
    pub(crate) fn to_vec(&self) -> Vec<(NodeId, u32)> {
        match self {
            NodeCounts::Empty => Vec::new(),
            NodeCounts::One(node, count) => vec![(*node, *count)],
            NodeCounts::Many(counts) => counts.iter().map(|(node, count)| (*node, *count)).collect(),
        }
    }

    pub(crate) fn adjust(&mut self, node: NodeId, step: i32) {
        let adjusted = |count: u32| Some(count.saturating_add_signed(step)).filter(|count| *count > 0);
        let one = |count: u32| adjusted(count).map_or(NodeCounts::Empty, |count| NodeCounts::One(node, count));
        let many = |mut counts: Box<BTreeMap<NodeId, u32>>| {
            if let Some(count) = adjusted(counts.remove(&node).unwrap_or(0)) {
                counts.insert(node, count);
            }
            if counts.is_empty() { NodeCounts::Empty } else { NodeCounts::Many(counts) }
        };

        *self = match std::mem::take(self) {
            NodeCounts::Empty => one(0),
            NodeCounts::One(known, count) if known == node => one(count),
            NodeCounts::One(known, count) => many(Box::new(BTreeMap::from([(known, count)]))),
            NodeCounts::Many(counts) => many(counts),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_nonzero_counts_are_listed_by_node(steps in prop::collection::vec((0..3_usize, -1..2_i32), 0..40)) {
            let mut counts = NodeCounts::default();
            let mut model = [0_u32; 3];
            for (node, step) in steps {
                counts.adjust(NodeId(node as u64), step);
                model[node] = model[node].saturating_add_signed(step);
                let expected: Vec<_> = (0..3).map(NodeId).zip(model).filter(|(_, count)| *count > 0).collect();
                prop_assert_eq!(counts.is_empty(), expected.is_empty());
                prop_assert_eq!(counts.to_vec(), expected);
            }
        }
    }
}
