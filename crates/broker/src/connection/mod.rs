//! The shared state of a connection that holds a claim, including the gate that is checked before each socket write.

pub(crate) mod disconnect_order;
pub(crate) mod expiry;
pub(crate) mod message_rate;
pub(crate) mod peer;
pub(crate) mod pending_sockets;
pub(crate) mod registry;
pub(crate) mod sockets;

use crate::{
    client_session::{ClientSession, Noticed, inbox_link::InboxLink},
    connection::{
        disconnect_order::{DisconnectOrder, Ordered},
        message_rate::MessageRate,
    },
    metrics::Metrics,
};
use futures_util::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use rollcall_contracts::{Account, LeaseGate, mutants::Mutant};
use rollcall_session::{Order, Outgoing, Session};
use rollcall_types::{BootTime, ClientId, Epoch, Incarnation};
use std::{
    collections::VecDeque,
    fmt,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

/// A connection on this node that holds a claim. The registry and the connection's task share it.
pub struct Connection {
    pub(crate) number: u64,
    pub(crate) client_id: ClientId,
    pub(crate) epoch: Epoch,
    pub(crate) incarnation: Incarnation,
    pub(crate) account: Arc<Account>,
    pub(crate) source: IpAddr,
    pub(crate) session: Arc<ClientSession>,
    pub(crate) standing_order: DisconnectOrder,
    pub(crate) rate: Mutex<MessageRate>,
    /// The effective keep-alive in seconds; 0 means disabled.
    pub(crate) keep_alive_s: Mutex<u16>,
    /// The ids of the latest point-to-point messages from other nodes, used to detect duplicates.
    #[allow(
        clippy::box_collection,
        reason = "most connections never use this field, and a node has very many connections"
    )]
    pub(crate) taken_by_number: Mutex<Option<Box<VecDeque<u64>>>>,
    /// True if the presence store has already ended the claim, so no release is needed.
    claim_over: AtomicBool,
    /// True if the connection has, or has ever had, credentials that expire.
    may_expire: AtomicBool,
    lease: Arc<dyn LeaseGate>,
    metrics: Arc<Metrics>,
}

/// An instruction from the broker to a connection's task.
#[derive(Debug, PartialEq, Eq)]
pub enum ToConnection {
    Send(Outgoing),
    /// The keep-alive has changed to this many seconds.
    KeepAlive(u16),
    /// Send the disconnect packet for this reason, close the socket and release the claim. This takes priority over
    /// queued messages, and every later poll returns it again.
    End(Order),
}

pub(crate) struct Identity {
    pub(crate) number: u64,
    pub(crate) client_id: ClientId,
    pub(crate) epoch: Epoch,
    pub(crate) incarnation: Incarnation,
    pub(crate) account: Arc<Account>,
    pub(crate) source: IpAddr,
    pub(crate) session: Arc<ClientSession>,
    pub(crate) keep_alive_s: u16,
}

impl Connection {
    pub(crate) fn new(identity: Identity, lease: Arc<dyn LeaseGate>, metrics: Arc<Metrics>) -> Self {
        Connection {
            number: identity.number,
            client_id: identity.client_id,
            epoch: identity.epoch,
            incarnation: identity.incarnation,
            account: identity.account,
            source: identity.source,
            session: identity.session,
            standing_order: DisconnectOrder::default(),
            rate: Mutex::default(),
            keep_alive_s: Mutex::new(identity.keep_alive_s),
            taken_by_number: Mutex::default(),
            claim_over: AtomicBool::new(false),
            may_expire: AtomicBool::new(false),
            lease,
            metrics,
        }
    }

    #[must_use]
    pub fn client_id(&self) -> &ClientId {
        &self.client_id
    }

    /// Returns the epoch of the connection's claim.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns true if a packet may be sent: the lease of the connection's incarnation is valid and no close was
    /// requested, for example by a takeover. Check it immediately before writing each packet, including CONNACK. If it
    /// is false, the caller must close the connection.
    #[must_use]
    pub fn may_send(&self) -> bool {
        !self.standing_order.is_ended() && self.has_lease()
    }

