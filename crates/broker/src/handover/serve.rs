//! A session moves away: what the broker that has it answers to the one that its client connected to.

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

/// Longest wait for the verdicts of what a client published before it left.
const SETTLED_WITHIN: Duration = Duration::from_millis(500);
/// Longest wait for client events that are delivered on the new node already. Both together are less than that node waits.
const EVENTS_WITHIN: Duration = Duration::from_millis(750);
/// Pause before verdicts are looked for again.
const PAUSE: Duration = Duration::from_millis(10);

impl Handover {
    /// Ends a session whose client made a clean start on another node.
    pub(crate) async fn discard_session(&self, client_id: &str, epoch: Epoch) -> Result<Bytes, String> {
        let client_id = named(client_id)?;
        // One that cannot be found now is out of date, and ends with its time.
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

    /// Its connection, if there is one, leaves: a later claim stands. False when the session is not the one that is wanted, or
    /// ends with its connection.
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
            // One that is not kept moves all the same, within the next moments: it can still be found here.
            self.sessions.put_away(session, until);
        }
        drop(place);
        if left.is_some() {
            self.subscriptions.came_or_went(session);
        }
        true
    }

    /// What is in the session, which stays here until the other node confirms that it has it.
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
            tracing::warn!("a session moves before all events are told here; its client sees it by prev_epoch");
        }
        let copied =
            self.settled(&session, || session.copy(epoch, to, self.config.queue_limits(), self.lease.now())).await;
        self.encode_copied(copied)
    }

    /// The session goes on elsewhere.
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

    /// Waits, not for long, for the verdicts of what the client published last. What is copied counts only while this node
    /// holds its lease: once it is counted out, the others acknowledge messages that never came here.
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
            tracing::warn!(left_out, "a session that moves is too large, its newest messages are dropped");
            (0..left_out).for_each(|_| self.metrics.dropped(DropReason::QueueFull));
        }
        Ok(reply)
    }
}
