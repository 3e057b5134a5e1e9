//! One session on this node, shared by its connection, the subscription table and the registry.
//!
//! At most one connection is attached at a time. A newer connection takes the session over atomically, with all queued
//! and in-flight messages; the older connection can no longer change it. An offline session keeps queueing messages
//! until it expires.
//!
//! The session lock is held only for a few steps of the session state machine, and no other lock is acquired under it.

pub(crate) mod backpressure;
pub(crate) mod full_queue;
pub(crate) mod held_back;
pub(crate) mod identity;
pub(crate) mod inbox;
pub(crate) mod inbox_link;
pub(crate) mod moving;
pub(crate) mod retained_first;

use crate::client_session::{
    backpressure::{Asked, Pressed, Spell},
    held_back::{HeldBack, Overtaken},
    inbox_link::InboxLink,
};
use parking_lot::Mutex;
use rollcall_contracts::{Account, EVENTS_ROOT};
use rollcall_session::{Delivery, Filled, LinkTerms, Offered, Outgoing, QueueLimits, Session};
use rollcall_types::{BootTime, ClientId, Epoch, Incarnation, QoS};
use std::{
    fmt,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

/// Once a connected client's queue reaches these limits, further messages count toward the node's queue memory. Below
/// them, the client is assumed to keep up.
const LIGHT: QueueLimits = QueueLimits { messages: 64, bytes: 64 * 1024 };

pub(crate) struct ClientSession {
    pub(crate) number: u64,
    pub(crate) client_id: ClientId,
    /// The user that owns the session. No other user can resume it.
    pub(crate) username: Arc<str>,
    /// Held while the session moves between the registry and the offline store, so that it is always in one of them.
    pub(crate) place: Mutex<()>,
    pub(crate) inbox: Option<Box<InboxLink>>,
    held: AtomicBool,
    /// True if the client is offline or has a long queue.
    heavy: AtomicBool,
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
    reading: inbox::Reading,
    /// The number of the attached connection.
    holder: Option<u64>,
    served: Served,
    /// The epoch of the latest claim seen in the feed that resumes this session.
    claimed: Epoch,
    /// Set while the session is exported to another node that has not confirmed the handover yet.
    given: Option<Given>,
    /// The session expiry that the attached connection's claim recorded, in seconds.
    claimed_expiry_s: u32,
    kept_until: Option<BootTime>,
    waker: Option<Waker>,
    over: bool,
    /// True once the in-memory queue has dropped a message.
    has_overflowed: bool,
    held_back: Option<Box<HeldBack>>,
    /// Set while retained messages are being read.
    overtaken: Option<Box<Overtaken>>,
    /// Set while the session is congested.
    pressed: Option<Arc<Spell>>,
}

/// The claim of a session's most recent connection.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Served {
    pub(crate) epoch: Epoch,
    /// This node's incarnation at the time of the claim.
    pub(crate) incarnation: Incarnation,
}

#[derive(Clone, Copy, Debug)]
struct Given {
    to: Epoch,
    /// Number of messages queued after the export.
    since: usize,
}

impl Inner {
    /// Records that the client was sent a message. Returns the congestion if it has now ended.
    fn took(&mut self, now: BootTime) -> Option<Arc<Spell>> {
        self.pressed.as_ref()?.took(now);
        self.eased()
    }

    /// Removes and returns the congestion if the queue has drained enough.
    fn eased(&mut self) -> Option<Arc<Spell>> {
        let spell = self.pressed.as_ref()?;
        let asked = if spell.of_all { Asked::PressureOfAll } else { Asked::Pressure };
        if self.pressure(spell.limits, asked) > 0 { None } else { self.pressed.take() }
    }
}

/// Wakes the publishers that wait for the congestion to end. Do not call it while holding the session lock.
fn ease(spell: Option<Arc<Spell>>) {
    if let Some(spell) = spell {
        spell.end();
    }
}

/// The session has ended on this node and accepts no more messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Over;

