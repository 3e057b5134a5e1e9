//! Handles subscription changes that switch a topic between the two delivery paths of a persistent session.
//!
//! A QoS 1 or 2 message goes through the inbox, unless only QoS 0 subscriptions match it. In that case the session's
//! node delivers it directly. A change opens the new path, waits for the messages in flight on the old path, and then
//! closes the old path. No message is lost, and one that arrives on both paths is recognized by its id and sent once.
//! If a wait times out, the change is refused or the connection is closed.
//!
//! `link.propose` submits its operation to the inbox group at once. Dropping its result skips only the wait.

use crate::{
    client_session::ClientSession,
    connection::Connection,
    peers::wire::PeerRequest,
    subscribe::SubscribeHandler,
    subscriptions::{PathChange, overlap::may_overlap},
};
use futures_util::future::BoxFuture;
use rollcall_contracts::RoutePropagation;
use rollcall_inbox::{Operation, Subscription};
use rollcall_session::CloseReason;
use rollcall_types::{QoS, split_condition, split_shared};
use std::{collections::HashMap, sync::Arc};
use tokio_util::sync::CancellationToken;

/// A request that needs more comparisons of filters is assumed to overlap a QoS 0 subscription.
const COMPARISONS_MAX: usize = 4096;

/// A filter and its new subscription. `None` unsubscribes.
type Change<'a> = (&'a str, Option<&'a rollcall_types::Subscription>);

