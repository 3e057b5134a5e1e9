//! The management API's view of what clients do: their recent activity, their queues, and live packets and messages.

pub(crate) mod activity;
pub(crate) mod live;
pub(crate) mod policy_impact;
pub(crate) mod search;
pub(crate) mod topic_counts;

use crate::{
    ClientActivity, ClusterOverlapUsage, ClusterPolicyImpact, ClusterTopicCounts, ControlError, DelayedSubscriber,
    LiveEvent, LiveStreamError, NodeSearchResult, PacketFilter, QueuedMessages, TracedPacket,
};
use async_trait::async_trait;
use futures_util::stream::BoxStream;
use rollcall_cluster::{ProposedPolicies, RevocationList};
use rollcall_inbox::{FoundSubscription, PersistentSession, SessionSearch, SubscriptionSearch};
use rollcall_search::{SearchPage, Window};
use rollcall_types::{ClientId, Message, NodeId, QoS};
use std::sync::Arc;

/// Call the methods and poll the streams inside the node's Tokio runtime. Dropping a stream stops it.
#[async_trait]
pub trait Diagnostics: Send + Sync + 'static {
    /// Asks all nodes what they have recorded about the client.
    async fn client_activity(&self, client_id: &ClientId) -> ClientActivity;

    /// Returns up to `limit` of the oldest messages that the client's persistent session holds.
    async fn queued_messages(
        &self,
        client_id: &ClientId,
        from: u64,
        limit: usize,
    ) -> Result<QueuedMessages, ControlError>;

    /// Searches the persistent sessions.
    async fn search_sessions(
        &self,
        search: SessionSearch,
        window: Window,
    ) -> Result<SearchPage<PersistentSession>, ControlError>;

    /// Searches the subscriptions of all sessions.
    async fn search_subscriptions(
        &self,
        search: SubscriptionSearch,
        window: Window,
    ) -> Result<NodeSearchResult<FoundSubscription>, ControlError>;

    /// Returns the connections of all nodes that have at least this delay, the slowest first.
    async fn delayed_subscribers(&self, delay_ms_min: u64, limit: u16) -> NodeSearchResult<DelayedSubscriber>;

    /// Counts the clients of all nodes that these policies would affect. Changes nothing.
    async fn policy_impact(&self, proposed: ProposedPolicies) -> ClusterPolicyImpact;

    /// Counts the MQTT connections of all nodes that this list would close. Changes nothing.
    async fn revocation_impact(&self, list: RevocationList) -> ClusterPolicyImpact;

    /// Asks all nodes who uses the user's previous password. Lists up to `limit` client ids that follow `after`.
    async fn overlap_usage(&self, username: &str, after: &str, limit: u16) -> ClusterOverlapUsage;

    /// Sums the counters of the topic metrics over all nodes.
    async fn topic_counts(&self) -> ClusterTopicCounts;

    /// Starts a packet trace on all nodes, and returns once each has started or timed out. Each packet comes with its
    /// node; `None` means the local node.
    async fn trace_packets(
        self: Arc<Self>,
        filter: PacketFilter,
    ) -> Result<BoxStream<'static, LiveEvent<(Option<NodeId>, TracedPacket)>>, LiveStreamError>;

    /// Subscribes to a filter, and returns once later messages from any node will be in the stream. Retained messages
    /// come first. A message shows the lower of its own QoS and `qos`. The stream never slows a publisher down.
    async fn subscribe(
        self: Arc<Self>,
        filter: String,
        qos: QoS,
    ) -> Result<BoxStream<'static, LiveEvent<Message>>, LiveStreamError>;
}
