//! One session of this node, as its connection, the subscription table and the registry share it.
//!
//! At most one connection holds it at a time. A later one takes it over in one step, with all that waits and is under
//! way; from then on what the earlier one does no longer touches it. While nobody holds it, it goes on taking messages
//! until its expiry.
//!
//! The lock is held for a few steps of the pure session and nothing else; no other lock is taken under it.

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

/// From so much on that waits for a connected client, what is added counts as memory of the node. Below it, a client takes
/// what it gets as it comes.
const LIGHT: QueueLimits = QueueLimits { messages: 64, bytes: 64 * 1024 };

/// A session that lives on this node.
pub(crate) struct ClientSession {
    pub(crate) number: u64,
    pub(crate) client_id: ClientId,
    /// Whose it is: another account never gets it.
    pub(crate) username: Arc<str>,
    /// Locked while the session goes from its connection to the store or back, so that it is in one of the two.
    pub(crate) place: Mutex<()>,
    pub(crate) inbox: Option<Box<InboxLink>>,
    held: AtomicBool,
    /// Its client is away, or much waits for it.
    heavy: AtomicBool,
    inner: Mutex<Inner>,
    /// Of the last connection that held it.
    identity: Mutex<Option<SessionIdentity>>,
}

/// Who a session was last served to: what it may be sent while it has no connection is asked for them.
#[derive(Clone)]
pub(crate) struct SessionIdentity {
    pub(crate) account: Arc<Account>,
    pub(crate) source: IpAddr,
}

#[derive(Default)]
struct Inner {
    session: Session,
    reading: inbox::Reading,
    /// Number of the connection that holds it.
    holder: Option<u64>,
    served: Served,
    /// The last claim of its client that goes on with it, as far as the feed was read.
    claimed: Epoch,
    /// It was given to the node with this claim, which has not confirmed it yet.
    given: Option<Given>,
    /// What the claim it is served under said of its expiry, in seconds.
    claimed_expiry_s: u32,
    kept_until: Option<BootTime>,
    waker: Option<Waker>,
    over: bool,
    /// Its queue in memory has dropped a message.
    has_overflowed: bool,
    held_back: Option<Box<HeldBack>>,
    /// While what is retained is being read.
    overtaken: Option<Box<Overtaken>>,
    /// Since a message found the session pressed, until it is eased.
    pressed: Option<Arc<Spell>>,
}

/// The last claim that a session was served under.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Served {
    pub(crate) epoch: Epoch,
    /// Of this node, at that time.
    pub(crate) incarnation: Incarnation,
}

/// See [`Inner::given`].
#[derive(Clone, Copy, Debug)]
struct Given {
    to: Epoch,
    /// Messages that were queued since.
    since: usize,
}

impl Inner {
    /// The client was sent a message. The spell that ends with it.
    fn took(&mut self, now: BootTime) -> Option<Arc<Spell>> {
        self.pressed.as_ref()?.took(now);
        self.eased()
    }

    /// The spell that is over, if it is.
    fn eased(&mut self) -> Option<Arc<Spell>> {
        let spell = self.pressed.as_ref()?;
        let asked = if spell.of_all { Asked::PressureOfAll } else { Asked::Pressure };
        if self.pressure(spell.limits, asked) > 0 { None } else { self.pressed.take() }
    }
}

/// Lets go who waits for a session to be eased; not to be called under its lock.
fn ease(spell: Option<Arc<Spell>>) {
    if let Some(spell) = spell {
        spell.end();
    }
}

/// The session is over and takes nothing any more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Over;

/// What is to be counted.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Noticed {
    /// Messages that expired.
    pub(crate) expired: usize,
    /// Times that messages began to wait for the client's acknowledgements.
    pub(crate) stalls: usize,
}

/// What becomes of a session whose connection is over.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AfterConnection {
    /// It ends with it.
    Ends,
    /// It is kept for the client's return.
    KeptUntil(BootTime),
    /// A later connection holds it.
    HeldByAnother,
}

impl ClientSession {
    pub(crate) fn new(number: u64, client_id: ClientId, username: Arc<str>) -> Self {
        let (held, heavy) = (AtomicBool::new(false), AtomicBool::new(true));
        let (place, inner, identity) = (Mutex::default(), Mutex::default(), Mutex::default());
        ClientSession { number, client_id, username, place, inbox: None, held, heavy, inner, identity }
    }

    /// Deliveries of this QoS come through its inbox, and not straight from a publisher.
    pub(crate) fn reads_from_inbox(&self, qos: QoS) -> bool {
        qos > QoS::AtMostOnce && self.has_inbox()
    }

    pub(crate) fn set_identity(&self, identity: SessionIdentity) {
        *self.identity.lock() = Some(identity);
    }

    /// `None` for one that came from another node and had no connection here yet.
    pub(crate) fn identity(&self) -> Option<SessionIdentity> {
        self.identity.lock().clone()
    }

