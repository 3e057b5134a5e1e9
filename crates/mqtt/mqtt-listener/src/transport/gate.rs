//! The state that a connection's task shares with the I/O task of its TCP socket or QUIC stream.

use crate::transport::{quic::migration::MigrationCheck, retransmissions::Retransmissions, tcp_timeouts::TcpTimeouts};
use ntex::io::{IoContext, IoTaskStatus};
use rollcall_broker::Connection;
use rollcall_contracts::LeaseState;
use std::{
    cell::{Cell, OnceCell, RefCell},
    io,
    pin::{Pin, pin},
    rc::{Rc, Weak},
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::{Duration, Instant},
};
use tokio::{
    net::TcpStream,
    sync::{Notify, oneshot},
    time::timeout,
};

/// How long a socket stays open after the client's half-close while its last packets are processed. Longer than the
/// timeout for releasing the claim after a DISCONNECT.
const HALF_CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum size of one read.
const READ_BYTES: usize = 64 * 1024;

/// How long a socket keeps reading after its write side is shut down. Otherwise data from the client would cause a TCP
/// reset, which could discard the final packet.
pub(super) const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

thread_local! {
    /// The buffer of a worker's reads that cannot go straight to ntex.
    pub(super) static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

type Resumed = Pin<Box<dyn Future<Output = bool>>>;

/// The progress of a TCP client's TLS hello.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum TlsHello {
    #[default]
    NotReceived,
    /// It waits for this node, so a failure counts as overload.
    Queued,
    Admitted,
}

/// State shared between the connection's task and the socket's I/O task, including the lease check for writes.
#[derive(Default)]
pub(crate) struct Gate {
    /// The connection whose lease is checked before each write. It is set when the claim is granted; earlier writes
    /// need no lease.
    connection: OnceCell<Arc<Connection>>,
    /// Set while a write waits for the end of a pause.
    pause: RefCell<Option<Resumed>>,
    /// Set while the kernel's send buffer is full and bytes wait for it. Only for TCP.
    is_socket_full: Cell<bool>,
    /// Wakes the connection's task when those bytes are written.
    writer: Cell<Option<Waker>>,
    /// The connection is closing; incoming bytes are read and discarded.
    closing: Cell<bool>,
    /// Whether the socket keeps reading for a while after its write side is shut down.
    lingers: Cell<bool>,
    /// Whether the transport's own timeouts have given way to the client's keep-alive.
    defers_to_keep_alive: Cell<bool>,
    /// Whether the node's settings forbid that.
    keeps_timeouts: bool,
    /// A wrapping count of the reads that returned bytes.
    reads: Cell<u32>,
    last_read: Cell<Option<Instant>>,
    /// Notified when the connection's task has processed all of the client's packets.
    close_allowed: Notify,
    pub(crate) hello: Cell<TlsHello>,
    /// Set only for TCP.
    socket: OnceCell<Weak<dyn AsRef<TcpStream>>>,
    pub(super) retransmissions: Retransmissions,
    /// Set only for QUIC.
    migration: OnceCell<Box<MigrationCheck>>,
}

impl Gate {
    pub(crate) fn new(keeps_timeouts: bool) -> Self {
        Gate { keeps_timeouts, ..Gate::default() }
    }

    /// Allows further writes only while the lease of this connection's incarnation is valid.
    pub(crate) fn require_lease_of(&self, connection: Arc<Connection>) {
        if connection.has_keep_alive() && !self.keeps_timeouts {
            self.defers_to_keep_alive.set(true);
            self.set_tcp_timeouts(TcpTimeouts::Deferred);

            if let Some(socket) = self.socket() {
                self.retransmissions.limit((*socket).as_ref());
            }
        }

        // A socket has at most one claim, so this is called only once. A second call would have no effect.
        drop(self.connection.set(connection));
    }

    pub(crate) fn connection(&self) -> Option<&Arc<Connection>> {
        self.connection.get()
    }

    pub(super) fn set_socket(&self, socket: Weak<dyn AsRef<TcpStream>>) {
        drop(self.socket.set(socket));
    }

    pub(super) fn socket(&self) -> Option<Rc<dyn AsRef<TcpStream>>> {
        self.socket.get()?.upgrade()
    }

    pub(super) fn defers_to_keep_alive(&self) -> bool {
        self.defers_to_keep_alive.get()
    }

    /// Does nothing for QUIC.
    pub(super) fn set_tcp_timeouts(&self, timeouts: TcpTimeouts) {
        if let Some(socket) = self.socket() {
            // An error means that the socket is closed already.
            let _ = timeouts.apply((*socket).as_ref());
        }
    }

    /// Returns true if the kernel holds received bytes. For QUIC, that is unknown.
    pub(crate) fn has_unread_bytes(&self) -> bool {
        self.socket().is_some_and(|socket| rustix::io::ioctl_fionread((*socket).as_ref()).is_ok_and(|bytes| bytes > 0))
    }

