//! How many subscriptions are folded into pattern routes, and which ones are broadcast to all nodes.

use rollcall_types::{ClientId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum number of examples per reason.
pub const BROADCAST_EXAMPLES_MAX: usize = 3;
/// A longer filter is truncated in an example.
const EXAMPLE_CHARS_MAX: usize = 256;

/// The routing of the whole cluster's subscriptions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RoutingReport {
    /// Whether the responding node folds new subscriptions.
    pub pattern_routes: bool,
    pub counts: RoutingCounts,
    /// The nodes whose counts are missing.
    pub unresponsive_nodes: Vec<NodeId>,
}

/// Counts of active subscriptions. Nodes exchange this type as postcard.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RoutingCounts {
    pub folded: u64,
    /// The key is the name of a [`rollcall_routing::BroadcastReason`], which may be one of a later release.
    pub broadcast: BTreeMap<String, BroadcastSubscriptions>,
    /// The number of different filters in `broadcast`, counted on each node.
    pub broadcast_filters: u64,
    /// Inbox groups announce their subscriptions separately. Each group is counted on its leader.
    pub inbox_folded: u64,
    pub inbox_broadcast: u64,
}

/// The subscriptions that are broadcast for one reason.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct BroadcastSubscriptions {
    pub count: u64,
    /// Clients and their filters.
    pub examples: Vec<(ClientId, String)>,
}

impl RoutingCounts {
    /// Adds another node's counts.
    pub fn merge(&mut self, other: RoutingCounts) {
        self.folded = self.folded.saturating_add(other.folded);
        self.broadcast_filters = self.broadcast_filters.saturating_add(other.broadcast_filters);
        self.inbox_folded = self.inbox_folded.saturating_add(other.inbox_folded);
        self.inbox_broadcast = self.inbox_broadcast.saturating_add(other.inbox_broadcast);

        for (reason, BroadcastSubscriptions { count, examples }) in other.broadcast {
            let total = self.broadcast.entry(reason).or_default();
            total.count = total.count.saturating_add(count);
            examples.iter().for_each(|(client_id, filter)| total.add_example(client_id, filter));
        }
    }
}

impl BroadcastSubscriptions {
    #[must_use]
    pub fn needs_example(&self) -> bool {
        self.examples.len() < BROADCAST_EXAMPLES_MAX && (self.examples.len() as u64) < self.count
    }

    /// Does nothing if there are enough examples.
    pub fn add_example(&mut self, client_id: &ClientId, filter: &str) {
        if self.needs_example() {
            self.examples.push((client_id.clone(), filter.chars().take(EXAMPLE_CHARS_MAX).collect()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_counts_add_up_and_their_examples_stay_bounded() {
        let examples = vec![(ClientId::new("a").unwrap(), "é".repeat(1000)); 2];
        let broadcast = BTreeMap::from([("shared".to_owned(), BroadcastSubscriptions { count: 5, examples })]);
        let node = RoutingCounts { folded: 1, broadcast, broadcast_filters: 2, inbox_folded: 3, inbox_broadcast: 4 };
        let mut total = RoutingCounts::default();
        total.merge(node.clone());
        total.merge(node);
        assert_eq!((total.folded, total.broadcast_filters, total.inbox_folded, total.inbox_broadcast), (2, 4, 6, 8));

        let shared = &total.broadcast["shared"];
        assert_eq!((shared.count, shared.examples.len()), (10, BROADCAST_EXAMPLES_MAX));
        assert_eq!(shared.examples[0].1.chars().count(), EXAMPLE_CHARS_MAX);
    }
}