    /// A connection takes the session, under its claim. False when the session is over or its time is.
    pub(crate) fn attach(&self, holder: u64, served: Served, terms: LinkTerms, now: BootTime) -> bool {
        let mut inner = self.inner.lock();
        if inner.over || inner.kept_until.is_some_and(|until| now >= until) {
            return false;
        }
        inner.claimed_expiry_s = terms.session_expiry_s;
        inner.session.attach(terms);
        inner.holder = Some(holder);
        // A later claim may have been delivered already.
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

    /// The epoch it was last served under, when it may be resumed: it does not end with its connection, and this
    /// node was not counted out since.
    pub(crate) fn resumable(&self, serving: Option<Incarnation>, now: BootTime) -> Option<Epoch> {
        let inner = self.inner.lock();
        let lives = !inner.over && inner.session.expiry_s() > 0 && serving == Some(inner.served.incarnation);
        (lives && !self.has_inbox() && inner.kept_until.is_none_or(|until| now < until)).then_some(inner.served.epoch)
    }

    /// For how many seconds it is kept, where that is not what its claim said: the client changed it with its DISCONNECT, or
    /// the session is over.
    pub(crate) fn expiry_unlike_claimed(&self) -> Option<u32> {
        let inner = self.inner.lock();
        let expiry_s = if inner.over && !self.has_inbox() { 0 } else { inner.session.expiry_s() };
        (expiry_s != inner.claimed_expiry_s).then_some(expiry_s)
    }

    /// It has ended, or goes on at another node.
    pub(crate) fn is_over(&self) -> bool {
        self.inner.lock().over
    }

    /// The epoch it was last served under.
    pub(crate) fn epoch(&self) -> Epoch {
        self.inner.lock().served.epoch
    }

    /// This node's incarnation then.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.inner.lock().served.incarnation
    }

    /// A connection is there. For choosing among sessions only: it may be over a moment later.
    pub(crate) fn is_held(&self) -> bool {
        self.held.load(Ordering::Relaxed)
    }

    /// What is added to its queue counts as memory of the node. May be out of date by a message.
    pub(crate) fn is_heavy(&self) -> bool {
        self.heavy.load(Ordering::Relaxed)
    }

    pub(crate) fn is_held_by(&self, connection: u64) -> bool {
        let inner = self.inner.lock();
        !inner.over && inner.holder == Some(connection)
    }

    /// Lends the session to the connection that holds it; `None` to any other.
    pub(crate) fn lend<R>(&self, connection: u64, to: impl FnOnce(Option<&mut Session>) -> R) -> R {
        let mut inner = self.inner.lock();
        let holds = !inner.over && inner.holder == Some(connection);
        let result = to(holds.then_some(&mut inner.session));
        let needs = inner.take_needs();
        drop(inner);
        self.ask_for(needs);
        result
    }

    /// A live message: behind what is retained, if that is on its way. Where the node's memory is full, only in the place of
    /// others. Returns whether the session is pressed now, if that is waited for.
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
            // Nothing under this root is ever retained, so there is nothing older to wait for.
            let waits = !delivery.message.topic.starts_with(EVENTS_ROOT);
            let within = |filled| if memory_is_full { limits.no_more_than(filled) } else { limits };
            let offered = match inner.held_back.as_mut().filter(|_| waits) {
                Some(held_back) => {
                    // Together no more than one queue holds, so that there is room for all of it in the end.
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

    /// The next packet for the client, when the caller has room for it. What happened meanwhile is added to `noticed`.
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

    /// Messages of a shared subscription that the client has not acknowledged.
    pub(crate) fn lag(&self, group: &Arc<str>) -> usize {
        self.inner.lock().session.shared().filter(|one| *one == group).count()
    }

    /// Messages wait for the client of this connection.
    pub(crate) fn owes_messages(&self, connection: u64) -> bool {
        let inner = self.inner.lock();
        let holds = !inner.over && inner.holder == Some(connection);
        holds && (inner.session.has_waiting() || inner.holds_back())
    }

    /// They wait behind what is retained.
    pub(crate) fn holds_back(&self, connection: u64) -> bool {
        let inner = self.inner.lock();
        !inner.over && inner.holder == Some(connection) && inner.holds_back()
    }

    /// The verdict of a QoS 2 publish came after its connection had ended.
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

    /// The connection is over.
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

    /// Ends the session. Gives back what other members of shared subscriptions should get.
    pub(crate) fn end(&self) -> Vec<Delivery> {
        let mut inner = self.inner.lock();
        let spell = inner.pressed.take();
        let orphans = self.end_locked(&mut inner);
        drop(inner);
        ease(spell);
        orphans
    }

    /// Ends the session if nobody holds it and its time is over; `None` otherwise.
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
    /// What waits in the queue and what will follow into it press together.
    fn pressure(&self, limits: QueueLimits, asked: Asked) -> u32 {
        let of_all = match asked {
            Asked::Nothing => return 0,
            // Nobody waits for a client that is away.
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
