//! One session on this node, shared by its connection, the subscription table and the registry.
//!
//! A session serves one connection. When its client reconnects, a new session is created from the inbox, and the older
//! connection can no longer change anything.
//!
//! The session lock is held only for a few steps of the session state machine, and no other lock is acquired under it.
//!
//! A *live* message is one that was just published, as opposed to a retained message from the store. Live messages are
//! *held back* while a new subscription waits for its retained messages. `inbox.rs` explains *barriers*.

pub(crate) mod backpressure;
pub(crate) mod bounds;
mod duplicates;
pub(crate) mod held_back;
pub(crate) mod identity;
pub(crate) mod inbox;
pub(crate) mod inbox_link;
pub(crate) mod lifecycle;
pub(crate) mod retained_order;
pub(crate) mod revocations;
pub(crate) mod unsent_retained;

use crate::batch;
use crate::client_session::{
    backpressure::{CongestedSession, Congestion, CongestionCheck},
    bounds::{MemoryLevel, QueueBounds},
    held_back::{HeldBackQueue, SupersededTopics},
    inbox_link::InboxLink,
    revocations::Revocations,
    unsent_retained::UnsentRetained,
};
use parking_lot::Mutex;
use rollcall_contracts::{Account, LeaseGate, Loss, LossReason, is_event_topic};
use rollcall_session::{ChargedBytes, Delivery, OfferResult, Outgoing, QueueLimits, QueueUsage, Session};
use rollcall_types::{BootTime, ClientId, Epoch, QoS};
use std::{
    fmt,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

/// Once a connected client's queue reaches these limits, further messages count toward the node's queue memory limit.
/// With a shorter queue, the client is assumed to keep up.
const MEMORY_CHARGE_THRESHOLD: QueueLimits = QueueLimits { messages: 64, bytes: 64 * 1024 };

/// Makes a queue's usage count all messages.
const WITH_QOS_0: bool = true;
/// Makes a queue's usage count only QoS 1 and 2 messages.
const WITHOUT_QOS_0: bool = false;

pub(crate) struct ClientSession {
    pub(crate) number: u64,
    pub(crate) client_id: ClientId,
    /// The user that owns the session. No other user can resume it.
    pub(crate) username: Arc<str>,
    pub(crate) inbox: Option<Box<InboxLink>>,
    pub(crate) revocations: Revocations,
    connected: AtomicBool,
    /// True if the client is offline or has a long queue.
    memory_charged: AtomicBool,
    /// True if a live message was offered since the connection last polled.
    has_new_messages: AtomicBool,
    /// Set by a new subscription, until a check finds no retained message to wait for.
    may_owe_retained: AtomicBool,
    inner: Mutex<Inner>,
    /// The identity of the last attached connection.
    identity: Mutex<Option<SessionIdentity>>,
}

/// The user and address of a session's last connection. Permission checks use them while the session is offline.
#[derive(Clone)]
pub(crate) struct SessionIdentity {
    pub(crate) account: Arc<Account>,
    pub(crate) source: IpAddr,
}

#[derive(Default)]
struct Inner {
    session: Session,
    inbox_read: inbox::InboxReadState,
    /// The unique number that identifies the attached connection, if there is one.
    connection_number: Option<u64>,
    /// The epoch of the most recent connection.
    last_epoch: Epoch,
    /// The session expiry that the attached connection's claim recorded, in seconds.
    claimed_expiry_s: u32,
    waker: Option<Waker>,
    ended: bool,
    /// The number of messages that the full in-memory queue has dropped.
    dropped_count: u32,
    /// When the client was last sent a message, or last had an empty queue.
    progress_at: BootTime,
    /// Counts the deliveries that were queued before the queue became long, until the queue is empty.
    short_queue_charge: Option<ChargedBytes>,
    held_back: Option<Box<HeldBackQueue>>,
    /// The topics whose retained message is outdated by a queued live message. Set from a SUBSCRIBE until its retained
    /// messages are queued.
    superseded: Option<Box<SupersededTopics>>,
    unsent_retained: UnsentRetained,
    /// Set while the session's queue is full enough to slow down publishers.
    congestion: Option<Arc<Congestion>>,
}

impl Inner {
    /// Records that the client was sent a message. If that ends the session's backpressure, returns the state that
    /// publishers wait on.
    #[inline]
    fn record_sent(&mut self, now: BootTime) -> Option<Arc<Congestion>> {
        self.progress_at = now;
        self.unsent_retained.count_sent();
        self.congestion.as_ref()?.record_sent(now);
        self.take_relieved_congestion()
    }

    /// Removes and returns the session's backpressure state if the queue has emptied enough.
    fn take_relieved_congestion(&mut self) -> Option<Arc<Congestion>> {
        let congestion = self.congestion.as_ref()?;
        let check =
            if congestion.includes_qos_0 { CongestionCheck::IncludingQos0 } else { CongestionCheck::ExcludingQos0 };
        if self.pressure(congestion.limits, check) > 0 { None } else { self.congestion.take() }
    }
}

/// Wakes the publishers that wait for the congestion to end. Do not call it while holding the session lock.
fn end_congestion(congestion: Option<Arc<Congestion>>) {
    if let Some(congestion) = congestion {
        congestion.end();
    }
}

/// The session has ended on this node and accepts no more messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SessionClosed;

/// The conditions under which a message is offered to a session.
#[derive(Clone, Copy)]
pub(crate) struct OfferParams {
    pub(crate) bounds: QueueBounds,
    pub(crate) memory: MemoryLevel,
    /// A client whose last progress was before this time is stalled.
    pub(crate) stalled_before: BootTime,
    /// Whether a full queue drops its oldest messages for the new one.
    pub(crate) drops_oldest: bool,
    pub(crate) congestion_check: CongestionCheck,
}

/// What a session did with an offered message.
pub(crate) struct OfferOutcome {
    pub(crate) result: OfferResult,
    /// The number of messages that were dropped under [`OfferParams::drops_oldest`].
    pub(crate) dropped_oldest: usize,
    /// True if the node had no memory for a longer queue.
    pub(crate) is_memory_full: bool,
    pub(crate) congested: Option<CongestedSession>,
}

/// Counts that the caller adds to the metrics after polling a session.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct PollStats {
    /// Number of messages that expired.
    pub(crate) expired: usize,
    /// Number of times that delivery stalled because the client's in-flight window was full.
    pub(crate) stalls: usize,
}

