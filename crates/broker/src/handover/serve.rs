//! The old node's side of a session handover: it responds to the node that the client has connected to.

use crate::{
    client_session::{
        ClientSession,
        moving::{Copied, NotCopied, Wanted},
    },
    handover::Handover,
    metrics::DropReason,
    peers::wire::{Done, Reply, Seek, encode, encode_session, named},
};
use bytes::Bytes;
use rollcall_session::Order;
use rollcall_types::{Epoch, FeedPosition, PartitionId};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// Timeout for the outcomes of the messages that the client published before it disconnected.
const SETTLED_WITHIN: Duration = Duration::from_millis(500);
/// Timeout for catching up with the client events that the new node has already delivered. Together with
/// [`SETTLED_WITHIN`] it must stay below that node's request timeout.
const EVENTS_WITHIN: Duration = Duration::from_millis(750);
/// Delay between two checks for pending publish outcomes.
const PAUSE: Duration = Duration::from_millis(10);

impl Handover {
    /// Ends a session whose client made a clean start on another node.
    pub(crate) async fn discard_session(&self, client_id: &str, epoch: Epoch) -> Result<Bytes, String> {
        let client_id = named(client_id)?;
        // A session that cannot be read now is stale and expires by itself.
        let session = self.sessions.held_or_kept(&client_id).await.unwrap_or_default();
        let wanted = self.wanted_under(epoch);
        if let Some(session) = session.filter(|session| self.take_from_connection(session, wanted)) {
            self.sessions.end_session(&session);
        }
        encode(&Reply::None)
    }

    pub(crate) async fn seek(&self, seek: Seek) -> Result<Reply, String> {
        let Seek { client_id, username, partition, last, to } = seek;
        let client_id = named(&client_id)?;
        if !self.claims.knows_claim(partition, &client_id, last).await {
            return Ok(Reply::Unavailable);
        }
        let Ok(session) = self.sessions.held_or_kept(&client_id).await else { return Ok(Reply::Unavailable) };
        let session = session.filter(|session| *session.username == *username);
        Ok(match session.filter(|session| self.take_from_connection(session, self.wanted(last, to))) {
            Some(session) => Reply::Held { epoch: session.epoch(), subscriptions: self.subscriptions.of(&session) },
            None => Reply::None,
        })
    }

    /// Detaches the session from its connection, if it has one, because a newer claim exists. Returns false if the
    /// session does not match `wanted` or is not persistent.
    pub(super) fn take_from_connection(&self, session: &Arc<ClientSession>, wanted: Wanted) -> bool {
        let place = session.place.lock();
        let Some(left) = session.leave_holder(wanted, self.lease.now()) else { return false };
        let epoch = session.epoch();
        let connection = self.registry.connection_of(&session.client_id).filter(|present| present.epoch == epoch);
        if let Some(connection) = connection {
            connection.claim_is_over();
            connection.order(Order::Takeover);
        }
        if let Some(until) = left {
            // If the store refuses the session, it stays in the registry, where the imminent handover still finds it.
            self.sessions.put_away(session, until);
        }
        drop(place);
        if left.is_some() {
            self.subscriptions.came_or_went(session);
        }
        true
    }

    /// Returns a copy of the session's contents. The session stays here until the new node confirms the handover.
    pub(crate) async fn copy_session(
        &self,
        client_id: &str,
        (epoch, to): (Epoch, Epoch),
        events: &[(PartitionId, FeedPosition)],
    ) -> Result<Bytes, String> {
        let client_id = named(client_id)?;
        let Ok(session) = self.sessions.held_or_kept(&client_id).await else { return encode(&Reply::Unavailable) };
        let Some(session) = session else { return encode(&Reply::None) };
        if let Some(progress) = self.event_progress.as_ref().filter(|_| !events.is_empty())
            && timeout(EVENTS_WITHIN, progress.wait_delivered(events)).await.is_err()
        {
            tracing::warn!(
                "handing over a session before all its events were delivered; the client can detect the gap by \
             prev_epoch"
            );
        }
        let copied =
            self.settled(&session, || session.copy(epoch, to, self.config.queue_limits(), self.lease.now())).await;
        self.encode_copied(copied)
    }

    /// Deletes the local session after the new node has confirmed the handover.
    pub(crate) async fn confirm_moved(&self, client_id: &str, to: Epoch) -> Result<Bytes, String> {
        let client_id = named(client_id)?;
        let Ok(session) = self.sessions.held_or_kept(&client_id).await else { return encode(&Reply::Unavailable) };
        let Some((session, orphans)) =
            session.and_then(|session| session.confirm(to).map(|orphans| (session, orphans)))
        else {
            return encode(&Reply::None);
        };
        self.sessions.forget_session(&session);
        self.moved_away.notify_waiters();
        self.limits.count_subscriptions();
        self.shared.deliver_again(orphans);
        encode(&Reply::Done(Done::Yes { changed: true }))
    }

    /// Copies the session after a short wait for the outcomes of the client's last publishes. The copy is valid only
    /// while this node holds its lease: once it is fenced, other nodes acknowledge messages that never arrive here.
    pub(super) async fn settled(
        &self,
        session: &ClientSession,
        copy: impl Fn() -> Result<Copied, NotCopied>,
    ) -> Result<Copied, NotCopied> {
        let until = Instant::now() + SETTLED_WITHIN;
        loop {
            match copy() {
                Err(NotCopied::NotYet) if Instant::now() < until => sleep(PAUSE).await,
                Ok(_) if !self.lease.may_serve(session.incarnation()) => return Err(NotCopied::Gone),
                copied => return copied,
            }
        }
    }

    fn encode_copied(&self, copied: Result<Copied, NotCopied>) -> Result<Bytes, String> {
        let copied = match copied {
            Ok(copied) => copied,
            Err(NotCopied::Gone) => return encode(&Reply::None),
            Err(NotCopied::NotYet) => return encode(&Reply::Unavailable),
        };
        let (reply, left_out) = encode_session(copied)?;
        if left_out > 0 {
            tracing::warn!(left_out, "session is too large to hand over; its newest messages were dropped");
            (0..left_out).for_each(|_| self.metrics.dropped(DropReason::QueueFull));
        }
        Ok(reply)
    }
}
