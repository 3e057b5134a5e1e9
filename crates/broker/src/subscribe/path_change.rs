//! Changes of subscriptions that move a topic between its two paths to a persistent session.
//!
//! A QoS 1 or 2 message goes through the inbox, unless only subscriptions of QoS 0 match it. Then the session's node delivers it.
//! A change opens the new path first, waits for the messages in flight on the old one, and then closes that. No message is lost,
//! and one that is published meanwhile may arrive on both.

use crate::{
    client_session::ClientSession, inboxes::write::FLUSH_TIMEOUT, peers::wire::Request, subscribe::SubscribeHandler,
    subscriptions::PathChange,
};
use futures_util::future::{OptionFuture, join_all};
use rollcall_contracts::{Announced, InboxLog};
use rollcall_inbox::{Answer, Operation, Query, Reader, Subscription};
use rollcall_types::InboxGroup;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Pause before a group is asked again whether it has relayed its messages.
const RELAY_POLL_INTERVAL: Duration = Duration::from_millis(25);

impl SubscribeHandler {
    /// Runs as a task, so that the node's table and the inbox agree in the end even if the caller gives up.
    pub(super) fn subscribe_with_path_change(
        self: &Arc<Self>,
        session: Arc<ClientSession>,
        mut subscriptions: Vec<Subscription>,
        paths: PathChange,
    ) -> Announced {
        let this = self.clone();
        let task = self.session_tasks.spawn(async move {
            let link = session.inbox.as_deref()?;
            if paths.out_of_inbox {
                this.flush_path_to_inbox(link.group.id).await;
            }
            // A policy or an operator may have removed one meanwhile.
            subscriptions.retain(|one| this.subscriptions.contains(&session, &one.filter));
            let filters: Vec<String> = subscriptions.iter().map(|one| one.filter.clone()).collect();
            let written = this.inboxes.subscribe_inbox(link, subscriptions);
            let removed: Vec<String> =
                filters.iter().filter(|filter| !this.subscriptions.contains(&session, filter)).cloned().collect();
            if !removed.is_empty() {
                drop(link.propose(Operation::Unsubscribe(link.attachment, removed)));
            }
            let is_known = written.await;
            if paths.into_inbox {
                this.peer_client.ask_other_nodes(|me| Request::Flush { to: me }, FLUSH_TIMEOUT).await;
                this.subscriptions.settle(&session, &filters);
            }
            Some(is_known)
        });
        Box::pin(async move { matches!(task.await, Ok(Some(true))) })
    }

    /// Removes subscriptions from the inbox. `out_of_inbox`: one of QoS 0 may take their messages over.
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
        let proposed = link.unsubscribing.lock().insert(CancellationToken::new()).clone().drop_guard();
        let (this, session) = (self.clone(), session.clone());
        self.session_tasks.spawn(async move {
            let Some(link) = &session.inbox else { return };
            this.flush_path_to_inbox(link.group.id).await;
            filters.retain(|filter| !this.subscriptions.contains(&session, filter));
            drop(link.propose(Operation::Unsubscribe(link.attachment, filters)));
            drop(proposed);
        });
    }

    /// Returns when all nodes route to this one, and what they published before is in the group.
    async fn flush_path_to_inbox(&self, group: InboxGroup) {
        let flushed = async {
            OptionFuture::from(self.subscriptions.announce()).await;
            tokio::join!(
                self.inboxes.flush_inbox_writes(),
                self.peer_client.ask_other_nodes(|_| Request::FlushInboxWrites, FLUSH_TIMEOUT)
            );
            let log = self.inboxes.inbox_log().filter(|log| log.has_format_7())?.as_ref();
            Some(join_all(log.groups().into_iter().map(|source| flush_relay(log, source, group))).await)
        };
        let _ = timeout(FLUSH_TIMEOUT, flushed).await;
    }
}

/// Returns when the target has taken the QoS 2 messages that the source holds for it now.
async fn flush_relay(log: &dyn InboxLog, source: InboxGroup, target: InboxGroup) -> Option<()> {
    let waiting = async || match log.query(source, Query::Numbers(vec![Reader::Group(target)])).await {
        Ok((_, Answer::Numbers(mut numbers))) => numbers.pop(),
        _ => None,
    };
    let mut numbers = waiting().await?;
    while !numbers.is_empty() {
        sleep(RELAY_POLL_INTERVAL).await;
        numbers.start = waiting().await?.start;
    }
    Some(())
}