impl ClientSession {
    pub(crate) fn new(number: u64, client_id: ClientId, username: Arc<str>) -> Self {
        let connected = AtomicBool::new(false);
        let memory_charged = AtomicBool::new(true);
        let inner = Mutex::default();
        let identity = Mutex::default();
        ClientSession {
            number,
            client_id,
            username,
            inbox: None,
            revocations: Revocations::default(),
            connected,
            memory_charged,
            has_new_messages: AtomicBool::new(false),
            may_owe_retained: AtomicBool::new(false),
            inner,
            identity,
        }
    }

    /// Returns true if messages of this QoS arrive through the inbox instead of directly from the publisher.
    pub(crate) fn reads_from_inbox(&self, qos: QoS) -> bool {
        qos > QoS::AtMostOnce && self.has_inbox()
    }

    /// Describes the loss of a message that this session would have received at `qos`.
    pub(crate) fn loss(&self, reason: LossReason, qos: QoS) -> Loss {
        let is_guaranteed = qos > QoS::AtMostOnce && self.has_inbox();
        Loss::of_client(reason, &self.client_id).guaranteed_if(is_guaranteed)
    }

    /// Describes the loss of messages from the in-memory queue, from which a session with an inbox loses only QoS 0.
    pub(crate) fn loss_from_memory(&self, reason: LossReason) -> Loss {
        Loss::of_client(reason, &self.client_id).guaranteed_if(false)
    }

    pub(crate) fn set_identity(&self, identity: SessionIdentity) {
        *self.identity.lock() = Some(identity);
    }

    /// Returns `None` until a connection is attached.
    pub(crate) fn identity(&self) -> Option<SessionIdentity> {
        self.identity.lock().clone()
    }

    /// Returns the epoch of the session's most recent connection.
    pub(crate) fn epoch(&self) -> Epoch {
        self.inner.lock().last_epoch
    }

    /// Returns true if a connection is attached. The result may be stale, so use it only to choose among sessions.
    pub(crate) fn is_connected(&self) -> bool {
        self.connected.load(Ordering::Relaxed)
    }

