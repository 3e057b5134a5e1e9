//! Moves a session that was created before the inbox groups were bootstrapped into an inbox, at its next CONNECT.
//!
//! The session first moves to this node (`handover/fetch.rs`). The inbox then stores its subscriptions and buffers the
//! matching messages. Once all nodes write to the inbox and their earlier messages have arrived here, the session's own
//! messages are inserted before the buffered ones. The session stays in memory until that is committed.

use crate::{
    client_session::{ClientSession, inbox_link::InboxLink, moving::Copied},
    connection::registry::ConnectLock,
    handover::{Before, Handover, fetch::flush_all},
    inboxes::expiring_in,
    sessions::SessionRequest,
};
use rollcall_contracts::ClaimGranted;
use rollcall_inbox::{Attached, Direct, Import, Operation, Outcome};
use rollcall_session::{ConnectRefusal, DeliveryMark, StoredDelivery};
use rollcall_types::Epoch;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// Timeout for all nodes to start routing the session's messages to the inbox.
const KNOWN_WITHIN: Duration = Duration::from_millis(2500);

impl Handover {
    /// Imports the client's in-memory session, if any node has one, into an inbox that expects the import.
    pub(crate) async fn import_session(
        self: &Arc<Self>,
        link: &InboxLink,
        request: &SessionRequest,
        before: Before,
        granted: &ClaimGranted,
        turn: ConnectLock,
    ) -> Result<(ConnectLock, Attached), ConnectRefusal> {
        let (turn, session) = self.session_to_resume(request, before, granted, turn).await?;
        let session = session.filter(|session| self.take_from_connection(session, self.wanted_under(session.epoch())));
        let mut last = Import { is_last: true, ..Import::default() };
        if let Some(session) = &session {
            let copied = self.copy_for_inbox(link, session, granted.epoch).await;
            let Copied { state, marks } = copied.ok_or(ConnectRefusal::SessionsUnavailable)?;
            (last.sent, last.accepted) = (state.next_sequence, state.received);
            let under_way = state.under_way.into_iter().map(|one| (one.sequence, one.delivery)).zip(marks.under_way);
            let queued = (last.sent..).zip(state.queue.into_iter().map(Some)).zip(marks.queue);
            for ((number, stored), mark) in under_way.chain(queued) {
                let messages = vec![(number, stored.map(|stored| direct(stored, mark)))];
                let part = Import { messages, sent: last.sent, ..Import::default() };
                drop(link.propose(Operation::Import(link.attachment, Box::new(part))));
            }
        }
        let Ok(Outcome::Attached(attached)) = link.propose(Operation::Import(link.attachment, Box::new(last))).await
        else {
            return Err(ConnectRefusal::SessionsUnavailable);
        };
        if let Some(session) = &session {
            let orphans = session.confirm(granted.epoch).unwrap_or_default();
            self.sessions.forget_session(session);
            self.shared.deliver_again(orphans);
        }
        Ok((turn, Attached { resumed: session.is_some(), ..*attached }))
    }

    /// Subscribes the inbox and then copies the session's contents, so that no message is missed between the two.
    async fn copy_for_inbox(&self, link: &InboxLink, session: &Arc<ClientSession>, to: Epoch) -> Option<Copied> {
        let subscriptions = self.subscriptions.of(session).into_iter().map(Into::into).collect();
        timeout(KNOWN_WITHIN, self.inboxes.subscribe_inbox(link, subscriptions)).await.ok().filter(|known| *known)?;
        if let Some(links) = &self.peer_client.links {
            flush_all(&**links, links.me()).await.ok()?;
        }
        let copy = || session.copy(session.epoch(), to, self.config.queue_limits(), self.lease.now());
        self.settled(session, copy).await.ok()
    }
}

fn direct(stored: StoredDelivery, mark: DeliveryMark) -> Direct {
    let StoredDelivery { message, qos, retain, subscription_ids, expires_in_ms } = stored;
    Direct {
        message: expiring_in(message, expires_in_ms),
        qos,
        retain,
        subscription_ids,
        shared: mark.group,
        id: mark.id,
    }
}
