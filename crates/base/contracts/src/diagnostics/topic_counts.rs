//! The counters of the topic metrics.

use rollcall_types::NodeId;
use serde::{Deserialize, Serialize};

/// The counters of one topic metric. Bytes are those of payloads. Nodes exchange this type.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TopicCounts {
    pub name: String,
    pub filter: String,
    pub received: u64,
    pub received_bytes: u64,
    pub sent: u64,
    pub sent_bytes: u64,
    pub undelivered: u64,
}

/// The sums over all nodes that responded, sorted by name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterTopicCounts {
    pub metrics: Vec<TopicCounts>,
    pub unresponsive_nodes: Vec<NodeId>,
}

impl ClusterTopicCounts {
    /// Adds the counts of another node, except those of a metric that it defines differently.
    pub fn add_node(&mut self, counts: &[TopicCounts]) {
        for sum in &mut self.metrics {
            if let Some(more) = counts.iter().find(|more| more.name == sum.name && more.filter == sum.filter) {
                sum.received = sum.received.saturating_add(more.received);
                sum.received_bytes = sum.received_bytes.saturating_add(more.received_bytes);
                sum.sent = sum.sent.saturating_add(more.sent);
                sum.sent_bytes = sum.sent_bytes.saturating_add(more.sent_bytes);
                sum.undelivered = sum.undelivered.saturating_add(more.undelivered);
            }
        }
    }
}