    /// Returns true if new messages count toward the node's queue memory. The result may lag by one message.
    pub(crate) fn is_memory_charged(&self) -> bool {
        self.memory_charged.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn has_new_messages(&self) -> bool {
        self.has_new_messages.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn may_owe_retained(&self) -> bool {
        self.may_owe_retained.load(Ordering::Relaxed)
    }

    pub(crate) fn is_attached_to(&self, connection: u64) -> bool {
        let inner = self.inner.lock();
        !inner.ended && inner.connection_number == Some(connection)
    }

    /// Calls the closure with the session state if `connection` is attached, and with `None` otherwise.
    #[inline]
    pub(crate) fn with_state<R>(&self, connection: u64, action: impl FnOnce(Option<&mut Session>) -> R) -> R {
        let mut inner = self.inner.lock();
        let is_attached = !inner.ended && inner.connection_number == Some(connection);
        let session = if is_attached { Some(&mut inner.session) } else { None };
        let result = action(session);

        // The action may have made an inbox read or a progress report necessary.
        let inbox_work = inner.take_inbox_work();
        drop(inner);
        self.schedule_inbox_work(inbox_work);
        result
    }

    /// Queues a live message, or delays it while retained messages are pending. If the node has no memory for a longer
    /// queue, the message can only replace queued ones.
    #[inline]
    pub(crate) fn deliver(
        &self,
        delivery: Delivery,
        params: OfferParams,
        now: BootTime,
    ) -> Result<OfferOutcome, SessionClosed> {
        let mut inner = self.inner.lock();
        if inner.ended {
            return Err(SessionClosed);
        }

        let is_blocked = inner.charge_if_blocked(&delivery);
        let is_shared = delivery.group.is_some();

        let (result, dropped_oldest, is_memory_full) = inner.offer_live(delivery, params, now);

        // A client whose queue was empty has kept up until now.
        if result != OfferResult::Full && inner.waiting_usage().messages <= 1 {
            inner.progress_at = now;
        }
        self.memory_charged.store(inner.is_memory_charged(), Ordering::Relaxed);
        self.has_new_messages.store(true, Ordering::Relaxed);

        let congested = inner.check_congestion(params.bounds.nominal, params.congestion_check, now);

        // Waking the connection is expensive, so it is skipped if the connection cannot send anything new. There are
        // two exceptions: the connection's poll updates its load in a shared subscription, and it requests the inbox
        // position of a new barrier.
        let may_send_more = !is_blocked && result != OfferResult::Full;
        let needs_poll = may_send_more || is_shared || inner.inbox_read.has_new_barrier;
        let waker = if needs_poll { inner.waker.take() } else { None };
        drop(inner);

        if let Some(waker) = waker {
            batch::wake(waker);
        }
        Ok(OfferOutcome { result, dropped_oldest, is_memory_full, congested })
    }

    /// Keeps a pause of the node from counting as a stall of the client.
    pub(crate) fn exclude_pause(&self, lease: &dyn LeaseGate) {
        let Some(paused_at) = lease.last_paused_at() else { return };

        let mut inner = self.inner.lock();
        inner.progress_at = inner.progress_at.max(paused_at);
        if let Some(congestion) = &inner.congestion {
            congestion.exclude_pause(lease);
        }
    }

    /// Returns true if the queue has been congested since a pause of the node, or since the backlog of one arrived.
    pub(crate) fn is_congested_by_pause(&self, lease: &dyn LeaseGate) -> bool {
        let began_at = self.inner.lock().congestion.as_ref().map(|congestion| congestion.began_at);
        began_at.is_some_and(|began_at| lease.has_backlog_at(began_at))
    }

    /// Returns true if QoS 1 and 2 messages congest the queue, and the client is still consuming them.
    pub(crate) fn is_slow(&self, stalled_after: std::time::Duration, now: BootTime) -> bool {
        let inner = self.inner.lock();
        inner.congestion.as_ref().is_some_and(|congestion| {
            !congestion.is_stalled_for(stalled_after, now)
                && inner.pressure(congestion.limits, CongestionCheck::ExcludingQos0) > 0
        })
    }

    /// Returns the pressure of a congested queue. If it `may_grow`, only its byte limit counts.
    pub(crate) fn pressure_on_sinks(&self, may_grow: bool) -> u32 {
        let inner = self.inner.lock();
        let Some(congestion) = &inner.congestion else { return 0 };
        if may_grow && inner.held_back.is_none() {
            return QueueUsage { messages: 0, ..inner.session.queue_usage(WITHOUT_QOS_0) }.pressure(congestion.limits);
        }
        inner.pressure(congestion.limits, CongestionCheck::ExcludingQos0)
    }

    pub(crate) fn has_dup_flag(&self, packet_id: std::num::NonZeroU16) -> bool {
        self.inner.lock().session.has_dup_flag(packet_id)
    }

    /// Returns the size of the queued QoS 1 and 2 messages.
    pub(crate) fn backlog(&self) -> QueueUsage {
        self.inner.lock().session.queue_usage(WITHOUT_QOS_0)
    }

    /// Returns the usage of the queue in memory. Its message count includes the unacknowledged ones.
    pub(crate) fn outstanding(&self) -> QueueUsage {
        let inner = self.inner.lock();
        inner.session.queue_usage(WITH_QOS_0) + QueueUsage { messages: inner.session.in_flight_count(), bytes: 0 }
    }

    /// Polls for the next packet to send, if the caller has capacity for one. Counts in `stats` the expired messages
    /// and the times that the client's in-flight window was full.
    pub(crate) fn poll_outgoing(
        &self,
        connection: u64,
        cx: &mut Context<'_>,
        has_capacity: bool,
        now: BootTime,
        stats: &mut PollStats,
    ) -> Poll<Outgoing> {
        let mut inner = self.inner.lock();
        if inner.ended || inner.connection_number != Some(connection) {
            return Poll::Pending;
        }

        self.has_new_messages.store(false, Ordering::Relaxed);

        // Take the next packet. The time that messages wait for this client is tracked even if nothing can be sent.
        let next = if has_capacity { inner.session.next_outgoing(now) } else { None };
        let has_unread = inner.inbox_read.is_behind;
        inner.session.track_delay(next.as_ref(), has_unread, now);

        if has_capacity {
            stats.expired += inner.session.take_expired();
            stats.stalls += inner.session.take_stalls();

            if let Some(outgoing) = next {
                let congestion = if matches!(outgoing, Outgoing::Publish(_)) { inner.record_sent(now) } else { None };
                let inbox_work = inner.take_inbox_work();
                drop(inner);
                self.schedule_inbox_work(inbox_work);
                end_congestion(congestion);
                return Poll::Ready(outgoing);
            }
        }

        // Nothing can be sent. An empty queue no longer counts toward the node's queue memory.
        if inner.short_queue_charge.is_some() && !inner.session.has_queued_messages() {
            inner.short_queue_charge = None;
        }

        // Register the connection to be woken by the next delivery.
        match &mut inner.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            empty => *empty = Some(cx.waker().clone()),
        }

        let inbox_work = inner.take_inbox_work();
        drop(inner);
        self.schedule_inbox_work(inbox_work);
        Poll::Pending
    }

    /// Returns how long a new message would wait, as of the connection's last poll. It is 0 if the window has capacity.
    pub(crate) fn wait_ms(&self) -> u64 {
        self.inner.lock().session.wait_ms(0)
    }

    /// Counts the messages of a shared subscription that the client has not acknowledged.
    pub(crate) fn lag(&self, group: &Arc<str>) -> usize {
        self.inner.lock().session.pending_shared_groups().filter(|pending| *pending == group).count()
    }

    /// Returns true if the connection is attached and has messages that are queued or wait for retained messages.
    pub(crate) fn has_pending_messages(&self, connection: u64) -> bool {
        let inner = self.inner.lock();
        let is_attached = !inner.ended && inner.connection_number == Some(connection);
        is_attached && (inner.session.has_queued_messages() || inner.has_held_back_messages())
    }

    /// Returns true if the connection is attached and live messages are waiting for retained messages.
    pub(crate) fn has_held_back_messages(&self, connection: u64) -> bool {
        let inner = self.inner.lock();
        !inner.ended && inner.connection_number == Some(connection) && inner.has_held_back_messages()
    }

    /// Records the outcome of a QoS 2 publish that completed after its connection had closed.
    pub(crate) fn finish_late_dispatch(&self, packet_id: std::num::NonZeroU16, accepted: bool) {
        let waker = {
            let mut inner = self.inner.lock();
            if inner.ended || !inner.session.finish_late_dispatch(packet_id, accepted) {
                return;
            }
            inner.waker.take()
        };

        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns true if a QoS 1 or 2 message of this size would be dropped.
    pub(crate) fn is_full(&self, bytes: usize, limits: QueueLimits) -> bool {
        let waiting = self.inner.lock().session.queue_usage(WITHOUT_QOS_0);
        waiting.messages >= limits.messages || (waiting.messages > 0 && waiting.bytes + bytes > limits.bytes)
    }

    /// Records that the full queue dropped messages. Returns true only the first time for this session.
    pub(crate) fn record_overflow(&self, dropped: usize) -> bool {
        let mut inner = self.inner.lock();
        let is_first = inner.dropped_count == 0;
        inner.dropped_count = inner.dropped_count.saturating_add(u32::try_from(dropped).unwrap_or(u32::MAX));
        is_first
    }

    pub(crate) fn dropped_count(&self) -> u32 {
        self.inner.lock().dropped_count
    }
}

impl Inner {
    /// Returns true if a connected client's queue is long. The earlier deliveries have already woken the connection, so
    /// it must be blocked on its socket or on an acknowledgement.
    ///
    /// Those deliveries were not counted toward the node's queue memory while the queue was short. This counts them.
    #[inline]
    fn charge_if_blocked(&mut self, delivery: &Delivery) -> bool {
        let Some(charge) = &delivery.memory_charge else { return false };

        let short_length = MEMORY_CHARGE_THRESHOLD.messages;
        if self.session.online_queue_usage(WITH_QOS_0).messages < short_length {
            return false;
        }

        self.short_queue_charge.get_or_insert_with(|| charge.charge_others(short_length));
        true
    }

    /// Returns the result, the number of older messages that were dropped, and whether the node's memory was the limit.
    #[inline]
    fn offer_live(&mut self, delivery: Delivery, params: OfferParams, now: BootTime) -> (OfferResult, usize, bool) {
        let is_memory_full = !params.memory.is_low() && !self.may_grow(params);
        let max = params.bounds.max();
        // Without memory, the queue's current usage becomes its limit.
        let limits_at = |usage| if is_memory_full { max.capped_at(usage) } else { max };

        // Events are never retained, so they need not wait for retained messages.
        if let Some(held_back) = &mut self.held_back
            && !is_event_topic(&delivery.message.topic)
        {
            let dropped = if params.drops_oldest { self.session.drop_oldest_for(&delivery, max) } else { 0 };

            // The session's queue and the delayed live messages share one limit, so that all delayed messages fit when
            // they move to the queue.
            let limits =
                limits_at(held_back.usage(WITH_QOS_0)).remaining_after(self.session.queue_usage(WITHOUT_QOS_0));
            return (held_back.offer(delivery, limits), dropped, is_memory_full);
        }

        let limits = limits_at(self.session.queue_usage(WITH_QOS_0));
        let dropped = if params.drops_oldest { self.session.drop_oldest_for(&delivery, limits) } else { 0 };
        (self.queue_live(delivery, limits, now), dropped, is_memory_full)
    }

    /// Returns true if the node has memory for a longer queue of this session.
    fn may_grow(&self, params: OfferParams) -> bool {
        let is_long = self.waiting_usage().messages >= params.bounds.nominal.messages;

        // While live messages are held back, the client is waiting for the broker, so it does not count as stalled.
        let awaits_client = self.connection_number.is_some() && self.held_back.is_none();
        let is_stalled = awaits_client && self.progress_at < params.stalled_before;

        !self.is_memory_charged() || params.memory.allows_growth(is_long && params.bounds.is_elastic, is_stalled)
    }

    #[inline]
    fn check_congestion(
        &mut self,
        limits: QueueLimits,
        check: CongestionCheck,
        now: BootTime,
    ) -> Option<CongestedSession> {
        let pressure = self.pressure(limits, check);
        if pressure == 0 {
            return None;
        }

        let includes_qos_0 = check == CongestionCheck::IncludingQos0;
        let congestion = self.congestion.get_or_insert_with(|| Arc::new(Congestion::new(limits, includes_qos_0, now)));
        Some(CongestedSession { congestion: congestion.clone(), pressure })
    }

    /// Returns the queue's fill level, from 0 (half full) to 1000 (full). Includes live messages that wait for retained
    /// messages.
    fn pressure(&self, limits: QueueLimits, check: CongestionCheck) -> u32 {
        let includes_qos_0 = match check {
            CongestionCheck::Skip => return 0,
            // An offline client causes no backpressure.
            _ if self.connection_number.is_none() => return 0,
            CongestionCheck::ExcludingQos0 => false,
            CongestionCheck::IncludingQos0 => true,
        };

        let held_back =
            self.held_back.as_ref().map_or_else(QueueUsage::default, |held_back| held_back.usage(includes_qos_0));
        (self.session.online_queue_usage(includes_qos_0) + held_back).pressure(limits)
    }

    /// Returns the usage of all unsent messages, wherever they wait.
    #[inline]
    fn waiting_usage(&self) -> QueueUsage {
        let usage = self.session.unsent_usage();
        self.held_back.as_ref().map_or(usage, |held_back| usage + held_back.usage(WITH_QOS_0))
    }

    fn has_held_back_messages(&self) -> bool {
        self.held_back.as_ref().is_some_and(|held_back| held_back.usage(WITH_QOS_0).messages > 0)
    }

    fn is_memory_charged(&self) -> bool {
        self.connection_number.is_none() || !self.waiting_usage().has_capacity(MEMORY_CHARGE_THRESHOLD)
    }
}

impl fmt::Debug for ClientSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientSession").field("number", &self.number).field("client_id", &self.client_id).finish()
    }
}
