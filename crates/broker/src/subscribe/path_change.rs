//! Handles subscription changes that switch a topic between the two delivery paths of a persistent session.
//!
//! A QoS 1 or 2 message goes through the inbox, unless only QoS 0 subscriptions match it. In that case the session's
//! node delivers it directly. A change opens the new path, waits for the messages in flight on the old path, and then
//! closes the old path. No message is lost, and one that arrives on both paths is recognized by its id and sent once.

use crate::{
    client_session::ClientSession,
    connection::Connection,
    inboxes::{tagging::may_overlap, write::FLUSH_TIMEOUT},
    peers::wire::PeerRequest,
    subscribe::SubscribeHandler,
    subscriptions::PathChange,
};
use futures_util::future::{BoxFuture, OptionFuture, join_all};
use rollcall_contracts::{InboxLog, RoutePropagation};
use rollcall_inbox::{InboxQueryResponse, Operation, Query, Reader, Subscription};
use rollcall_types::{InboxGroup, QoS, split_condition, split_shared};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Delay between two checks of whether an inbox group has relayed its QoS 2 messages to another group.
const RELAY_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// A request that needs more comparisons of filters is assumed to change paths.
const COMPARISONS_MAX: usize = 4096;

impl SubscribeHandler {
    /// Returns a future that must finish before these filters are unsubscribed, if that may change a delivery path.
    pub fn prepare_unsubscribe(
        self: &Arc<Self>,
        connection: &Connection,
        filters: &[String],
    ) -> Option<BoxFuture<'static, ()>> {
        self.prepare_path_change(&connection.session, filters.iter().map(|filter| (filter.as_str(), None)))
    }

    /// If subscribing at these QoS levels (`None` unsubscribes) may change a delivery path, returns a future that
    /// resolves once all affected messages that are still in flight have an id.
    pub(super) fn prepare_path_change<'a>(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        changes: impl Iterator<Item = (&'a str, Option<QoS>)>,
    ) -> Option<BoxFuture<'static, ()>> {
        let link = session.inbox.as_deref().filter(|link| link.group.log.has_format_8())?;
        let is_candidate = |(filter, qos): &(&str, Option<QoS>)| match qos {
            Some(QoS::AtMostOnce) => split_shared(filter).is_none() && self.subscriptions.contains(session, filter),
            _ => session.may_overlap_qos_0(filter),
        };
        let mut changes: Vec<_> = changes.filter(is_candidate).collect();
        let present = if changes.is_empty() { Vec::new() } else { self.subscriptions.export(session) };
        if changes.len() * present.len() <= COMPARISONS_MAX {
            changes.retain(|(filter, qos)| changes_path(&present, filter, *qos));
        }
        if changes.is_empty() {
            return None;
        }
        let filters: Vec<String> = changes.into_iter().map(|(filter, _)| filter.to_owned()).collect();
        link.duplicates.lock().start(self.lease.now());
        self.inboxes.tagger.start(&filters);
        let (this, group) = (self.clone(), link.group.id);
        Some(Box::pin(async move {
            let tagged = async {
                this.peer_client.broadcast(|to| PeerRequest::TagMessages { filters, to }, FLUSH_TIMEOUT).await;
                this.flush_path_to_inbox(group).await;
            };
            let _ = timeout(FLUSH_TIMEOUT, tagged).await;
        }))
    }

    /// Writes subscriptions that switch messages between direct delivery and the inbox. It runs as a task, so that the
    /// node's subscription table and the inbox end up consistent even if the caller drops the future.
    pub(super) fn subscribe_with_path_change(
        self: &Arc<Self>,
        session: Arc<ClientSession>,
        mut subscriptions: Vec<Subscription>,
        paths: PathChange,
    ) -> RoutePropagation {
        let this = self.clone();
        let task = self.session_tasks.spawn(async move {
            let link = session.inbox.as_deref()?;
            if paths.out_of_inbox {
                this.flush_path_to_inbox(link.group.id).await;
            }
            // A policy change or an operator may have removed a subscription in the meantime.
            subscriptions.retain(|one| this.subscriptions.contains(&session, split_condition(&one.filter).0));
            let filters: Vec<String> = subscriptions.iter().map(|one| split_condition(&one.filter).0.into()).collect();
            let written =
                this.subscriptions.with_suspensions(&session, subscriptions, |all| this.inboxes.subscribe(link, all));
            let removed: Vec<String> =
                filters.iter().filter(|filter| !this.subscriptions.contains(&session, filter)).cloned().collect();
            if !removed.is_empty() {
                drop(link.propose(Operation::Unsubscribe(link.attachment, removed)));
            }
            let is_known = written.await;
            if paths.into_inbox {
                this.peer_client.broadcast(|me| PeerRequest::Flush { to: me }, FLUSH_TIMEOUT).await;
                this.inboxes.routing.wait().await;
                this.subscriptions.finish_switch_to_inbox(&session, &filters);
            }
            Some(is_known)
        });
        Box::pin(async move { matches!(task.await, Ok(Some(true))) })
    }

    /// Removes subscriptions from the inbox. `out_of_inbox` is true if a QoS 0 subscription may receive their messages
    /// from now on.
    pub(super) fn write_unsubscribe(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        mut filters: Vec<String>,
        out_of_inbox: bool,
    ) {
        let Some(link) = &session.inbox else { return };
        if !out_of_inbox {
            return drop(link.propose(Operation::Unsubscribe(link.attachment, filters)));
        }
        let proposed = link.unsubscribe_proposed.lock().insert(CancellationToken::new()).clone().drop_guard();
        let (this, session) = (self.clone(), session.clone());
        self.session_tasks.spawn(async move {
            let Some(link) = &session.inbox else { return };
            this.flush_path_to_inbox(link.group.id).await;
            filters.retain(|filter| !this.subscriptions.contains(&session, filter));
            drop(link.propose(Operation::Unsubscribe(link.attachment, filters)));
            drop(proposed);
        });
    }

    /// Waits until all nodes know this node's current routes, and the messages that they accepted earlier are committed
    /// in the inbox group `group`.
    async fn flush_path_to_inbox(&self, group: InboxGroup) {
        let flushed = async {
            OptionFuture::from(self.subscriptions.announce()).await;
            tokio::join!(
                self.inboxes.flush_writes(),
                self.peer_client.broadcast(|_| PeerRequest::FlushInboxWrites, FLUSH_TIMEOUT)
            );
            let log = self.inboxes.bootstrapped_log().filter(|log| log.has_format_7())?.as_ref();
            Some(join_all(log.groups().into_iter().map(|source| flush_relay(log, source, group))).await)
        };
        let _ = timeout(FLUSH_TIMEOUT, flushed).await;
    }
}

