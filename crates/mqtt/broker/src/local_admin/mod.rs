//! This node's part of an operator's request. `rollcall-client-admin` sends the requests and merges the replies.

mod credentials;
mod live_subscription;
mod policy_preview;
mod routing;
mod search;
mod sessions;

use crate::{
    access::{AccessEnforcer, refresh::LoginRefreshes},
    connection::registry::Registry,
    diagnostics::{closed_connections::ClosedConnections, packet_traces::PacketTraces, refusals::RefusalLog},
    inboxes::Inboxes,
    instance_limits::InstanceLimits,
    local_admin::{credentials::CredentialChecks, live_subscription::LiveSubscriptions},
    metrics::Metrics,
    peers::{
        PEER_REQUEST_TIMEOUT, PeerCallResult, PeerClient, call_peer,
        wire::{PeerReply, PeerRequest, SessionChangeResult, parse_client_id},
    },
    resources::Resources,
    retained::Retained,
    session_limits::SessionLimits,
    sessions::Sessions,
    subscribe::{SubscribeHandler, server_side::ServerSubscriber},
    subscriptions::Subscriptions,
    traces::TraceLog,
};
use rollcall_contracts::{Admission, ConnectionRecord, ConnectionTraffic, DeviceIdentities, PresenceStore, ScaleOut};
use rollcall_session::QueueLimits;
use rollcall_types::{ClientId, NodeId};
use std::{sync::Arc, time::Duration};

/// Short, because the connections of a client must be listed even without a quorum.
const SESSION_LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);

/// The broker's interface for the operator services. It exposes no session or connection.
pub struct LocalAdmin {
    pub store: Arc<dyn PresenceStore>,
    pub scale_out: Arc<ScaleOut>,
    pub inboxes: Arc<Inboxes>,
    pub refreshes: LoginRefreshes,
    pub live_subscriptions: LiveSubscriptions,
    admission: Arc<dyn Admission>,
    credentials: CredentialChecks,
    metrics: Arc<Metrics>,
    peer_client: PeerClient,
    registry: Arc<Registry>,
    subscriptions: Arc<Subscriptions>,
    session_limits: Arc<SessionLimits>,
    refusals: Arc<RefusalLog>,
    packet_traces: Arc<PacketTraces>,
    traces: Arc<TraceLog>,
    closed: Arc<ClosedConnections>,
    limits: Arc<InstanceLimits>,
    sessions: Arc<Sessions>,
    subscriber: Arc<SubscribeHandler>,
    server_subscriber: Arc<ServerSubscriber>,
}

/// What the requests about logins need.
pub(crate) struct CredentialParts {
    pub(crate) refreshes: LoginRefreshes,
    pub(crate) access: Arc<AccessEnforcer>,
    pub(crate) identities: Option<Arc<dyn DeviceIdentities>>,
}

impl LocalAdmin {
    pub(crate) fn new(
        resources: &Resources,
        inboxes: &Arc<Inboxes>,
        limits: &Arc<InstanceLimits>,
        sessions: &Arc<Sessions>,
        retained: &Arc<Retained>,
        subscriber: &Arc<SubscribeHandler>,
        credentials: CredentialParts,
    ) -> Arc<Self> {
        let CredentialParts { refreshes, access, identities } = credentials;

        routing::describe_metrics();
        Arc::new(LocalAdmin {
            store: resources.store.clone(),
            scale_out: resources.scale_out.clone(),
            inboxes: inboxes.clone(),
            refreshes,
            live_subscriptions: LiveSubscriptions::new(resources, retained),
            admission: resources.admission.clone(),
            credentials: CredentialChecks {
                admission: resources.admission.clone(),
                registry: resources.registry.clone(),
                access,
                identities,
            },
            metrics: resources.metrics.clone(),
            peer_client: resources.peer_client.clone(),
            registry: resources.registry.clone(),
            subscriptions: resources.subscriptions.clone(),
            session_limits: resources.session_limits.clone(),
            refusals: resources.refusals.clone(),
            packet_traces: resources.packet_traces.clone(),
            traces: resources.traces.clone(),
            closed: resources.closed_connections.clone(),
            limits: limits.clone(),
            sessions: sessions.clone(),
            subscriber: subscriber.clone(),
            server_subscriber: ServerSubscriber::new(subscriber, retained),
        })
    }

    #[must_use]
    pub fn live_peers(&self) -> Vec<NodeId> {
        self.peer_client.links.as_ref().map(|links| links.live_peers()).unwrap_or_default()
    }

    /// Runs an operator's request on a peer, or on this node if `node` is `None`.
    pub async fn call(&self, node: Option<NodeId>, request: &PeerRequest) -> PeerCallResult {
        let timeout = match request {
            PeerRequest::Subscribe { .. } | PeerRequest::Unsubscribe { .. } => sessions::CHANGE_TIMEOUT,
            PeerRequest::SearchSubscriptions(_) | PeerRequest::ListDelayedSubscribers { .. } => {
                search::NODE_SEARCH_TIMEOUT
            }
            PeerRequest::PolicyImpact(_) | PeerRequest::RevocationImpact(_) | PeerRequest::GetOverlapUsage { .. } => {
                policy_preview::COUNT_TIMEOUT
            }
            _ => PEER_REQUEST_TIMEOUT,
        };

        match (node, &self.peer_client.links) {
            (None, _) => self.handle(request.clone()).await.map_or(PeerCallResult::Refused, PeerCallResult::Replied),
            (Some(node), Some(links)) => call_peer(&**links, node, request, timeout).await,
            (Some(_), None) => PeerCallResult::NoReply,
        }
    }