/// Counts that the caller adds to the metrics after polling a session.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Noticed {
    /// Number of messages that expired.
    pub(crate) expired: usize,
    /// Number of times that delivery stalled because the client's in-flight window was full.
    pub(crate) stalls: usize,
}

/// The state of a session after its connection has closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AfterConnection {
    /// The session ends with the connection.
    Ends,
    /// The session stays offline until this time.
    KeptUntil(BootTime),
    /// A newer connection has taken the session over, or the session has already ended.
    HeldByAnother,
}

impl ClientSession {
    pub(crate) fn new(number: u64, client_id: ClientId, username: Arc<str>) -> Self {
        let (held, heavy) = (AtomicBool::new(false), AtomicBool::new(true));
        let (place, inner, identity) = (Mutex::default(), Mutex::default(), Mutex::default());
        ClientSession { number, client_id, username, place, inbox: None, held, heavy, inner, identity }
    }

    /// Returns true if messages of this QoS arrive through the inbox instead of directly from the publisher.
    pub(crate) fn reads_from_inbox(&self, qos: QoS) -> bool {
        qos > QoS::AtMostOnce && self.has_inbox()
    }

    pub(crate) fn set_identity(&self, identity: SessionIdentity) {
        *self.identity.lock() = Some(identity);
    }

    /// Returns `None` for a session that moved from another node and has had no connection here yet.
    pub(crate) fn identity(&self) -> Option<SessionIdentity> {
        self.identity.lock().clone()
    }

    /// Attaches a connection under its claim. Returns false if the session has ended or expired.
    pub(crate) fn attach(&self, holder: u64, served: Served, terms: LinkTerms, now: BootTime) -> bool {
        let mut inner = self.inner.lock();
        if inner.over || inner.kept_until.is_some_and(|until| now >= until) {
            return false;
        }
        inner.claimed_expiry_s = terms.session_expiry_s;
        inner.session.attach(terms);
        inner.holder = Some(holder);
        // The feed may already have delivered a later claim.
        (inner.served, inner.claimed, inner.given) = (served, inner.claimed.max(served.epoch), None);
        inner.kept_until = None;
        inner.waker = None;
        let spell = inner.pressed.take();
        self.held.store(true, Ordering::Relaxed);
        self.heavy.store(inner.is_heavy(), Ordering::Relaxed);
        drop(inner);
        ease(spell);
        true
    }

    /// Returns the epoch of the last connection if the session can be resumed. That requires an unexpired in-memory
    /// session with a nonzero expiry, from this node's current incarnation.
    pub(crate) fn resumable(&self, serving: Option<Incarnation>, now: BootTime) -> Option<Epoch> {
        let inner = self.inner.lock();
        let lives = !inner.over && inner.session.expiry_s() > 0 && serving == Some(inner.served.incarnation);
        (lives && !self.has_inbox() && inner.kept_until.is_none_or(|until| now < until)).then_some(inner.served.epoch)
    }

    /// Returns the session expiry in seconds if it differs from the one in the claim, because the client changed it in
    /// its DISCONNECT or the session has ended.
    pub(crate) fn expiry_unlike_claimed(&self) -> Option<u32> {
        let inner = self.inner.lock();
        let expiry_s = if inner.over && !self.has_inbox() { 0 } else { inner.session.expiry_s() };
        (expiry_s != inner.claimed_expiry_s).then_some(expiry_s)
    }

    /// Returns true if the session has ended or moved to another node.
    pub(crate) fn is_over(&self) -> bool {
        self.inner.lock().over
    }

    /// Returns the epoch of the session's most recent connection.
    pub(crate) fn epoch(&self) -> Epoch {
        self.inner.lock().served.epoch
    }

