//! The shared state of a connection that holds a claim, including the check that must pass before each socket write.

pub(crate) mod activity;
pub(crate) mod calls;
pub(crate) mod expiry;
pub(crate) mod last_publish;
pub(crate) mod message_rate;
pub(crate) mod peer;
pub(crate) mod pending_sockets;
pub(crate) mod read_checks;
pub(crate) mod recent_activity;
pub(crate) mod registry;
pub(crate) mod reply_listeners;
pub(crate) mod reply_matching;
pub(crate) mod signals;
pub(crate) mod sockets;
pub(crate) mod traffic;
pub(crate) mod waiting_packets;

use crate::{
    batch,
    client_session::{ClientSession, PollStats, inbox_link::InboxLink, unsent_retained::RetainedWait},
    connection::{
        activity::Undelivered,
        calls::ConnectionCalls,
        last_publish::LastPublish,
        message_rate::MessageRate,
        read_checks::ReadChecks,
        signals::{ConnectionSignal, ConnectionSignals},
        traffic::PacketCounters,
        waiting_packets::WaitingPackets,
    },
    metrics::Metrics,
    recent_set::RecentSet,
};
use futures_util::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use rollcall_contracts::{Account, LeaseGate, LeaseState, LossReason, WillGuard, mutants::Mutant, wall_clock};
use rollcall_routing::hash_of_topic;
use rollcall_session::{CloseReason, Outgoing, OutgoingPublish, Session};
use rollcall_types::{BootTime, ClientId, Epoch, Incarnation, Protocol, QoS};
use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    num::NonZeroU32,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Number of recent point-to-point message ids that a connection remembers, to detect that another node has resent a
/// message after a lost response.
const DEDUPLICATION_WINDOW: usize = 64;

/// A connection on this node that holds a claim. The registry and the connection's task share it.
pub struct Connection {
    pub(crate) number: u64,
    pub(crate) client_id: ClientId,
    pub(crate) epoch: Epoch,
    pub(crate) incarnation: Incarnation,
    pub(crate) account: Arc<Account>,
    /// The address from which the client connected.
    pub(crate) source: IpAddr,
    source_port: u16,
    pub received: PacketCounters,
    pub sent: PacketCounters,
    pub(crate) protocol: Protocol,
    connected_at_ms: u64,
    #[allow(clippy::box_collection, reason = "most connections never use this field")]
    undelivered: Mutex<Option<Box<Vec<Undelivered>>>>,
    /// Spares a message that has a subscriber the lock above.
    has_undelivered: AtomicBool,
    /// The client's current address, once a QUIC connection has migrated.
    migrated_to: OnceLock<Box<Mutex<IpAddr>>>,
    pub(crate) session: Arc<ClientSession>,
    pub(crate) signals: ConnectionSignals,
    pub(crate) calls: OnceLock<Box<ConnectionCalls>>,
    pub(crate) rate: Mutex<MessageRate>,
    last_publish: LastPublish,
    /// True while the node has not processed or acknowledged one of the client's publishes.
    has_waiting_publish: AtomicBool,
    /// The effective keep-alive in seconds; 0 means disabled.
    pub(crate) keep_alive_s: Mutex<u16>,
    /// The ids of the latest point-to-point messages from other nodes, used to detect duplicates.
    #[allow(
        clippy::box_collection,
        reason = "most connections never use this field, and a node has very many connections"
    )]
    pub(crate) recent_message_ids: Mutex<Option<Box<RecentSet<DEDUPLICATION_WINDOW>>>>,
    /// When the claim was proposed, if its outcome had a history.
    pub(crate) claimed_at: Option<BootTime>,
    /// Set if a waiting message failed after the connection closed. The later ones then fail too, to keep their order.
    pub(crate) has_abandoned_publish: AtomicBool,
    /// Created for the first message that waits for a lookup, and cancelled when the connection ends. A request to
    /// prepare a takeover cancels and removes it.
    pub(crate) lookup_waits: Mutex<Option<CancellationToken>>,
    pub waiting: WaitingPackets,
    /// When a retained message that waits for its commit first found `lookup_waits` cancelled.
    pub(crate) retained_wait_closing_since: OnceLock<Instant>,
    /// True if the presence store has already ended the claim, so no release is needed.
    claim_ended: AtomicBool,
    /// True if the connection has, or has ever had, credentials that expire.
    may_expire: AtomicBool,
    /// Set if the client's permission is checked for each message.
    read_checks: Option<Arc<ReadChecks>>,
    will_guard: Option<Arc<dyn WillGuard>>,
    /// A hash of the will's topic, which takes less memory than the topic.
    will_topic: Option<NonZeroU32>,
    lease: Arc<dyn LeaseGate>,
    metrics: Arc<Metrics>,
}

