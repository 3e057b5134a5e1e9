//! Tracks how far a node has delivered client events to its subscribers. Nodes read the feeds at different speeds, so
//! when a session moves between nodes, one of them must deliver the events between their two positions.

use async_trait::async_trait;
use rollcall_types::{FeedPosition, PartitionId};

/// Tells the broker how far this node has delivered the events of each partition's feed. Implemented by the `serving`
/// crate.
#[async_trait]
pub trait EventProgress: Send + Sync + 'static {
    /// Returns a position in each partition's feed. Every event after these positions will be delivered to the
    /// subscriptions that existed on this node before the call.
    fn start_positions(&self) -> Vec<(PartitionId, FeedPosition)>;

    /// Waits until this node has delivered every event up to these positions. The caller sets the timeout.
    async fn wait_delivered(&self, until: &[(PartitionId, FeedPosition)]);
}
