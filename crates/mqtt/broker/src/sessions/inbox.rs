//! Detaches a session from its inbox.

use crate::{client_session::ClientSession, sessions::Sessions};
use futures_util::future::{BoxFuture, FutureExt, OptionFuture};
use rollcall_inbox::Operation;
use rollcall_session::CloseReason;
use rollcall_types::ClientId;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

impl Sessions {
    /// Waits until the client's previous connection has proposed to detach from its inbox.
    pub(crate) async fn await_detach(&self, client_id: &ClientId) {
        let detaching = self.detaching.lock().get(client_id).cloned();
        if let Some(detaching) = detaching {
            detaching.cancelled().await;
            self.detaching.lock().remove(client_id);
        }
    }

    /// Ends the session on this node and detaches it from its inbox. If `delete_inbox` is set, also deletes the inbox.
    /// The returned future resolves when the detach proposal completes, and may be dropped. Returns `None` if the
    /// session has no inbox or has already ended.
    pub(crate) fn detach_from_inbox(
        &self,
        session: &Arc<ClientSession>,
        delete_inbox: bool,
    ) -> Option<BoxFuture<'static, ()>> {
        let link = session.inbox.as_ref()?;
        let detach = session.close_inbox(delete_inbox)?;
        self.inboxes.groups.get(&link.group.id)?.sessions.lock().remove(&link.attachment);

        let ends_session = matches!(detach, Operation::Detach { expiry_s: 0, .. });

        // The token is cancelled once the client's pending QoS 2 messages are proposed.
        let qos_2_token = link.qos_2_proposed.lock().clone().filter(|qos_2_token| !qos_2_token.is_cancelled());
        let pending_detach = match qos_2_token {
            None => link.propose(detach).map(drop).boxed(),
            // Delay the detach until pending QoS 2 messages are proposed. Some subscribers already have them, so the
            // inbox must record them before the client can resend them.
            Some(qos_2_token) => {
                let detaching = self.detaching.clone();
                let session = session.clone();
                let proposed = CancellationToken::new();
                detaching.lock().insert(session.client_id.clone(), proposed.clone());

                // The guard cancels the token even if this task is dropped when the listener's thread stops, so the
                // client's next CONNECT never waits forever.
                let proposed = proposed.drop_guard();
                let task = self.session_tasks.spawn(async move {
                    qos_2_token.cancelled().await;
                    let pending_detach = session.inbox.as_ref().map(|link| link.propose(detach));
                    detaching.lock().remove(&session.client_id);
                    drop(proposed);
                    OptionFuture::from(pending_detach).await
                });

                task.map(drop).boxed()
            }
        };

        let subscription_count = self.unregister(session);
        self.limits.update_subscription_gauge();
        if ends_session {
            self.session_events.report_session_end(session, subscription_count);
        }

        Some(pending_detach)
    }

    /// Closes the session and its connection after a newer connection has attached to the inbox, or the inbox was
    /// deleted.
    pub(crate) fn handle_inbox_lost(&self, session: &Arc<ClientSession>) {
        // End the session first, so that a CONNECT that has not registered its connection yet sees that it has ended.
        drop(self.detach_from_inbox(session, false));
        let connection = self.registry.connection_of(&session.client_id);
        if let Some(connection) = connection.filter(|connection| connection.session.number == session.number) {
            connection.request_close(CloseReason::Takeover);
        }
    }
}
