//! An inbound connection: its authentication state, and a socket wrapper that enforces the handshake timeout.

use crate::{limits::HANDSHAKE_TIMEOUT, secret::NONCE_BYTES};
use parking_lot::Mutex;
use rollcall_contracts::WhenWoken;
use rollcall_types::NodeId;
use std::{
    future::Future as _,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::OwnedSemaphorePermit,
    time::Sleep,
};
use tokio_util::{
    sync::{CancellationToken, WaitForCancellationFutureOwned},
    task::task_tracker::TaskTrackerToken,
};

/// The handshake state of a connection. It only moves forward, so each connection has one attempt.
enum HandshakeStage {
    Initial,
    Challenged([u8; NONCE_BYTES]),
    Accepted(Caller),
    Refused,
}

/// The role of an authenticated remote node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Caller {
    /// A node that did not specify which node id it wants to reach. It may only fetch this node's self-description or
    /// request to join.
    Guest,
    /// A cluster member whose handshake specified this node's id as the one it wants to reach.
    Peer(NodeId),
}

/// The authentication state of an inbound connection, shared by all of its requests.
pub(crate) struct ConnectionAuth {
    stage: Mutex<HandshakeStage>,
    accepted: AtomicBool,
}

impl ConnectionAuth {
    pub(crate) fn new() -> Self {
        ConnectionAuth { stage: Mutex::new(HandshakeStage::Initial), accepted: AtomicBool::new(false) }
    }

    /// Stores the authentication challenge for this connection. Returns false if a challenge was already issued on it.
    pub(crate) fn begin_challenge(&self, nonce: [u8; NONCE_BYTES]) -> bool {
        let mut stage = self.stage.lock();
        let fresh = matches!(*stage, HandshakeStage::Initial);
        if fresh {
            *stage = HandshakeStage::Challenged(nonce);
        }
        fresh
    }

    /// Removes and returns the pending authentication challenge. The connection then counts as rejected unless `accept`
    /// is called.
    pub(crate) fn take_challenge(&self) -> Option<[u8; NONCE_BYTES]> {
        let mut stage = self.stage.lock();
        match *stage {
            HandshakeStage::Challenged(nonce) => {
                *stage = HandshakeStage::Refused;
                Some(nonce)
            }
            HandshakeStage::Initial | HandshakeStage::Accepted(_) | HandshakeStage::Refused => None,
        }
    }

    /// Marks the connection as authenticated.
    pub(crate) fn accept(&self, caller: Caller) {
        *self.stage.lock() = HandshakeStage::Accepted(caller);
        self.accepted.store(true, Ordering::Release);
    }

    /// Returns the remote node's role, or `None` if it is not authenticated.
    pub(crate) fn caller(&self) -> Option<Caller> {
        match *self.stage.lock() {
            HandshakeStage::Accepted(caller) => Some(caller),
            HandshakeStage::Initial | HandshakeStage::Challenged(_) | HandshakeStage::Refused => None,
        }
    }

    pub(crate) fn is_accepted(&self) -> bool {
        self.accepted.load(Ordering::Acquire)
    }
}

/// The socket of an inbound connection. Reads fail after the mesh shuts down, the handshake times out, or the
/// connection is evicted.
pub(crate) struct AcceptedStream {
    io: TcpStream,
    session: Arc<ConnectionAuth>,
    ended: WhenWoken<WaitForCancellationFutureOwned>,
    expiry: Pin<Box<Sleep>>,
    _permit: OwnedSemaphorePermit,
    _tracked: TaskTrackerToken,
}

impl AcceptedStream {
    pub(crate) fn new(
        io: TcpStream,
        ended: CancellationToken,
        room: OwnedSemaphorePermit,
        tracked: TaskTrackerToken,
    ) -> Self {
        AcceptedStream {
            io,
            session: Arc::new(ConnectionAuth::new()),
            ended: WhenWoken::new(ended.cancelled_owned()),
            expiry: Box::pin(tokio::time::sleep(HANDSHAKE_TIMEOUT)),
            _permit: room,
            _tracked: tracked,
        }
    }

    pub(crate) fn session(&self) -> &Arc<ConnectionAuth> {
        &self.session
    }
}

impl AsyncRead for AcceptedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if Pin::new(&mut this.ended).poll(cx).is_ready() {
            let why = "this node's mesh has shut down or reached its connection limit";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, why)));
        }

        if !this.session.is_accepted() && this.expiry.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the peer did not authenticate in time")));
        }

        Pin::new(&mut this.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for AcceptedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_answers_one_challenge_once() {
        let session = ConnectionAuth::new();
        assert_eq!(session.take_challenge(), None);
        assert!(session.begin_challenge([1; NONCE_BYTES]));
        assert!(!session.begin_challenge([2; NONCE_BYTES]));
        assert_eq!(session.take_challenge(), Some([1; NONCE_BYTES]));
        assert_eq!(session.take_challenge(), None);
        assert_eq!(session.caller(), None);
        assert!(!session.begin_challenge([3; NONCE_BYTES]), "a refused connection gets no second try");

        session.accept(Caller::Peer(NodeId(7)));
        assert_eq!(session.caller(), Some(Caller::Peer(NodeId(7))));
        assert!(session.is_accepted());
    }
}
