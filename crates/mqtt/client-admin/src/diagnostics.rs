//! Implements [`Diagnostics`] for the management API.

use crate::{nodes::ClientAdmin, packet_trace::TracePoller};
use async_trait::async_trait;
use futures_util::stream::BoxStream;
use rollcall_broker::{PeerReply, PeerRequest};
use rollcall_cluster::{ProposedPolicies, RevocationList};
use rollcall_contracts::{
    ClientActivity, ClusterOverlapUsage, ClusterPolicyImpact, ClusterTopicCounts, ConnectionRecord, ControlError,
    DelayedSubscriber, Diagnostics, LiveEvent, LiveStreamError, NodeSearchResult, PacketFilter, QueuedMessages,
    TracedPacket,
};
use rollcall_inbox::{FoundSubscription, PersistentSession, SessionSearch, SubscriptionSearch};
use rollcall_routing::check_topic_filter;
use rollcall_search::{SearchPage, Window};
use rollcall_types::{ClientId, InboxGroup, Message, NodeId, QoS, SHARE_PREFIX};
use std::{cmp::Reverse, sync::Arc};

/// Maximum number of connections that one client's activity lists.
const LISTED_CONNECTIONS_MAX: usize = 50;

#[async_trait]
impl Diagnostics for ClientAdmin {
    async fn client_activity(&self, client_id: &ClientId) -> ClientActivity {
        let limits = self.local.persistent_queue_limits(client_id).await;
        let shown = |limit: Option<usize>| limit.filter(|limit| *limit < usize::MAX).unwrap_or(0);
        let mut activity = ClientActivity {
            queue_messages_max: u32::try_from(shown(limits.map(|limits| limits.messages))).unwrap_or(u32::MAX),
            queue_bytes_max: shown(limits.map(|limits| limits.bytes)) as u64,
            ..ClientActivity::default()
        };

        let requests = (PeerRequest::ListConnections(client_id.clone()), PeerRequest::ListLosses(client_id.clone()));
        let (connections, losses) = tokio::join!(self.request_all(&requests.0), self.request_all(&requests.1));
        for (_, reply) in losses {
            if let Some(PeerReply::Losses(losses)) = reply {
                activity.losses.extend(losses);
            }
        }

        for (node, reply) in connections {
            match reply {
                Some(PeerReply::Connections(records)) => {
                    activity.connections.extend(records.into_iter().map(|record| (node, record)));
                }
                _ => activity.unresponsive_nodes.extend(node),
            }
        }

        activity.connections.sort_by_key(|(_, record)| Reverse((record.end.is_none(), record.connected_at_ms)));
        activity.connections.truncate(LISTED_CONNECTIONS_MAX);

        if let Some(&(node, ConnectionRecord { end: None, in_flight, .. })) = activity.connections.first() {
            let request = PeerRequest::GetTraffic(client_id.clone());
            if let Some(PeerReply::Traffic(traffic)) = self.request_one(node, &request).await {
                activity.traffic = traffic;
            }

            let request = PeerRequest::GetUnacknowledgedTime(client_id.clone());
            if in_flight > 0
                && let Some(PeerReply::UnacknowledgedMs(ms)) = self.request_one(node, &request).await
            {
                activity.unacknowledged_ms = ms;
            }
        }

        activity
    }

    async fn queued_messages(
        &self,
        client_id: &ClientId,
        from: u64,
        limit: usize,
    ) -> Result<QueuedMessages, ControlError> {
        self.inboxes.oldest_messages(client_id, from, limit).await
    }

    async fn search_sessions(
        &self,
        search: SessionSearch,
        window: Window,
    ) -> Result<SearchPage<PersistentSession>, ControlError> {
        self.find_sessions(search, window).await
    }

    async fn search_subscriptions(
        &self,
        search: SubscriptionSearch,
        window: Window,
    ) -> Result<NodeSearchResult<FoundSubscription>, ControlError> {
        self.find_subscriptions(search, window).await
    }

    async fn delayed_subscribers(&self, delay_ms_min: u64, limit: u16) -> NodeSearchResult<DelayedSubscriber> {
        self.find_delayed(delay_ms_min, limit).await
    }

    async fn policy_impact(&self, proposed: ProposedPolicies) -> ClusterPolicyImpact {
        let replies = self.request_all(&PeerRequest::PolicyImpact(proposed)).await;
        let groups = self.inboxes.log().map(|log| log.groups()).unwrap_or_default();
        merge_impacts(replies, groups)
    }

    async fn revocation_impact(&self, list: RevocationList) -> ClusterPolicyImpact {
        merge_impacts(self.request_all(&PeerRequest::RevocationImpact(Box::new(list))).await, Vec::new())
    }

    async fn overlap_usage(&self, username: &str, after: &str, limit: u16) -> ClusterOverlapUsage {
        let request = PeerRequest::GetOverlapUsage { username: username.to_owned(), after: after.to_owned(), limit };
        let mut usage = ClusterOverlapUsage::default();

        for (node, reply) in self.request_all(&request).await {
            match reply {
                Some(PeerReply::OverlapUsage(of_node)) => usage.total.merge(of_node, limit.into()),
                _ => usage.unresponsive_nodes.extend(node),
            }
        }

        usage
    }

    async fn topic_counts(&self) -> ClusterTopicCounts {
        let mut sums = ClusterTopicCounts { metrics: Vec::new(), unresponsive_nodes: Vec::new() };
        match self.request_one(None, &PeerRequest::CountTopics).await {
            Some(PeerReply::TopicCounts(counts)) if !counts.is_empty() => sums.metrics = counts,
            _ => return sums,
        }

        for (node, reply) in self.request_peers(&PeerRequest::CountTopics).await {
            match reply {
                Some(PeerReply::TopicCounts(counts)) => sums.add_node(&counts),
                _ => sums.unresponsive_nodes.push(node),
            }
        }

        sums
    }

    async fn trace_packets(
        self: Arc<Self>,
        filter: PacketFilter,
    ) -> Result<BoxStream<'static, LiveEvent<(Option<NodeId>, TracedPacket)>>, LiveStreamError> {
        filter.topic.as_deref().map(check_filter).transpose()?;
        TracePoller::start(self, filter).await
    }

    async fn subscribe(
        self: Arc<Self>,
        filter: String,
        qos: QoS,
    ) -> Result<BoxStream<'static, LiveEvent<Message>>, LiveStreamError> {
        check_filter(&filter)?;
        self.local.live_subscriptions.start(filter, qos).await
    }
}

fn merge_impacts(
    replies: impl IntoIterator<Item = (Option<NodeId>, Option<PeerReply>)>,
    mut missing_groups: Vec<InboxGroup>,
) -> ClusterPolicyImpact {
    let mut result = ClusterPolicyImpact { is_complete: true, ..ClusterPolicyImpact::default() };
    for (node, reply) in replies {
        if let Some(PeerReply::PolicyImpact(impact, groups)) = reply {
            result.total.merge(impact);
            missing_groups.retain(|group| !groups.contains(group));
        } else {
            result.unresponsive_nodes.extend(node);
            result.is_complete = false;
        }
    }

    result.is_complete &= missing_groups.is_empty();
    result
}

fn check_filter(filter: &str) -> Result<(), LiveStreamError> {
    if filter.starts_with(SHARE_PREFIX) {
        let why = "a shared subscription is not supported here; omit the $share/GROUP/ prefix";
        return Err(LiveStreamError::InvalidFilter(why.to_owned()));
    }
    check_topic_filter(filter).map_err(|error| LiveStreamError::InvalidFilter(error.to_string()))
}
