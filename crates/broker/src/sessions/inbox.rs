//! Detaches a session from its inbox.

use crate::{client_session::ClientSession, sessions::Sessions};
use futures_util::future::{BoxFuture, FutureExt, OptionFuture};
use rollcall_inbox::Operation;
use rollcall_session::Order;
use rollcall_types::ClientId;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

impl Sessions {
    /// Waits until the client's previous connection has proposed its detach.
    pub(crate) async fn await_detach(&self, client_id: &ClientId) {
        let detaching = self.detaching.lock().get(client_id).cloned();
        if let Some(detaching) = detaching {
            detaching.cancelled().await;
            self.detaching.lock().remove(client_id);
        }
    }

    /// The session is over on this node, and with `ends` in its group, too. What it returns resolves when the group has heard
    /// of it; nobody has to wait for that. `None` without an inbox, or the second time.
    pub(crate) fn leave_inbox(&self, session: &Arc<ClientSession>, ends: bool) -> Option<BoxFuture<'static, ()>> {
        let (link, detach) = (session.inbox.as_ref()?, session.close_inbox(ends)?);
        self.inboxes.groups.get(&link.group.id)?.sessions.lock().remove(&link.attachment);
        let ends = matches!(detach, Operation::Detach { expiry_s: 0, .. });
        let accepting = link.accepting.lock().clone().filter(|accepting| !accepting.is_cancelled());
        let detached = match accepting {
            None => link.propose(detach).map(drop).boxed(),
            // A QoS 2 message that some subscribers have must be noted before the client can send it again.
            Some(accepting) => {
                let (detaching, session, proposed) =
                    (self.detaching.clone(), session.clone(), CancellationToken::new());
                detaching.lock().insert(session.client_id.clone(), proposed.clone());
                // Also where the task ends with the listener's thread: the next CONNECT must not wait for ever.
                let proposed = proposed.drop_guard();
                let later = self.session_tasks.spawn(async move {
                    accepting.cancelled().await;
                    let detached = session.inbox.as_ref().map(|link| link.propose(detach));
                    detaching.lock().remove(&session.client_id);
                    drop(proposed);
                    OptionFuture::from(detached).await
                });
                later.map(drop).boxed()
            }
        };
        let subscriptions = self.forget_session(session);
        self.limits.count_subscriptions();
        if ends {
            self.session_events.subscriptions_ended(session, subscriptions);
        }
        Some(detached)
    }

    /// A later connection has the inbox, or it is deleted.
    pub(crate) fn inbox_lost(&self, session: &Arc<ClientSession>) {
        // First: a CONNECT that is not entered yet then finds the session over.
        drop(self.leave_inbox(session, false));
        let connection = self.registry.connection_of(&session.client_id);
        if let Some(connection) = connection.filter(|connection| connection.session.number == session.number) {
            connection.order(Order::Takeover);
        }
    }
}
