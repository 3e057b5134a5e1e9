//! Counts open sockets, evicts idle ones to admit new ones, and signals sockets without a claim to close.

use crate::{
    connection::{
        pending_sockets::PendingSockets,
        traffic::{Traffic, TrafficCounters},
    },
    metrics::Metrics,
};
use parking_lot::Mutex;
use rollcall_contracts::LeaseGate;
use rollcall_quota::{FileBudget, FileCharge, SocketKind};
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

/// How many times a socket that is selected for eviction may stay open because its client sent data. A handshake needs
/// several round trips, but a client that trickles bytes must not stay indefinitely.
const EVICTION_DEFERRALS_MAX: u8 = 2;

/// The socket counts of one node.
pub struct Sockets {
    open: AtomicUsize,
    pending: AtomicUsize,
    awaiting_client: Mutex<PendingSockets>,
    changed: Notify,
    closing: watch::Sender<u64>,
    draining: AtomicBool,
    pub(crate) traffic: Traffic,
    lease: Arc<dyn LeaseGate>,
    metrics: Arc<Metrics>,
    files: Arc<FileBudget>,
}

/// One open socket, counted until it is dropped. The listener drops it after the socket is closed.
pub struct OpenSocket {
    sockets: Arc<Sockets>,
    /// `None` for a QUIC connection, which has no file descriptor of its own.
    file: Option<FileCharge>,
    pending: bool,
    deferrals_left: u8,
    wait_entry: Option<WaitEntry>,
}

/// A socket's entry in [`PendingSockets`].
struct WaitEntry {
    position: u64,
    eviction_signal: Arc<Notify>,
}

/// Signals sockets without a claim to close, because the node is draining or its lease has expired.
#[derive(Clone, Debug)]
pub struct ClosingSignal(watch::Receiver<u64>);

impl Sockets {
    pub(crate) fn new(lease: Arc<dyn LeaseGate>, metrics: Arc<Metrics>, files: Arc<FileBudget>) -> Self {
        Sockets {
            open: AtomicUsize::new(0),
            pending: AtomicUsize::new(0),
            awaiting_client: Mutex::default(),
            changed: Notify::new(),
            closing: watch::Sender::new(0),
            draining: AtomicBool::new(false),
            traffic: Traffic::new(),
            lease,
            metrics,
            files,
        }
    }

    /// Counts a socket that a listener has accepted.
    #[must_use]
    pub fn open(self: &Arc<Self>) -> OpenSocket {
        let mut socket = self.open_without_file();
        socket.file = Some(self.files.charge(SocketKind::Handshake));
        socket
    }

    /// Counts a connection that shares its listener's socket.
    #[must_use]
    pub fn open_without_file(self: &Arc<Self>) -> OpenSocket {
        self.open.fetch_add(1, Ordering::SeqCst);
        self.pending.fetch_add(1, Ordering::SeqCst);
        self.metrics.connections.increment(1.0);
        self.metrics.connections_pending.increment(1.0);

        OpenSocket {
            sockets: self.clone(),
            file: None,
            pending: true,
            deferrals_left: EVICTION_DEFERRALS_MAX,
            wait_entry: None,
        }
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
    /// client or a TLS handshake, but not those whose CONNECT is in progress.
    pub async fn limit_pending(&self, max: usize) {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();

            let excess = self.pending().saturating_sub(max);
            if excess == 0 {
                return;
            }

            // Evict the oldest idle sockets. If the next one is still in its grace period, try again when that ends.
            let grace_left_ms = self.awaiting_client.lock().request_evictions(excess, self.lease.now());
            let grace_period_end = async {
                match grace_left_ms {
                    Some(milliseconds) => sleep(Duration::from_millis(milliseconds)).await,
                    None => pending().await,
                }
            };

            tokio::select! {
                () = changed => {}
                () = grace_period_end => {}
            }
        }
    }

    pub(crate) async fn wait_all_closed(&self) {
        self.wait_until(|| self.count() == 0).await;
    }

    async fn wait_until(&self, reached: impl Fn() -> bool) {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();

            if reached() {
                return;
            }

            changed.await;
        }
    }
}

impl OpenSocket {
    /// Returns the byte counters for this socket. Call it on the thread that serves the socket.
    #[must_use]
    pub fn traffic_counters(&self) -> Arc<TrafficCounters> {
        self.sockets.traffic.of_this_thread()
    }

    /// Marks the socket as waiting for data from its client. It can be evicted until [`OpenSocket::end_client_wait`] is
    /// called.
    pub fn begin_client_wait(&mut self, now: BootTime) {
        self.end_client_wait();
        let eviction_signal = Arc::new(Notify::new());
        let position = self.sockets.awaiting_client.lock().insert(now, eviction_signal.clone());
        self.wait_entry = Some(WaitEntry { position, eviction_signal });
        // Wake any listener that waits for capacity, because it can now evict this socket.
        self.sockets.changed.notify_waiters();
    }

    /// Waits for an eviction request. Never returns if the socket is not waiting for its client.
    pub async fn eviction_requested(&self) {
        match &self.wait_entry {
            Some(entry) => entry.eviction_signal.notified().await,
            None => pending().await,
        }
    }

    /// Lets a socket that was selected for eviction stay open because its client has sent data. Returns false if it has
    /// already been spared the maximum number of times.
    #[must_use]
    pub fn try_defer_eviction(&mut self) -> bool {
        let may_defer = self.deferrals_left > 0;
        self.deferrals_left = self.deferrals_left.saturating_sub(1);
        may_defer
    }

    /// Marks the socket as waiting for this node, so it cannot be evicted.
    pub fn end_client_wait(&mut self) {
        if let Some(entry) = self.wait_entry.take() {
            self.sockets.awaiting_client.lock().remove(entry.position);
        }
    }

    /// Stops counting the socket as pending, after CONNACK was written.
    pub fn mark_admitted(&mut self) {
        self.end_client_wait();
        if std::mem::take(&mut self.pending) {
            if let Some(file) = &mut self.file {
                *file = self.sockets.files.charge(SocketKind::Client);
            }
            self.sockets.pending.fetch_sub(1, Ordering::SeqCst);
            self.sockets.metrics.connections_pending.decrement(1.0);
            self.sockets.changed.notify_waiters();
        }
    }
}

impl Drop for OpenSocket {
    fn drop(&mut self) {
        self.file = None;
        self.mark_admitted();
        self.sockets.open.fetch_sub(1, Ordering::SeqCst);
        self.sockets.metrics.connections.decrement(1.0);
        self.sockets.changed.notify_waiters();
    }
}

impl ClosingSignal {
    /// Discards earlier close signals, which do not apply to a connection that has obtained its claim.
    pub fn ignore_earlier(&mut self) {
        self.0.mark_unchanged();
    }

    /// Waits until sockets without a claim must close, or until the broker is dropped.
    pub async fn wait(&mut self) {
        // An error means that the broker is gone: close as well.
        drop(self.0.changed().await);
    }
}