    pub(crate) async fn handle(&self, request: PeerRequest) -> Result<PeerReply, String> {
        Ok(match request {
            PeerRequest::GetSession { client_id } => self.describe_local_session(&parse_client_id(&client_id)?),
            PeerRequest::Subscribe { client_id, epoch, subscription } => PeerReply::ChangeResult(
                self.subscribe_locally(&parse_client_id(&client_id)?, epoch, subscription).await.into(),
            ),
            PeerRequest::Unsubscribe { client_id, epoch, filter } => PeerReply::ChangeResult(
                self.unsubscribe_locally(&parse_client_id(&client_id)?, epoch, &filter).await.into(),
            ),
            PeerRequest::EndSession { client_id, up_to } => PeerReply::ChangeResult(SessionChangeResult::Applied {
                changed: self.end_local_session(&parse_client_id(&client_id)?, up_to),
            }),
            PeerRequest::ListSuspensions(client_id) => PeerReply::Suspensions(self.local_suspensions(&client_id)),
            PeerRequest::ListInterests { prefix, after, limit, with_members } => {
                self.interest_page(&prefix, &after, limit, with_members)
            }
            PeerRequest::RefreshLogins(request) => {
                self.refreshes.start_or_poll(*request).map_or(PeerReply::Unavailable, PeerReply::Refresh)
            }
            PeerRequest::CountTopics => PeerReply::TopicCounts(self.metrics.topics.counts()),
            PeerRequest::CountRouting => PeerReply::Routing(self.routing_report().await),
            PeerRequest::SearchRefusals(query) => PeerReply::RefusalRecords(self.refusals.find_local(query)),
            PeerRequest::ListConnections(client_id) => PeerReply::Connections(self.local_connections(&client_id)),
            PeerRequest::GetUnacknowledgedTime(client_id) => PeerReply::UnacknowledgedMs(
                self.registry.connection_of(&client_id).map_or(0, |open| open.unacknowledged_ms()),
            ),
            PeerRequest::ListLosses(client_id) => PeerReply::Losses(self.metrics.losses.of_client(&client_id)),
            PeerRequest::GetTraffic(client_id) => PeerReply::Traffic(self.local_traffic(&client_id)),
            PeerRequest::SearchSubscriptions(request) => {
                let (search, window) = *request;
                PeerReply::FoundSubscriptions(self.local_subscriptions(&search, window).await.into_matches())
            }
            PeerRequest::ListDelayedSubscribers { delay_ms_min, limit } => {
                PeerReply::DelayedSubscribers(self.local_delayed(delay_ms_min, limit).await.into_matches())
            }
            PeerRequest::PolicyImpact(proposed) => self.local_impact(&proposed).await,
            PeerRequest::RevocationImpact(list) => self.local_revocation_impact(&list).await,
            PeerRequest::GetOverlapUsage { username, after, limit } => {
                self.credentials.overlap_usage(&username, &after, limit).await
            }
            PeerRequest::CheckDeviceKeys(client_ids) => self.credentials.check_device_keys(client_ids).await,
            PeerRequest::ListKeysInUse(client_ids) => self.credentials.keys_in_use(client_ids).await,
            PeerRequest::PollPacketTrace { id, filter } => {
                self.packet_traces.poll(id, &filter).map_or(PeerReply::Unavailable, PeerReply::PacketTrace)
            }
            PeerRequest::Trace { id, client_id } => PeerReply::Trace(self.traces.find_local(id, client_id.as_ref())),
            _ => return Err("unsupported session request".to_owned()),
        })
    }

    fn local_connections(&self, client_id: &ClientId) -> Vec<ConnectionRecord> {
        // In this order, a connection that closes in between is not listed twice.
        let closed = self.closed.find(client_id);
        self.registry.connection_of(client_id).map(|open| open.describe()).into_iter().chain(closed).collect()
    }

    fn local_traffic(&self, client_id: &ClientId) -> Option<ConnectionTraffic> {
        let open = self.registry.connection_of(client_id)?;
        Some(ConnectionTraffic { received: open.received.counts(), sent: open.sent.counts() })
    }

    /// Returns `None` if the limits depend on the session's user, and the session cannot be found.
    pub async fn persistent_queue_limits(&self, client_id: &ClientId) -> Option<QueueLimits> {
        if !self.session_limits.differ_by_user() {
            return Some(self.session_limits.persistent_queue(""));
        }
        let found = tokio::time::timeout(SESSION_LOOKUP_TIMEOUT, self.inboxes.find_session(client_id)).await.ok()?;
        Some(self.session_limits.persistent_queue(&found.ok()??.username))
    }

    /// Writes the topic metrics to the current recorder. Use a new one each time, so that deleted metrics disappear.
    pub fn export_topic_metrics(&self) {
        self.metrics.topics.export();
    }

    /// Counts the suspended subscriptions of this node's sessions, and of the offline sessions in the groups that it
    /// leads. Also returns one of their clients.
    #[must_use]
    pub fn suspensions(&self) -> Option<(u64, ClientId)> {
        let mut found = Vec::from_iter(self.subscriptions.suspensions());
        if let Some(log) = self.inboxes.log() {
            for group in log.groups() {
                log.inspect_if_leader(group, &mut |state, _| found.extend(state.offline_suspensions()));
            }
        }
        found.into_iter().reduce(|(sum, client_id), (count, _)| (sum + count, client_id))
    }
}
