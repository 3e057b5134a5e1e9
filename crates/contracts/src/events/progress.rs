//! How far a node has delivered client events to its subscribers, for sessions that move from node to node: each node reads the
//! feeds at its own pace, and what lies between the two must reach one of them.

use async_trait::async_trait;
use rollcall_types::{FeedPosition, PartitionId};

/// Progress of event delivery, as the broker needs it. Implemented by `serving`.
#[async_trait]
pub trait EventProgress: Send + Sync + 'static {
    /// A place in each partition's feed: every event behind it is delivered to whoever subscribed here before this call.
    fn begun(&self) -> Vec<(PartitionId, FeedPosition)>;

    /// Returns once every event up to these places was delivered here. The caller sets the timeout.
    async fn wait_delivered(&self, until: &[(PartitionId, FeedPosition)]);
}