impl SubscribeHandler {
    /// Returns a future that must finish before these filters are unsubscribed, if that may change a delivery path.
    pub fn prepare_unsubscribe(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        filters: &[String],
    ) -> Option<BoxFuture<'static, ()>> {
        let preparation =
            self.prepare_path_change(&connection.session, filters.iter().map(|filter| (filter.as_str(), None)))?;
        let connection = connection.clone();
        Some(Box::pin(async move {
            // MQTT 3 cannot refuse an UNSUBSCRIBE, so a timeout closes the connection.
            if !preparation.await {
                close_after_timeout(&connection);
            }
        }))
    }

    /// Returns `None` if none of these changes can switch a delivery path. Otherwise it returns a future that the
    /// caller must await first. The future makes all nodes tag the affected messages with an id, and waits for the
    /// untagged ones in flight. It yields false on timeout.
    pub(super) fn prepare_path_change<'a>(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        changes: impl Iterator<Item = Change<'a>>,
    ) -> Option<BoxFuture<'static, bool>> {
        let link = session.inbox.as_deref()?;

        // Copying all subscriptions is expensive, so first rule out the changes that cannot switch a path.
        let is_candidate = |(filter, new): &Change<'_>| match new.map(|new| new.qos) {
            // A QoS 0 subscription matters only if it replaces an existing one, which may be a downgrade.
            Some(QoS::AtMostOnce) => split_shared(filter).is_none() && self.subscriptions.contains(session, filter),
            // A QoS 1 or 2 subscription, or an unsubscribe, matters only if the session also has a QoS 0 subscription.
            _ => session.may_overlap_qos_0(filter),
        };

        // Compare the remaining changes with the session's current subscriptions.
        let mut changes: Vec<_> = changes.filter(is_candidate).collect();
        let current = if changes.is_empty() { Vec::new() } else { self.subscriptions.export(session) };
        let paths = CurrentPaths::new(&current, changes.len());
        changes.retain(|change| paths.is_changed_by(*change));
        if changes.is_empty() {
            return None;
        }

        let filters: Vec<String> = changes.into_iter().map(|(filter, _)| filter.to_owned()).collect();
        let this = self.clone();
        let session = session.clone();
        let group = link.group.id;
        Some(Box::pin(async move {
            // During the change a message may arrive on both paths. Every node tags the matching messages with an id,
            // and the session drops the second copy.
            let tagging_period = this.inboxes.tagging_period();
            if let Some(link) = &session.inbox {
                let tagging_deadline =
                    this.lease.now().plus_ms(u64::try_from(tagging_period.as_millis()).unwrap_or(u64::MAX));
                link.duplicates.lock().start(tagging_deadline);
            }

            this.inboxes.tagger.start(&filters, tagging_period);

            // Have the other nodes start tagging, and then wait for the messages that they sent without an id.
            let flush_untagged = async {
                this.flusher().flush_peers(|this_node| PeerRequest::TagMessages { filters, to: this_node }).await;
                this.flusher().flush_inbox(group).await;
            };

            // `limit_change` applies the timeout for subscription changes.
            this.inboxes.limit_change(flush_untagged).await.is_ok()
        }))
    }

    /// Writes subscriptions that switch messages between direct delivery and the inbox. It runs as a task, so that the
    /// node's subscription table and the inbox end up consistent even if the caller drops the future.
    pub(super) fn subscribe_with_path_change(
        self: &Arc<Self>,
        connection: Arc<Connection>,
        mut subscriptions: Vec<Subscription>,
        paths: PathChange,
    ) -> RoutePropagation {
        let this = self.clone();
        let session = connection.session.clone();

        // This future yields whether all nodes know the new routes, or `None` if the session has no inbox.
        let switch_paths = async move {
            let link = session.inbox.as_deref()?;

            // The messages in flight to the inbox must arrive before the inbox stops accepting them.
            if paths.out_of_inbox {
                this.flusher().flush_inbox(link.group.id).await;
            }

            // A policy change or an operator may have removed a subscription in the meantime. In the inbox's format, a
            // filter includes its condition; `split_condition(..).0` is the topic filter alone.
            subscriptions
                .retain(|subscription| this.subscriptions.contains(&session, split_condition(&subscription.filter).0));
            let filters: Vec<String> =
                subscriptions.iter().map(|subscription| split_condition(&subscription.filter).0.into()).collect();

            // Write the subscriptions to the inbox, with a mark on those that a policy has suspended.
            let inbox_write = this
                .subscriptions
                .with_suspensions(&session, subscriptions, |marked| this.inboxes.subscribe(link, marked));

            // A subscription may also have been removed from the table between the check above and the write. The write
            // would then leave it in the inbox, so remove it there.
            let removed: Vec<String> =
                filters.iter().filter(|filter| !this.subscriptions.contains(&session, filter)).cloned().collect();
            if !removed.is_empty() {
                drop(link.propose(Operation::Unsubscribe(link.attachment, removed)));
            }

            let are_routes_known = inbox_write.await;

            // Direct delivery stops only after the messages on that path have arrived: those that other nodes have
            // sent, and those that this node is routing right now.
            if paths.into_inbox {
                this.flusher().flush_peers(|this_node| PeerRequest::Flush { to: this_node }).await;
                this.inboxes.routing.wait().await;
                this.subscriptions.finish_switch_to_inbox(&session, &filters);
            }
            Some(are_routes_known)
        };

        let inboxes = self.inboxes.clone();
        let task = self.session_tasks.spawn(async move {
            // `limit_change` applies the timeout for subscription changes.
            match inboxes.limit_change(switch_paths).await {
                Ok(are_routes_known) => are_routes_known == Some(true),
                Err(_elapsed) => {
                    close_after_timeout(&connection);
                    false
                }
            }
        });

        // A task that was cancelled or has panicked counts as a failure.
        Box::pin(async move { task.await.unwrap_or(false) })
    }

    /// Removes subscriptions from the inbox, without waiting for the commit. `out_of_inbox` is true if a QoS 0
    /// subscription may receive their messages from now on. The removal is then delayed until the messages in flight
    /// have arrived.
    pub(super) fn write_unsubscribe(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        mut filters: Vec<String>,
        out_of_inbox: bool,
    ) {
        let Some(link) = &connection.session.inbox else { return };

        // The flush below needs a quorum in every inbox group, so it is skipped unless a filter overlaps one of the
        // session's remaining QoS 0 subscriptions. Without `out_of_inbox`, the empty list makes that check false.
        let remaining = if out_of_inbox { self.subscriptions.export(&connection.session) } else { Vec::new() };
        let paths = CurrentPaths::new(&remaining, filters.len());
        let switches_to_direct = filters.iter().any(|filter| paths.overlaps_direct(filter));
        if !switches_to_direct {
            return link.propose_with_next(Operation::Unsubscribe(link.attachment, filters));
        }

        // `Connection::wait_committed` must not finish before the removal is proposed, so it waits for the token in
        // `unsubscribe_proposed`. Dropping this guard cancels the token, which ends that wait.
        let proposed_guard = link.unsubscribe_proposed.lock().insert(CancellationToken::new()).clone().drop_guard();
        let this = self.clone();
        let session = connection.session.clone();
        let connection = connection.clone();
        self.session_tasks.spawn(async move {
            let Some(link) = &session.inbox else { return };

            // Messages in flight to the inbox must arrive before the subscription is removed there. If the timeout of
            // `limit_change` expires first, the connection is closed, and the subscription is still removed.
            if this.inboxes.limit_change(this.flusher().flush_inbox(link.group.id)).await.is_err() {
                close_after_timeout(&connection);
            }

            // Keep a filter in the inbox if the client has subscribed to it again during the flush.
            filters.retain(|filter| !this.subscriptions.contains(&session, filter));
            drop(link.propose(Operation::Unsubscribe(link.attachment, filters)));
            drop(proposed_guard);
        });
    }
}

