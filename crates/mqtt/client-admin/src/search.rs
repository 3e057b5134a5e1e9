//! Searches the cluster's sessions, subscriptions and slow subscribers. The inbox groups answer for persistent sessions,
//! and each node for the sessions in its memory.

use crate::nodes::ClientAdmin;
use futures_util::future::join_all;
use rollcall_broker::{PeerReply, PeerRequest};
use rollcall_contracts::{ControlError, DelayedSubscriber, NodeSearchResult, StatusError};
use rollcall_inbox::{
    FoundSubscription, InboxQueryResponse, PersistentSession, Query, SessionSearch, SubscriptionSearch,
};
use rollcall_search::{Matches, Ranking, SearchPage, SearchRow, Window};
use rollcall_types::ClientId;
use std::time::Duration;

/// Slow subscribers are listed even if an inbox group does not respond.
const INBOX_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

impl ClientAdmin {
    pub(crate) async fn find_sessions(
        &self,
        search: SessionSearch,
        window: Window,
    ) -> Result<SearchPage<PersistentSession>, ControlError> {
        let mut ranking = Ranking::new(window);
        let query = move |window, after| Query::SearchSessions(Box::new((search.clone(), window)), after);
        let step = |response| match response {
            InboxQueryResponse::FoundSessions(found, resume) => Some((found, resume)),
            _ => None,
        };

        self.scan_inboxes(&mut ranking, query, step).await?;
        Ok(ranking.into_page())
    }

    pub(crate) async fn find_subscriptions(
        &self,
        search: SubscriptionSearch,
        window: Window,
    ) -> Result<NodeSearchResult<FoundSubscription>, ControlError> {
        let request = PeerRequest::SearchSubscriptions(Box::new((search.clone(), window.clone())));
        let mut ranking = Ranking::new(window);
        let mut unresponsive_nodes = Vec::new();
        for (node, reply) in self.request_all(&request).await {
            match reply {
                Some(PeerReply::FoundSubscriptions(found)) => ranking.merge(found),
                _ => unresponsive_nodes.extend(node),
            }
        }

        let query = move |window, after| Query::SearchSubscriptions(Box::new((search.clone(), window)), after);
        let step = |response| match response {
            InboxQueryResponse::FoundSubscriptions(found, resume) => Some((found, resume)),
            _ => None,
        };
        self.scan_inboxes(&mut ranking, query, step).await?;
        Ok(NodeSearchResult { page: ranking.into_page(), unresponsive_nodes })
    }

    pub(crate) async fn find_delayed(&self, delay_ms_min: u64, limit: u16) -> NodeSearchResult<DelayedSubscriber> {
        let request = PeerRequest::ListDelayedSubscribers { delay_ms_min, limit };
        let mut ranking = Ranking::new(Window::new(true, None, limit));
        let mut unresponsive_nodes = Vec::new();
        for (node, reply) in self.request_all(&request).await {
            match reply {
                Some(PeerReply::DelayedSubscribers(found)) => ranking.merge(found),
                _ => unresponsive_nodes.extend(node),
            }
        }

        let SearchPage { rows, total, next } = ranking.into_page();
        let rows = join_all(rows.into_iter().map(|row| self.with_inbox_counts(row))).await;
        NodeSearchResult { page: SearchPage { rows, total, next }, unresponsive_nodes }
    }

    async fn with_inbox_counts(&self, mut row: DelayedSubscriber) -> DelayedSubscriber {
        let Some(read) = row.read_from_inbox else { return row };
        let stored = tokio::time::timeout(INBOX_LOOKUP_TIMEOUT, self.inboxes.describe_session(&row.client_id)).await;
        if let Ok(Ok(session)) = stored {
            row.queued_messages += u64::from(session.queued_messages).saturating_sub(read);
            row.dropped_messages += session.dropped_messages;
        }
        row
    }

    /// Runs one step at a time, so that a search never occupies more than one thread of the cluster.
    async fn scan_inboxes<R: SearchRow>(
        &self,
        ranking: &mut Ranking<R>,
        query: impl Fn(Window, Option<ClientId>) -> Query,
        step: impl Fn(InboxQueryResponse) -> Option<(Matches<R>, Option<ClientId>)>,
    ) -> Result<(), StatusError> {
        let Some(log) = self.inboxes.log() else { return Ok(()) };
        for group in log.groups() {
            let mut after = None;
            loop {
                let request = query(ranking.window().clone(), after);
                let (_, response) = log.query(group, request).await.map_err(|_| StatusError::NoQuorum)?;
                let (found, resume) = step(response).ok_or(StatusError::NoQuorum)?;
                ranking.merge(found);
                after = resume;

                if after.is_none() {
                    break;
                }

                tokio::task::yield_now().await;
            }
        }

        Ok(())
    }
}
