//! Counts open sockets, evicts idle ones to admit new ones, and signals sockets without a claim to close.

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

/// How often a socket may survive an eviction request because its client sent data. A handshake has several steps, but
/// a client that trickles bytes must not stay indefinitely.
const REPRIEVES: u8 = 2;

/// The socket counts of one node.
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

/// A socket's entry in [`PendingSockets`].
struct Place {
    number: u64,
    ask: Arc<Notify>,
}

/// Signals sockets without a claim to close, because the node is draining or its lease has expired.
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

    /// Signals every open socket without a claim to close.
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

    /// Waits until the number of sockets before CONNACK is within the given limit. Evicts sockets that wait for their
    /// client, but not those that wait for this node.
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
    /// Marks the socket as waiting for data from its client. It can be evicted until [`OpenSocket::is_served`] is
    /// called.
    pub fn waits_for_client(&mut self, now: BootTime) {
        self.is_served();
        let ask = Arc::new(Notify::new());
        let number = self.sockets.waiting_room.lock().enter(now, ask.clone());
        self.place = Some(Place { number, ask });
        // Wake any listener that waits for capacity, because it can now evict this socket.
        self.sockets.fewer.notify_waiters();
    }

    /// Waits for an eviction request. Never returns if the socket is not waiting for its client.
    pub async fn asked(&self) {
        match &self.place {
            Some(place) => place.ask.notified().await,
            None => pending().await,
        }
    }

    /// Uses up one deferral after an eviction request for a socket whose client has sent data. Returns false if none is
    /// left.
    #[must_use]
    pub fn has_reprieve(&mut self) -> bool {
        let has = self.reprieves > 0;
        self.reprieves = self.reprieves.saturating_sub(1);
        has
    }

    /// Marks the socket as waiting for this node, so it cannot be evicted.
    pub fn is_served(&mut self) {
        if let Some(place) = self.place.take() {
            self.sockets.waiting_room.lock().leave(place.number);
        }
    }

    /// Stops counting the socket as pending, after CONNACK was written.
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
    /// Discards earlier signals, which do not apply to a connection that has obtained its claim.
    pub fn forget_earlier(&mut self) {
        self.0.mark_unchanged();
    }

    /// Waits until sockets without a claim must close, or until the broker is dropped.
    pub async fn closing(&mut self) {
        // An error means that the broker is gone: close as well.
        drop(self.0.changed().await);
    }
}