/// An instruction from the broker to a connection's task.
#[derive(Debug, PartialEq, Eq)]
pub enum ConnectionCommand {
    Send(Outgoing),
    /// The keep-alive has changed to this many seconds.
    KeepAlive(u16),
    /// Send the disconnect packet for this reason, close the socket and release the claim. This takes priority over
    /// queued messages, and every later poll returns it again.
    Close(CloseReason),
}

pub(crate) struct ConnectionParams {
    pub(crate) number: u64,
    pub(crate) client_id: ClientId,
    pub(crate) epoch: Epoch,
    pub(crate) incarnation: Incarnation,
    pub(crate) account: Arc<Account>,
    pub(crate) address: SocketAddr,
    pub(crate) protocol: Protocol,
    pub(crate) session: Arc<ClientSession>,
    pub(crate) keep_alive_s: u16,
}

impl Connection {
    pub(crate) fn new(params: ConnectionParams, lease: Arc<dyn LeaseGate>, metrics: Arc<Metrics>) -> Self {
        Connection {
            number: params.number,
            client_id: params.client_id,
            epoch: params.epoch,
            incarnation: params.incarnation,
            account: params.account,
            source: params.address.ip(),
            source_port: params.address.port(),
            received: PacketCounters::default(),
            sent: PacketCounters::default(),
            protocol: params.protocol,
            connected_at_ms: wall_clock().unix_ms(),
            undelivered: Mutex::default(),
            has_undelivered: AtomicBool::new(false),
            migrated_to: OnceLock::new(),
            session: params.session,
            signals: ConnectionSignals::default(),
            calls: OnceLock::new(),
            rate: Mutex::default(),
            last_publish: LastPublish::default(),
            has_waiting_publish: AtomicBool::new(false),
            keep_alive_s: Mutex::new(params.keep_alive_s),
            recent_message_ids: Mutex::default(),
            claimed_at: None,
            has_abandoned_publish: AtomicBool::new(false),
            lookup_waits: Mutex::default(),
            waiting: WaitingPackets::default(),
            retained_wait_closing_since: OnceLock::new(),
            claim_ended: AtomicBool::new(false),
            may_expire: AtomicBool::new(false),
            read_checks: None,
            will_guard: None,
            will_topic: None,
            lease,
            metrics,
        }
    }

    pub(crate) fn with_will_guard(mut self, guard: Option<Arc<dyn WillGuard>>) -> Self {
        self.will_guard = guard;
        self
    }

    pub(crate) fn with_will_topic(mut self, hash: Option<NonZeroU32>) -> Self {
        self.will_topic = hash;
        self
    }

    #[inline]
    pub(crate) fn has_will_on(&self, topic: &str) -> bool {
        self.will_topic.is_some_and(|hash| hash == hash_of_topic(topic))
    }

    /// Returns the guard that this connection's messages must pass, while the client has a recent will.
    pub(crate) fn will_guard(&self) -> Option<Arc<dyn WillGuard>> {
        self.will_guard.as_ref().filter(|guard| guard.is_active()).cloned()
    }

    pub(crate) fn with_claim_time(mut self, claimed_at: Option<BootTime>) -> Self {
        self.claimed_at = claimed_at;
        self
    }

    #[must_use]
    pub fn client_id(&self) -> &ClientId {
        &self.client_id
    }

    /// Returns the address from which the client connected.
    pub(crate) fn address(&self) -> SocketAddr {
        SocketAddr::new(self.source, self.source_port)
    }

    /// Returns the epoch of the connection's claim.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns true if a packet may be passed to the transport: the connection's incarnation has not ended and no close
    /// was requested, for example by a takeover. Check it before encoding each packet, including CONNACK. If it is false,
    /// the caller must close the connection. A batch checks the lease only once.
    #[must_use]
    #[inline]
    pub fn may_send(&self) -> bool {
        !self.is_closing() && batch::lease_state(&*self.lease, self.incarnation) != LeaseState::Ended
    }