    /// Returns true if the lease is valid. Check it before writing the disconnect packet of a requested close, and
    /// before flushing buffered packets that already passed [`Connection::may_send`].
    #[must_use]
    pub fn has_lease(&self) -> bool {
        self.lease.may_serve(self.incarnation)
    }

    /// Polls for the next command. Signals are always returned, but packets only if the caller has capacity for them.
    /// Only the connection's own task may call this.
    pub fn poll_next(&self, cx: &mut Context<'_>, has_room: bool) -> Poll<ToConnection> {
        if let Poll::Ready(ordered) = self.standing_order.poll(cx) {
            return Poll::Ready(match ordered {
                Ordered::End(order) => ToConnection::End(order),
                Ordered::KeepAlive(keep_alive_s) => ToConnection::KeepAlive(keep_alive_s),
            });
        }
        let mut noticed = Noticed::default();
        let next = self.session.poll_outgoing(self.number, cx, has_room, self.lease.now(), &mut noticed);
        self.metrics.expired(noticed.expired);
        if noticed.stalls > 0 {
            self.metrics.inflight_limited(noticed.stalls);
        }
        next.map(ToConnection::Send)
    }

    /// Runs one step of the connection's state machine on the session. The closure gets `None` if the session was taken
    /// over or has ended.
    pub fn with_session<R>(&self, step: impl FnOnce(Option<&mut Session>) -> R) -> R {
        self.session.lend(self.number, step)
    }

    /// Returns true if messages are waiting for the client, possibly including ones that it published itself.
    #[must_use]
    pub fn owes_messages(&self) -> bool {
        self.session.owes_messages(self.number)
    }

    /// Returns true if live messages are waiting for retained messages.
    #[must_use]
    pub fn holds_back(&self) -> bool {
        self.session.holds_back(self.number)
    }

    /// Returns the reason if a close was requested.
    #[must_use]
    pub fn ordered(&self) -> Option<Order> {
        self.standing_order.get()
    }

    pub(crate) fn order(&self, order: Order) -> bool {
        if order == Order::Takeover && Mutant::DisplacedStays.is_on() {
            return false;
        }
        self.standing_order.give(order)
    }

    /// Like [`Self::order`], but a persistent session first finishes the QoS 2 handshakes that its client has started.
    /// They could continue on another node, but Mosquitto publishes such messages again if its first reconnect fails.
    pub(crate) fn order_after_handshakes(&self, order: Order) {
        if self.session.has_inbox() {
            self.with_session(|session| session.map(Session::begin_no_handshakes));
            self.standing_order.defer(order);
        } else {
            self.order(order);
        }
    }

    /// Applies a deferred close request if no QoS 2 handshake is open. The connection's task calls this after flushing
    /// its output.
    pub fn all_is_sent(&self) {
        if let Some(order) = self.standing_order.deferred()
            && !self.with_session(|session| session.is_some_and(|session| session.has_open_handshakes()))
        {
            self.order(order);
        }
    }

    pub(crate) fn now(&self) -> BootTime {
        self.lease.now()
    }

    pub(crate) fn expires(&self) {
        self.may_expire.store(true, Ordering::SeqCst);
    }

    pub(crate) fn may_expire(&self) -> bool {
        self.may_expire.load(Ordering::SeqCst)
    }

    /// Records that the claim has ended in the replicated state, so no release is needed.
    pub(crate) fn claim_is_over(&self) {
        self.claim_over.store(true, Ordering::SeqCst);
    }

    pub(crate) fn owes_release(&self) -> bool {
        !self.claim_over.load(Ordering::SeqCst)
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
    pub fn committed(&self) -> Option<BoxFuture<'static, bool>> {
        let link = self.session.inbox.as_ref()?;
        let Some(proposed) = link.unsubscribing.lock().clone().filter(|proposed| !proposed.is_cancelled()) else {
            return Some(Box::pin(link.committed()));
        };
        let session = self.session.clone();
        Some(Box::pin(async move {
            proposed.cancelled().await;
            OptionFuture::from(session.inbox.as_deref().map(InboxLink::committed)).await.unwrap_or(false)
        }))
    }
}