    pub(super) fn quic(&self) -> Option<&quinn::Connection> {
        self.migration.get().map(|check| &check.connection)
    }

    pub(super) fn watch_migration(&self, check: MigrationCheck) {
        drop(self.migration.set(Box::new(check)));
    }

    /// Lets the broker check the client's address if it has changed. The broker may then close the connection.
    pub(crate) fn check_address(&self) {
        if let (Some(check), Some(connection)) = (self.migration.get(), self.connection.get()) {
            check.run(connection);
        }
    }

    pub(crate) fn close(&self) {
        self.closing.set(true);
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closing.get()
    }

    /// Requests a graceful close, so that the final packet reaches the client.
    pub(crate) fn linger(&self) {
        self.lingers.set(true);
    }

    /// Tells the I/O task that it may close the socket, even if the client has half-closed it earlier.
    pub(crate) fn allow_close(&self) {
        self.close_allowed.notify_one();
    }

    /// Keeps the socket open until the connection's task allows the close. A client that has half-closed may treat the
    /// server's close as confirmation that its last packets were processed. Returns at once if the
    /// incarnation has ended.
    pub(super) async fn wait_until_close_allowed(&self) {
        let Some(connection) = self.connection.get() else { return };

        // Boxed to keep the task of an idle socket small.
        Box::pin(async {
            let mut allowed = pin!(self.close_allowed.notified());
            let has_lease = tokio::select! {
                biased;
                () = &mut allowed => return,
                has_lease = connection.until_resumed() => has_lease,
            };

            if has_lease {
                let _ = timeout(HALF_CLOSE_TIMEOUT, allowed).await;
            }
        })
        .await;
    }

    /// Returns the wrapping count of reads that returned bytes.
    pub(crate) fn reads(&self) -> u32 {
        self.reads.get()
    }

    pub(crate) fn last_read(&self) -> Option<Instant> {
        self.last_read.get()
    }

    pub(super) fn lingers(&self) -> bool {
        self.lingers.get()
    }

    pub(super) fn record_read(&self) {
        self.reads.set(self.reads.get().wrapping_add(1));
        self.last_read.set(Some(Instant::now()));
    }

    /// Passes received bytes to ntex, or discards them if the connection is closing.
    pub(super) fn push_to_read_buffer(&self, bytes: &[u8], ctx: &IoContext) -> IoTaskStatus {
        if self.closing.get() {
            return IoTaskStatus::Io;
        }
        self.record_read();
        ctx.with_read_buf(|buf| {
            buf.extend_from_slice(bytes);
            Poll::Ready(Ok(bytes.len()))
        })
    }

    /// Call it directly before each write. Returns false during a pause: the caller keeps its bytes, and polls
    /// [`Self::poll_resumed`]. Fails once the incarnation has ended.
    pub(super) fn may_write(&self) -> io::Result<bool> {
        let Some(connection) = self.connection.get() else { return Ok(true) };

        match connection.lease_state() {
            LeaseState::Valid => Ok(true),
            LeaseState::Ended => Err(io::Error::other("the lease expired")),
            LeaseState::Paused => {
                let connection = connection.clone();
                let resumed = || Box::pin(async move { connection.until_resumed().await }) as Resumed;
                self.pause.borrow_mut().get_or_insert_with(resumed);
                Ok(false)
            }
        }
    }

    #[inline]
    pub(super) fn is_socket_full(&self) -> bool {
        self.is_socket_full.get()
    }

    pub(super) fn record_socket_full(&self) {
        self.is_socket_full.set(true);
    }

    /// Records that the kernel has accepted all buffered bytes.
    #[inline]
    pub(super) fn record_all_written(&self) {
        if self.is_socket_full.replace(false)
            && let Some(writer) = self.writer.take()
        {
            writer.wake();
        }
    }

    /// Returns `Pending` while bytes wait for the kernel's send buffer.
    #[inline]
    pub(crate) fn poll_writable(&self, cx: &Context<'_>) -> Poll<()> {
        if !self.is_socket_full() {
            return Poll::Ready(());
        }

        self.writer.set(Some(cx.waker().clone()));
        Poll::Pending
    }

    /// Returns `Pending` while a write waits for the end of a pause.
    pub(super) fn poll_resumed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut pause = self.pause.borrow_mut();
        if let Some(resumed) = pause.as_mut() {
            ready!(resumed.as_mut().poll(cx));
            *pause = None;
        }

        Poll::Ready(())
    }
}

/// Signals that the socket can no longer send.
pub(crate) struct SocketClosed(oneshot::Receiver<()>);

impl SocketClosed {
    /// Dropping the sender signals the close.
    pub(super) fn channel() -> (oneshot::Sender<()>, Self) {
        let (closed, signal) = oneshot::channel();
        (closed, SocketClosed(signal))
    }

    /// Waits up to `limit` for the socket to close. Returns false on timeout.
    pub(crate) async fn wait(&mut self, limit: Duration) -> bool {
        timeout(limit, &mut self.0).await.is_ok()
    }
}
