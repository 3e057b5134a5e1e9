//! Searches the sessions in this node's memory for subscriptions and slow subscribers.

use crate::{client_session::ClientSession, connection::Connection, local_admin::LocalAdmin};
use rollcall_contracts::DelayedSubscriber;
use rollcall_inbox::{FoundSubscription, SubscriptionSearch};
use rollcall_search::{Matches, Ranking, Scan, Window};
use rollcall_types::NodeId;
use std::{sync::Arc, time::Duration};

/// The number of local sessions that a search reads before it yields to other tasks.
const BATCH_SIZE: usize = 256;
/// Time for a node to read all its sessions.
pub(super) const NODE_SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

impl LocalAdmin {
    pub(super) async fn local_subscriptions(
        &self,
        search: &SubscriptionSearch,
        window: Window,
    ) -> Ranking<FoundSubscription> {
        let mut ranking = Ranking::new(window);
        for shard in 0..self.registry.shard_count() {
            let connected: Vec<Arc<ClientSession>> =
                self.registry.connections_in(shard).iter().map(|connection| connection.session.clone()).collect();
            self.rank_subscriptions(&connected, search, &mut ranking).await;
        }
        ranking
    }

    async fn rank_subscriptions(
        &self,
        sessions: &[Arc<ClientSession>],
        search: &SubscriptionSearch,
        ranking: &mut Ranking<FoundSubscription>,
    ) {
        let mut remaining = sessions.iter();
        while !remaining.as_slice().is_empty() {
            let found = self.scan_subscriptions(&mut remaining, search, ranking.window());
            ranking.merge(found);
            tokio::task::yield_now().await;
        }
    }

    /// Consumes the sessions of one step.
    fn scan_subscriptions(
        &self,
        sessions: &mut std::slice::Iter<'_, Arc<ClientSession>>,
        search: &SubscriptionSearch,
        window: &Window,
    ) -> Matches<FoundSubscription> {
        let mut states = Vec::new();
        let mut scan = Scan::new(window);
        let node = self.local_node();
        for session in sessions.take(BATCH_SIZE).filter(|session| !session.has_inbox()) {
            let subscriptions = self.subscriptions.states(session);
            for (subscription, _) in &subscriptions {
                scan.count_read(session.client_id.as_str().len() + subscription.filter.len());
            }

            states.push((session, subscriptions));
            if scan.is_exhausted() {
                break;
            }
        }

        for (session, subscriptions) in &states {
            for (subscription, is_suspended) in subscriptions {
                if let Some(rank) = search.rank(session.client_id.as_str(), &subscription.filter) {
                    scan.add_match(rank, (*session, subscription, *is_suspended));
                }
            }
        }

        scan.finish(|(session, subscription, is_suspended)| FoundSubscription {
            client_id: session.client_id.clone(),
            filter: subscription.filter.clone(),
            qos: subscription.qos,
            condition: subscription.condition.as_deref().map(str::to_owned),
            is_suspended,
            is_connected: session.is_connected(),
            node,
        })
    }

    pub(super) async fn local_delayed(&self, delay_ms_min: u64, limit: u16) -> Ranking<DelayedSubscriber> {
        let mut ranking = Ranking::new(Window::new(true, None, limit));
        for shard in 0..self.registry.shard_count() {
            let connections = self.registry.connections_in(shard);
            for batch in connections.chunks(BATCH_SIZE) {
                let found = self.scan_delays(batch, delay_ms_min, ranking.window());
                ranking.merge(found);
                tokio::task::yield_now().await;
            }
        }

        ranking
    }

    fn scan_delays(
        &self,
        connections: &[Arc<Connection>],
        delay_ms_min: u64,
        window: &Window,
    ) -> Matches<DelayedSubscriber> {
        let mut scan = Scan::new(window);
        let node = self.local_node();
        for connection in connections {
            let now = connection.now();
            let delay_ms = connection.with_session(|session| session.map_or(0, |session| session.delay_ms(now)));
            if delay_ms >= delay_ms_min {
                scan.add_match((delay_ms, connection.client_id.as_str(), ""), (connection, delay_ms));
            }
        }

        scan.finish(|(connection, delay_ms)| {
            let in_flight = connection.with_session(|session| session.map_or(0, |session| session.in_flight_count()));
            let session = &connection.session;
            DelayedSubscriber {
                client_id: connection.client_id.clone(),
                node,
                delay_ms,
                queued_messages: session.outstanding().messages as u64,
                in_flight: in_flight as u64,
                dropped_messages: u64::from(session.dropped_count()),
                read_from_inbox: session.has_inbox().then(|| (session.backlog().messages + in_flight) as u64),
            }
        })
    }

    fn local_node(&self) -> Option<NodeId> {
        self.peer_client.links.as_ref().map(|links| links.local_node_id())
    }
}
