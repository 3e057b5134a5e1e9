//! Counts of open sockets, room for new ones, and the signal that ends those that hold no claim yet.

use crate::{connection::pending_sockets::PendingSockets, metrics::Metrics};
use parking_lot::Mutex;
use rollcall_contracts::LeaseGate;
use rollcall_types::BootTime;
use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};

/// How often a socket that is asked to go may stay because its client did say something: a handshake has several parts,
/// and one who sends a byte now and then is not to have a place for them.
const REPRIEVES: u8 = 2;

/// The counts of one node.
pub struct Sockets {
    open: AtomicUsize,
    pending: AtomicUsize,
    waiting_room: Mutex<PendingSockets>,
    fewer: Notify,
    closing: watch::Sender<u64>,
    draining: AtomicBool,
    lease: Arc<dyn LeaseGate>,
    metrics: Arc<Metrics>,
}

/// One open socket, counted until it is dropped. The listener drops it after the socket is closed.
pub struct OpenSocket {
    sockets: Arc<Sockets>,
    pending: bool,
    reprieves: u8,
    place: Option<Place>,
}

/// Of a socket that waits for its client.
struct Place {
    number: u64,
    ask: Arc<Notify>,
}

/// Signals sockets without a claim to close: the node drains, or its lease ran out.
#[derive(Clone, Debug)]
pub struct ClosingSignal(watch::Receiver<u64>);

impl Sockets {
    pub(crate) fn new(lease: Arc<dyn LeaseGate>, metrics: Arc<Metrics>) -> Self {
        Sockets {
            open: AtomicUsize::new(0),
            pending: AtomicUsize::new(0),
            waiting_room: Mutex::default(),
            fewer: Notify::new(),
            closing: watch::Sender::new(0),
            draining: AtomicBool::new(false),
            lease,
            metrics,
        }
    }

    /// Counts a socket that a listener has accepted.
    #[must_use]
    pub fn open(self: &Arc<Self>) -> OpenSocket {
        self.open.fetch_add(1, Ordering::SeqCst);
        self.pending.fetch_add(1, Ordering::SeqCst);
        self.metrics.connections.increment(1.0);
        self.metrics.connections_pending.increment(1.0);
        OpenSocket { sockets: self.clone(), pending: true, reprieves: REPRIEVES, place: None }
    }

    /// Returns the number of open sockets, before and after CONNACK.
    pub fn count(&self) -> usize {
        self.open.load(Ordering::SeqCst)
    }

    /// Returns the number of open sockets before CONNACK.
    pub fn pending(&self) -> usize {
        self.pending.load(Ordering::SeqCst)
    }

    /// Every socket that is open and without a claim closes.
    pub(crate) fn close_pending(&self) {
        self.closing.send_modify(|generation| *generation += 1);
    }

    /// Returns true while a drain rejects new CONNECTs.
    pub fn is_draining(&self) -> bool {
        self.draining.load(Ordering::SeqCst)
    }

    pub(crate) fn set_draining(&self, draining: bool) {
        self.draining.store(draining, Ordering::SeqCst);
    }

    /// Returns the signal that closes sockets without a claim. Subscribe to it before checking any other state.
    pub fn closing_signal(&self) -> ClosingSignal {
        ClosingSignal(self.closing.subscribe())
    }

    /// Waits until at most `most` sockets wait for CONNACK. Those that wait for their client are asked to go; those
    /// that wait for this node are not.
    pub async fn pending_at_most(&self, most: usize) {
        loop {
            let fewer = self.fewer.notified();
            tokio::pin!(fewer);
            fewer.as_mut().enable();
            let too_many = self.pending().saturating_sub(most);
            if too_many == 0 {
                return;
            }
            let next = self.waiting_room.lock().ask(too_many, self.lease.now());
            let one_may_be_asked = async {
                match next {
                    Some(milliseconds) => sleep(Duration::from_millis(milliseconds)).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                () = fewer => {}
                () = one_may_be_asked => {}
            }
        }
    }

    /// Waits until no socket is open.
    pub(crate) async fn none_left(&self) {
        self.until(|| self.count() == 0).await;
    }

    async fn until(&self, reached: impl Fn() -> bool) {
        loop {
            let fewer = self.fewer.notified();
            tokio::pin!(fewer);
            fewer.as_mut().enable();
            if reached() {
                return;
            }
            fewer.await;
        }
    }
}

impl OpenSocket {
    /// It is the client's turn to say something. Until [`OpenSocket::is_served`] it may be asked to make room for others.
    pub fn waits_for_client(&mut self, now: BootTime) {
        self.is_served();
        let ask = Arc::new(Notify::new());
        let number = self.sockets.waiting_room.lock().enter(now, ask.clone());
        self.place = Some(Place { number, ask });
        // Whoever waits for room may ask it.
        self.sockets.fewer.notify_waiters();
    }

    /// Returns when it is asked to make room; never when it does not wait for its client.
    pub async fn asked(&self) {
        match &self.place {
            Some(place) => place.ask.notified().await,
            None => pending().await,
        }
    }

    /// It was asked, but its client had said something: may it stay?
    #[must_use]
    pub fn has_reprieve(&mut self) -> bool {
        let has = self.reprieves > 0;
        self.reprieves = self.reprieves.saturating_sub(1);
        has
    }

    /// It is this node's turn.
    pub fn is_served(&mut self) {
        if let Some(place) = self.place.take() {
            self.sockets.waiting_room.lock().leave(place.number);
        }
    }

    /// CONNACK was written: no longer pending.
    pub fn admitted(&mut self) {
        self.is_served();
        if std::mem::take(&mut self.pending) {
            self.sockets.pending.fetch_sub(1, Ordering::SeqCst);
            self.sockets.metrics.connections_pending.decrement(1.0);
            self.sockets.fewer.notify_waiters();
        }
    }
}

impl Drop for OpenSocket {
    fn drop(&mut self) {
        self.admitted();
        self.sockets.open.fetch_sub(1, Ordering::SeqCst);
        self.sockets.metrics.connections.decrement(1.0);
        self.sockets.fewer.notify_waiters();
    }
}

impl ClosingSignal {
    /// Only later signals count: a connection outlives the signal that ended those without a claim.
    pub fn forget_earlier(&mut self) {
        self.0.mark_unchanged();
    }

    /// Returns when sockets without a claim are to close, or when the broker is gone.
    pub async fn closing(&mut self) {
        // An error means that the broker is gone: close as well.
        drop(self.0.changed().await);
    }
}
