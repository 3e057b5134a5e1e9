//! Finds the subscribers that a source should wait for. Delayed acknowledgements only slow a publisher down, but a source
//! can pause without loss.

use crate::{
    client_session::ClientSession,
    connection::registry::Registry,
    inboxes::Inboxes,
    peers::{
        PeerClient,
        wire::{PeerReply, PeerRequest},
    },
    permissions::target_client,
    resources::Resources,
    subscriptions::Subscriptions,
};
use futures_util::future::{join, join_all};
use rollcall_contracts::{InboxLog, LeaseGate};
use rollcall_inbox::{Audience, InboxQueryResponse, Query};
use rollcall_types::{ClientId, InboxGroup};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// A source does not wait for a subscriber that has consumed nothing for this long.
const STALLED_AFTER_MS: u64 = 10_000;
/// A node or an inbox group that takes longer counts as having no slow subscriber.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

pub struct SlowSubscribers {
    lease: Arc<dyn LeaseGate>,
    peer_client: PeerClient,
    registry: Arc<Registry>,
    subscriptions: Arc<Subscriptions>,
    inboxes: Arc<Inboxes>,
}

impl SlowSubscribers {
    pub(crate) fn new(resources: &Resources, inboxes: &Arc<Inboxes>) -> Self {
        SlowSubscribers {
            lease: resources.lease.clone(),
            peer_client: resources.peer_client.clone(),
            registry: resources.registry.clone(),
            subscriptions: resources.subscriptions.clone(),
            inboxes: inboxes.clone(),
        }
    }

    /// Returns a recipient of these topics, on any node, that is connected and consuming, and whose QoS 1 and 2 messages
    /// fill more than half of its queue.
    pub async fn find(&self, topics: Vec<String>) -> Option<ClientId> {
        let clients = topics.iter().filter_map(|topic| ClientId::new(target_client(topic)?).ok()).collect();
        let audience = Audience { topics, clients, stalled_after_ms: STALLED_AFTER_MS };
        if let Some(found) = self.find_local(&audience) {
            return Some(found);
        }
        let (stored, remote) = join(self.find_in_inboxes(audience.clone()), self.find_on_peers(audience)).await;
        stored.or(remote)
    }

    /// Checks the queues in this node's memory.
    pub(crate) fn find_local(&self, audience: &Audience) -> Option<ClientId> {
        let (now, stalled_after) = (self.lease.now(), Duration::from_millis(audience.stalled_after_ms));
        let is_slow = |session: &Arc<ClientSession>| !session.has_inbox() && session.is_slow(stalled_after, now);
        let addressed = audience.clients.iter().filter_map(|id| Some(self.registry.connection_of(id)?.session.clone()));
        let subscribed = audience.topics.iter().flat_map(|topic| self.subscriptions.possible_recipients(topic));
        addressed.chain(subscribed).find(is_slow).map(|session| session.client_id.clone())
    }

    async fn find_on_peers(&self, audience: Audience) -> Option<ClientId> {
        let (peers, request) =
            (self.peer_client.links.as_ref()?.live_peers(), PeerRequest::FindSlowSubscriber(audience));
        let calls: Vec<_> =
            peers.into_iter().map(|node| self.peer_client.request_one(node, &request, QUERY_TIMEOUT)).collect();
        join_all(calls).await.into_iter().find_map(|reply| match reply {
            Some(PeerReply::SlowSubscriber(found)) => found,
            _ => None,
        })
    }

    async fn find_in_inboxes(&self, audience: Audience) -> Option<ClientId> {
        let (log, query) = (self.inboxes.bootstrapped_log()?, Query::SlowSubscriber(Box::new(audience)));
        let queries: Vec<_> =
            log.groups().into_iter().map(|group| find_in_group(log.as_ref(), group, &query)).collect();
        join_all(queries).await.into_iter().flatten().next()
    }
}

async fn find_in_group(log: &dyn InboxLog, group: InboxGroup, query: &Query) -> Option<ClientId> {
    let response = match log.query_local(group, query) {
        Some(response) => response,
        None if log.has_format_8() => timeout(QUERY_TIMEOUT, log.query(group, query.clone())).await.ok()?.ok()?.1,
        None => return None,
    };
    match response {
        InboxQueryResponse::SlowSubscriber(found) => found,
        _ => None,
    }
}