    /// Returns true if the connection must process no packet until [`Self::until_resumed`] returns.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        batch::lease_state(&*self.lease, self.incarnation) == LeaseState::Paused
    }

    /// Waits while the node is paused. Returns false if the connection's incarnation has ended.
    pub async fn until_resumed(&self) -> bool {
        self.lease.until_resumed(self.incarnation).await
    }

    /// The transport checks this before each write. It keeps its bytes during a pause.
    #[must_use]
    pub fn lease_state(&self) -> LeaseState {
        self.lease.state(self.incarnation)
    }

    /// Returns true if a close was requested.
    #[inline]
    #[must_use]
    pub fn is_closing(&self) -> bool {
        self.signals.is_closing()
    }

    /// Returns true if a live message has arrived since the last poll. Unlike a poll, this takes no lock.
    #[inline]
    #[must_use]
    pub fn has_new_messages(&self) -> bool {
        self.session.has_new_messages()
    }

    /// Returns true if the lease is valid. Check it before writing the disconnect packet of a requested close.
    #[must_use]
    pub fn has_lease(&self) -> bool {
        self.lease.may_serve(self.incarnation)
    }

    /// Returns false for keep-alive 0. A later change of the keep-alive never changes this.
    #[must_use]
    pub fn has_keep_alive(&self) -> bool {
        *self.keep_alive_s.lock() > 0
    }

    /// Polls for the connection's next command. Close requests and keep-alive changes are always returned, but packets
    /// only if the caller has capacity for them. Only the connection's own task may call this.
    pub fn poll_next(&self, cx: &mut Context<'_>, has_capacity: bool) -> Poll<ConnectionCommand> {
        match self.poll_signal(cx) {
            Poll::Pending => self.poll_outgoing(cx, has_capacity).map(ConnectionCommand::Send),
            Poll::Ready(ConnectionSignal::Close(reason)) => Poll::Ready(ConnectionCommand::Close(reason)),
            Poll::Ready(ConnectionSignal::KeepAlive(seconds)) => Poll::Ready(ConnectionCommand::KeepAlive(seconds)),
        }
    }

    /// The first half of [`Self::poll_next`]. Whenever the task runs, this must return `Pending` before the second half
    /// is called.
    pub fn poll_signal(&self, cx: &mut Context<'_>) -> Poll<ConnectionSignal> {
        self.signals.poll(cx)
    }

    /// Waits for a close request. Only the connection's own task may call this.
    pub async fn close_requested(&self) {
        while !matches!(std::future::poll_fn(|cx| self.poll_signal(cx)).await, ConnectionSignal::Close(_)) {}
    }

    /// The second half of [`Self::poll_next`].
    pub fn poll_outgoing(&self, cx: &mut Context<'_>, has_capacity: bool) -> Poll<Outgoing> {
        if let Some(call) = self.calls.get().and_then(|calls| calls.next_outgoing(self, cx.waker(), has_capacity)) {
            return Poll::Ready(call);
        }

        let mut stats = PollStats::default();
        let now = batch::now(&*self.lease);
        let next = self.session.poll_outgoing(self.number, cx, has_capacity, now, &mut stats);

        if stats.expired > 0 {
            self.metrics.record_loss(self.session.loss(LossReason::Expired, QoS::AtLeastOnce), stats.expired);
        }

        if stats.stalls > 0 {
            self.metrics.record_inflight_stalls(stats.stalls);
        }

        if let Poll::Ready(Outgoing::Publish(publish)) = &next
            && (self.withhold_if_forbidden(publish) || self.withhold_if_duplicate(publish, now))
        {
            // Yield, so that a long run of withheld messages does not starve the other connections of this thread.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        if let Poll::Ready(Outgoing::Publish(publish)) = &next {
            self.metrics.topics.record_sent(&publish.delivery.message);
        }

        next
    }

    /// Discards and counts a PUBLISH that exceeds the client's Maximum Packet Size.
    pub fn discard_oversized(&self, publish: &OutgoingPublish) {
        let mut loss = self.session.loss(LossReason::PacketTooLarge, publish.delivery.qos);

        // Two cases do not count as the loss of a guaranteed message. The caller of a point-to-point call gets an
        // error. And if the session was taken over, its next connection gets the message.
        loss.is_guaranteed &= self.with_session(|session| {
            session.is_some_and(|session| {
                let is_call = publish.packet_id.is_some_and(|id| session.is_direct(id));
                session.discard_oversized(publish);
                !is_call
            })
        });

        self.metrics.record_loss(loss, 1);
    }

    fn withhold_if_duplicate(&self, publish: &OutgoingPublish, now: BootTime) -> bool {
        let inbox = self.session.inbox.as_ref();
        let is_duplicate = inbox.is_some_and(|link| link.duplicates.lock().is_duplicate(&publish.delivery, now));
        if is_duplicate {
            self.with_session(|session| session.map(|session| session.withhold(publish)));
        }
        is_duplicate
    }

    /// Calls the closure with the state of the connection's session, or with `None` if the session was taken over or
    /// has ended.
    #[inline]
    pub fn with_session<R>(&self, step: impl FnOnce(Option<&mut Session>) -> R) -> R {
        self.session.with_state(self.number, step)
    }

    /// Returns true if messages are waiting for the client, possibly including ones that it published itself.
    #[must_use]
    #[inline]
    pub fn has_pending_messages(&self) -> bool {
        self.session.has_pending_messages(self.number)
    }

    /// Returns true if live messages are waiting for retained messages.
    #[must_use]
    pub fn has_held_back_messages(&self) -> bool {
        self.session.has_held_back_messages(self.number)
    }

    /// Returns false if the client has received the retained messages of all its subscriptions.
    #[inline]
    #[must_use]
    pub fn may_owe_retained(&self) -> bool {
        self.session.may_owe_retained()
    }

    /// Returns the time until which the client's next request must still wait for retained messages, if it must.
    pub fn check_retained_wait(&self, wait: RetainedWait, waker: &Waker, now: BootTime) -> Option<BootTime> {
        wait.check(&self.session, waker, now)
    }

    /// Lets the client's requests pass the retained messages that are pending now.
    pub fn abandon_retained_wait(&self) {
        RetainedWait::abandon(&self.session);
    }

    /// Returns the reason if a close was requested.
    #[must_use]
    pub fn close_reason(&self) -> Option<CloseReason> {
        self.signals.close_reason()
    }

    pub(crate) fn request_close(&self, reason: CloseReason) -> bool {
        if reason == CloseReason::Takeover && Mutant::DisplacedStaysOpen.is_on() {
            return false;
        }
        self.signals.request_close(reason)
    }

    /// Like [`Self::request_close`], but a persistent session first finishes the QoS 2 handshakes that its client has
    /// started. The handshakes could continue on another node, but a Mosquitto client publishes those messages again if
    /// its first reconnect fails. Any session first processes its [`WaitingPackets`].
    pub(crate) fn close_after_handshakes(&self, reason: CloseReason) {
        if self.session.has_inbox() {
            self.with_session(|session| session.map(Session::stop_new_handshakes));
        }

        if self.session.has_inbox() || !self.waiting.is_empty() {
            self.signals.defer_close(reason);
        } else {
            self.request_close(reason);
        }
    }

    /// Applies a deferred close request if no packet waits and no QoS 2 handshake is open. The connection's task calls
    /// this after flushing its output.
    pub fn on_output_flushed(&self) {
        if let Some(reason) = self.signals.deferred_reason()
            && self.waiting.is_empty()
            && !self.with_session(|session| session.is_some_and(|session| session.has_open_handshakes()))
        {
            self.request_close(reason);
        }
    }

    /// Returns true if `is_allowed` holds for the first address and for the current one. A migration thus never grants
    /// a permission, which matters because packets are processed before the new path is validated.
    pub(crate) fn is_allowed_from(&self, is_allowed: impl Fn(IpAddr) -> bool) -> bool {
        is_allowed(self.source) && self.migrated_to().is_none_or(is_allowed)
    }

    pub(crate) fn migrated_to(&self) -> Option<IpAddr> {
        self.migrated_to.get().map(|current| *current.lock())
    }

    pub(crate) fn record_migration(&self, address: IpAddr) {
        *self.migrated_to.get_or_init(|| Box::new(Mutex::new(address))).lock() = address;
    }

    pub(crate) fn now(&self) -> BootTime {
        self.lease.now()
    }

    pub(crate) fn mark_expiring(&self) {
        self.may_expire.store(true, Ordering::SeqCst);
    }

    pub(crate) fn may_expire(&self) -> bool {
        self.may_expire.load(Ordering::SeqCst)
    }

    /// Records that the claim has ended in the replicated state, so no release is needed.
    pub(crate) fn mark_claim_ended(&self) {
        self.claim_ended.store(true, Ordering::SeqCst);
    }

    pub(crate) fn needs_release(&self) -> bool {
        !self.claim_ended.load(Ordering::SeqCst)
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("number", &self.number)
            .field("client_id", &self.client_id)
            .field("epoch", &self.epoch)
            .finish_non_exhaustive()
    }
}

impl Connection {
    /// Returns a future that resolves once all session changes so far are committed, or `None` if the session has no
    /// inbox. The future yields false if the connection has lost the session.
    #[must_use]
    pub fn wait_committed(&self) -> Option<BoxFuture<'static, bool>> {
        let link = self.session.inbox.as_ref()?;

        // An UNSUBSCRIBE may not be proposed to the inbox yet. Its token is cancelled once it is.
        let Some(unsubscribe_token) =
            link.unsubscribe_proposed.lock().clone().filter(|unsubscribe_token| !unsubscribe_token.is_cancelled())
        else {
            return Some(Box::pin(link.wait_committed()));
        };

        let session = self.session.clone();
        Some(Box::pin(async move {
            unsubscribe_token.cancelled().await;
            OptionFuture::from(session.inbox.as_deref().map(InboxLink::wait_committed)).await.unwrap_or(false)
        }))
    }
}