/// Ends a change that can be neither finished nor refused. The next connection loads its subscriptions from the inbox.
fn close_after_timeout(connection: &Connection) {
    if connection.request_close(CloseReason::SubscriptionChangeTimedOut) {
        tracing::warn!("closed a connection because not every node confirmed its subscription change in time");
    }
}

/// A session's subscriptions, by delivery path.
struct CurrentPaths<'a> {
    /// The QoS 1 and 2 subscriptions, by filter.
    in_inbox: HashMap<&'a str, &'a rollcall_types::Subscription>,
    /// The filters of the QoS 0 subscriptions.
    direct: Vec<&'a str>,
    /// True if comparing every changed filter with every direct one would exceed [`COMPARISONS_MAX`].
    assumes_overlap: bool,
}

impl<'a> CurrentPaths<'a> {
    /// Sorts the subscriptions by path. `change_count` is the number of filters that the caller will compare with them.
    fn new(current: &'a [rollcall_types::Subscription], change_count: usize) -> Self {
        let in_inbox = current
            .iter()
            .filter(|subscription| subscription.qos > QoS::AtMostOnce)
            .map(|subscription| (subscription.filter.as_str(), subscription));

        let direct: Vec<_> = current
            .iter()
            .filter(|subscription| subscription.qos == QoS::AtMostOnce)
            .map(|subscription| subscription.filter.as_str())
            .collect();
        let assumes_overlap = change_count * direct.len() > COMPARISONS_MAX;
        CurrentPaths { in_inbox: in_inbox.collect(), direct, assumes_overlap }
    }

    fn overlaps_direct(&self, filter: &str) -> bool {
        self.assumes_overlap || self.direct.iter().any(|direct| may_overlap(direct, filter))
    }

    /// Returns true if the change may move a topic from one delivery path to the other.
    fn is_changed_by(&self, change: Change<'_>) -> bool {
        let (filter, new) = change;
        let current_in_inbox = self.in_inbox.get(filter);

        match new {
            // A downgrade to QoS 0 takes the filter's messages out of the inbox.
            Some(new) if new.qos == QoS::AtMostOnce => current_in_inbox.is_some(),
            // The inbox may take over messages from a QoS 0 subscription, if the filter is new or its condition
            // changes.
            Some(new) => {
                let may_match_more = match current_in_inbox {
                    Some(current) => current.condition.is_some() && current.condition != new.condition,
                    None => true,
                };
                may_match_more && self.overlaps_direct(filter)
            }
            // After an unsubscribe, a QoS 0 subscription may take over the filter's messages.
            None => current_in_inbox.is_some() && self.overlaps_direct(filter),
        }
    }
}