fn changes_path(present: &[rollcall_types::Subscription], filter: &str, qos: Option<QoS>) -> bool {
    let in_inbox = present.iter().find(|one| one.filter == filter && one.qos > QoS::AtMostOnce);
    let overlaps_direct = || present.iter().any(|one| one.qos == QoS::AtMostOnce && may_overlap(&one.filter, filter));
    match qos {
        Some(QoS::AtMostOnce) => in_inbox.is_some(),
        Some(_) => in_inbox.is_none_or(|one| one.condition.is_some()) && overlaps_direct(),
        None => in_inbox.is_some() && overlaps_direct(),
    }
}

/// Waits until the inbox group `target` has copied the QoS 2 messages that the inbox group `source` currently holds for
/// it.
async fn flush_relay(log: &dyn InboxLog, source: InboxGroup, target: InboxGroup) -> Option<()> {
    let waiting = async || match log.query(source, Query::NumberRanges(vec![Reader::Group(target)])).await {
        Ok((_, InboxQueryResponse::NumberRanges(mut numbers))) => numbers.pop(),
        _ => None,
    };
    let mut numbers = waiting().await?;
    while !numbers.is_empty() {
        sleep(RELAY_POLL_INTERVAL).await;
        numbers.start = waiting().await?.start;
    }
    Some(())
}
