//! The state of one subscription's request for its retained messages.

use crate::{
    batch,
    client_session::unsent_retained::PendingRead,
    connection::Connection,
    retained::{candidates::Candidates, in_flight::LIVE_DELIVERY_WINDOW},
};
use rollcall_contracts::RetainedPosition;
use rollcall_types::{BootTime, Message, QoS};
use std::{num::NonZeroU32, sync::Arc, time::Duration};
use tokio::{runtime::Handle, sync::OwnedSemaphorePermit, time::Instant};

/// The delivery of a subscription's retained messages is abandoned if it does not advance for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The time allowed between the commit of a retained message and its routing to subscribers. A message that was stored
/// up to this long before a subscription was made may still reach it through normal routing.
const ROUTING_ALLOWANCE: Duration = Duration::from_millis(20);
/// Initial delay before retained messages are read again after a failed read or a full client queue. It doubles until
/// the delivery advances.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A subscription that is waiting for its retained messages.
pub(crate) struct RetainedRequest {
    pub(super) connection: Arc<Connection>,
    pub(super) filter: String,
    pub(super) qos: QoS,
    pub(super) subscription_id: Option<NonZeroU32>,
    /// The position at which the next page starts.
    pub(super) next: RetainedPosition,
    pub(super) candidates: Candidates,
    /// False until the request has its first turn.
    pub(super) has_started: bool,
    /// The number of the SUBSCRIBE, after which live messages supersede retained ones.
    pub(super) subscribe_number: u64,
    created_at: Instant,
    /// When this request started to wait for a retained message that may also reach the subscriber through normal
    /// routing.
    awaiting_live_since: Option<Instant>,
    /// When a stored message first had to wait for its predecessors.
    pub(super) first_delayed_at: Option<Instant>,
    /// True if the latest page had to wait for an earlier message.
    pub(super) is_delayed: bool,
    /// The last time at which the client was sent a message or an empty page was read. Initially the time of the
    /// SUBACK.
    pub(super) last_progress_at: Instant,
    pub(super) retry_delay: Duration,
    /// True if messages were queued since the last retry, which then waits only until they are sent.
    pub(super) has_queued: bool,
    /// The runtime of the client's connection.
    pub(super) runtime: Handle,
    /// Delays the client's later requests.
    pub(super) pending_read: Option<PendingRead>,
    _permit: OwnedSemaphorePermit,
}

/// A stored message, and the time since it was stored. The store reports that age only for very recent messages.
pub(super) type MessageWithAge = (Arc<Message>, Option<Duration>);

impl RetainedRequest {
    pub(crate) fn new(
        connection: Arc<Connection>,
        permit: OwnedSemaphorePermit,
        filter: String,
        qos: QoS,
        subscription_id: Option<NonZeroU32>,
        next: RetainedPosition,
        now: BootTime,
    ) -> Self {
        RetainedRequest {
            subscribe_number: connection.session.latest_subscribe(),
            pending_read: Some(PendingRead::begin(&connection.session, now)),
            connection,
            filter,
            qos,
            subscription_id,
            next,
            candidates: Candidates::NotProbed,
            has_started: false,
            created_at: Instant::now(),
            awaiting_live_since: None,
            first_delayed_at: None,
            is_delayed: false,
            last_progress_at: Instant::now(),
            retry_delay: RETRY_DELAY,
            has_queued: false,
            runtime: Handle::current(),
            _permit: permit,
        }
    }

    pub(super) fn advance_past(&mut self, done: &[MessageWithAge]) {
        if let Some((last, _)) = done.last() {
            self.next = RetainedPosition::after_topic(self.next.partition, &last.topic);
        }
    }

    pub(super) fn record_progress(&mut self) {
        self.last_progress_at = batch::instant();
        self.retry_delay = RETRY_DELAY;
        self.awaiting_live_since = None;
    }

    /// Returns true if a retained message of this age may still reach the subscriber through normal routing, so that it
    /// must be checked again later. A publish is routed and acknowledged shortly after the message is stored.
    ///
    /// This also updates the request: it records when the wait began, and resets the retry delay while the wait lasts.
    pub(super) fn should_await_live(&mut self, age: Duration) -> bool {
        // A message can arrive live only if it is recent, and was stored after the SUBSCRIBE or just before it.
        let may_arrive_live = age < LIVE_DELIVERY_WINDOW && age <= self.created_at.elapsed() + ROUTING_ALLOWANCE;

        // A topic that is published to continuously always has a recent message, so the total wait is limited too.
        let must_wait = may_arrive_live
            && self.awaiting_live_since.get_or_insert_with(Instant::now).elapsed() < LIVE_DELIVERY_WINDOW;

        // The live message is expected soon, so reset the backoff.
        if must_wait {
            self.retry_delay = RETRY_DELAY;
        }

        must_wait
    }

    pub(super) fn has_stalled(&self) -> bool {
        self.last_progress_at.elapsed() >= STALL_TIMEOUT
    }
}