    /// Returns this node's incarnation at the time of the session's most recent connection.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.inner.lock().served.incarnation
    }

    /// Returns true if a connection is attached. The result may be stale, so use it only to choose among sessions.
    pub(crate) fn is_held(&self) -> bool {
        self.held.load(Ordering::Relaxed)
    }

    /// Returns true if new messages count toward the node's queue memory. The result may lag by one message.
    pub(crate) fn is_heavy(&self) -> bool {
        self.heavy.load(Ordering::Relaxed)
    }

    pub(crate) fn is_held_by(&self, connection: u64) -> bool {
        let inner = self.inner.lock();
        !inner.over && inner.holder == Some(connection)
    }

    /// Calls the closure with the session state if `connection` is attached, and with `None` otherwise.
    pub(crate) fn lend<R>(&self, connection: u64, to: impl FnOnce(Option<&mut Session>) -> R) -> R {
        let mut inner = self.inner.lock();
        let holds = !inner.over && inner.holder == Some(connection);
        let result = to(holds.then_some(&mut inner.session));
        let needs = inner.take_needs();
        drop(inner);
        self.ask_for(needs);
        result
    }

    /// Queues a live message, or holds it back while retained messages are pending. If the node's queue memory is full,
    /// the message can only replace others. Also returns the congestion, if the caller requested a check and the
    /// session is congested.
    pub(crate) fn deliver(
        &self,
        delivery: Delivery,
        limits: QueueLimits,
        memory_is_full: bool,
        now: BootTime,
        asked: Asked,
    ) -> Result<(Offered, Option<Pressed>), Over> {
        let (offered, pressed, waker) = {
            let inner = &mut *self.inner.lock();
            if inner.over {
                return Err(Over);
            }
            // Events are never retained, so they have no older messages to wait for.
            let waits = !delivery.message.topic.starts_with(EVENTS_ROOT);
            let within = |filled| if memory_is_full { limits.no_more_than(filled) } else { limits };
            let offered = match inner.held_back.as_mut().filter(|_| waits) {
                Some(held_back) => {
                    // Both queues share one limit, so that all held-back messages fit when they are released.
                    let limits = within(held_back.filled(true)).beside(inner.session.waiting(false));
                    held_back.keep(delivery, limits)
                }
                None => inner.queue_live(delivery, within(inner.session.waiting(true)), now),
            };
            if let Some(given) = &mut inner.given
                && matches!(offered, Offered::Queued | Offered::QueuedInsteadOf(_))
            {
                given.since += 1;
            }
            self.heavy.store(inner.is_heavy(), Ordering::Relaxed);
            let pressure = inner.pressure(limits, asked);
            let pressed = (pressure > 0).then(|| {
                let spell = inner
                    .pressed
                    .get_or_insert_with(|| Arc::new(Spell::new(limits, asked == Asked::PressureOfAll, now)));
                Pressed { spell: spell.clone(), pressure }
            });
            (offered, pressed, inner.waker.take())
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok((offered, pressed))
    }

    /// Polls for the next packet to send, if the caller has capacity for one. Adds expired messages and stalls to
    /// `noticed`.
    pub(crate) fn poll_outgoing(
        &self,
        connection: u64,
        cx: &mut Context<'_>,
        has_room: bool,
        now: BootTime,
        noticed: &mut Noticed,
    ) -> Poll<Outgoing> {
        let mut inner = self.inner.lock();
        if inner.over || inner.holder != Some(connection) {
            return Poll::Pending;
        }
        if has_room {
            let next = inner.session.next_outgoing(now);
            noticed.expired += inner.session.take_expired();
            noticed.stalls += inner.session.take_stalls();
            if let Some(outgoing) = next {
                let spell = if matches!(outgoing, Outgoing::Publish(_)) { inner.took(now) } else { None };
                let needs = inner.take_needs();
                drop(inner);
                self.ask_for(needs);
                ease(spell);
                return Poll::Ready(outgoing);
            }
        }
        match &mut inner.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        let needs = inner.take_needs();
        drop(inner);
        self.ask_for(needs);
        Poll::Pending
    }

    /// Counts the messages of a shared subscription that the client has not acknowledged.
    pub(crate) fn lag(&self, group: &Arc<str>) -> usize {
        self.inner.lock().session.shared().filter(|one| *one == group).count()
    }

    /// Returns true if the connection is attached and has queued or held-back messages.
    pub(crate) fn owes_messages(&self, connection: u64) -> bool {
        let inner = self.inner.lock();
        let holds = !inner.over && inner.holder == Some(connection);
        holds && (inner.session.has_waiting() || inner.holds_back())
    }

    /// Returns true if the connection is attached and live messages are waiting for retained messages.
    pub(crate) fn holds_back(&self, connection: u64) -> bool {
        let inner = self.inner.lock();
        !inner.over && inner.holder == Some(connection) && inner.holds_back()
    }

    /// Records the outcome of a QoS 2 publish that completed after its connection had closed.
    pub(crate) fn settle_late(&self, packet_id: std::num::NonZeroU16, accepted: bool) {
        let waker = {
            let mut inner = self.inner.lock();
            if inner.over || !inner.session.settle_late(packet_id, accepted) {
                return;
            }
            inner.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Detaches a closed connection and starts the session's expiry period.
    pub(crate) fn detach(&self, connection: u64, now: BootTime) -> AfterConnection {
        let mut inner = self.inner.lock();
        if inner.over || inner.holder != Some(connection) {
            return AfterConnection::HeldByAnother;
        }
        self.let_holder_go(&mut inner);
        let spell = inner.pressed.take();
        let kept_until = match inner.session.expiry_s() {
            0 => None,
            seconds => Some(now.plus_ms(u64::from(seconds) * 1000)),
        };
        inner.kept_until = kept_until;
        drop(inner);
        ease(spell);
        kept_until.map_or(AfterConnection::Ends, AfterConnection::KeptUntil)
    }

    /// Ends the session. Returns the shared subscription messages that must go to other members.
    pub(crate) fn end(&self) -> Vec<Delivery> {
        let mut inner = self.inner.lock();
        let spell = inner.pressed.take();
        let orphans = self.end_locked(&mut inner);
        drop(inner);
        ease(spell);
        orphans
    }

    /// Ends the session like [`Self::end`] if it is offline and has expired. Otherwise returns `None`.
    pub(crate) fn end_if_due(&self, now: BootTime) -> Option<Vec<Delivery>> {
        let mut inner = self.inner.lock();
        let due = !inner.over && inner.kept_until.is_some_and(|until| now >= until);
        due.then(|| self.end_locked(&mut inner))
    }

    fn let_holder_go(&self, inner: &mut Inner) {
        inner.holder = None;
        inner.waker = None;
        self.held.store(false, Ordering::Relaxed);
        self.heavy.store(true, Ordering::Relaxed);
        inner.session.detach();
    }

    fn end_locked(&self, inner: &mut Inner) -> Vec<Delivery> {
        inner.over = true;
        inner.holder = None;
        inner.waker = None;
        self.held.store(false, Ordering::Relaxed);
        inner.session.end()
    }
}

impl Inner {
    /// Returns the queue pressure in per mille, counting both queued and held-back messages.
    fn pressure(&self, limits: QueueLimits, asked: Asked) -> u32 {
        let of_all = match asked {
            Asked::Nothing => return 0,
            // An offline client causes no backpressure.
            _ if self.holder.is_none() => return 0,
            Asked::Pressure => false,
            Asked::PressureOfAll => true,
        };
        let held_back = self.held_back.as_ref().map_or_else(Filled::default, |held_back| held_back.filled(of_all));
        (self.session.filled(of_all) + held_back).pressure(limits)
    }

    fn holds_back(&self) -> bool {
        self.held_back.as_ref().is_some_and(|held_back| held_back.filled(true).messages > 0)
    }

    fn is_heavy(&self) -> bool {
        self.holder.is_none() || !self.session.waiting(true).leaves_room(LIGHT)
    }
}

impl fmt::Debug for ClientSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientSession").field("number", &self.number).field("client_id", &self.client_id).finish()
    }
}
