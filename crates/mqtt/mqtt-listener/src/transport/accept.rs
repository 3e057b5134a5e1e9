//! A listening TCP socket, and the socket options of accepted connections.

use crate::metrics::count_accept_failure;
use rustix::net::sockopt;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::poll_fn,
    io,
    net::{SocketAddr, TcpStream},
    pin::pin,
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpSocket},
    task::coop::unconstrained,
    time::{Instant, sleep},
};

/// Delay after a failed accept, so that a node that is out of file descriptors does not spin.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A backlog that has not been empty for this long holds clients that may time out before their turn.
const BACKLOG_DELAY_MAX: Duration = Duration::from_secs(3);
/// The maximum number of sockets that are accepted early to find the end of a backlog. Each takes a file descriptor.
const PREFETCHED_MAX: usize = 32;

/// Idle time before the kernel sends the first TCP keepalive probe.
pub(super) const TCP_KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
pub(super) const TCP_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The number of unanswered probes after which the kernel drops the connection.
const TCP_KEEPALIVE_PROBES: u32 = 3;
/// How long sent bytes may stay unacknowledged before the kernel drops the connection.
pub(super) const TCP_USER_TIMEOUT_MS: u32 = 60_000;

/// A listening socket; dropping it closes the socket.
pub(crate) struct Listener {
    socket: TcpListener,
    pub(crate) address: SocketAddr,
    /// The first accept since the backlog was last empty.
    busy_since: Cell<Option<Instant>>,
    /// The oldest sockets of the backlog, which the kernel no longer holds.
    prefetched: RefCell<VecDeque<(TcpStream, SocketAddr)>>,
}

impl Listener {
    /// Returns a socket that is bound to the address but not listening yet.
    pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        Ok(socket)
    }

    /// Binds and starts listening. Must be called within a tokio runtime.
    pub(crate) fn open(address: SocketAddr, backlog: u32) -> io::Result<Self> {
        let socket = Listener::bind(address)?.listen(backlog)?;
        let address = socket.local_addr()?;
        Ok(Listener { socket, address, busy_since: Cell::default(), prefetched: RefCell::default() })
    }

    /// Returns true if the backlog has lasted too long. A short one gets the same time again, because a few clients
    /// can keep it from emptying although none of them waits long. Call it only between accepts.
    pub(crate) fn is_behind(&self, spare_files: usize) -> bool {
        self.busy_since.get().is_some_and(|since| since.elapsed() >= BACKLOG_DELAY_MAX)
            && !self.prefetch_backlog(spare_files.min(PREFETCHED_MAX))
    }

    /// Returns true if the previous prefetch has been served, and this one has emptied the kernel's backlog.
    fn prefetch_backlog(&self, max: usize) -> bool {
        let mut prefetched = self.prefetched.borrow_mut();
        if !prefetched.is_empty() {
            return false;
        }
        while prefetched.len() < max {
            match pin!(self.try_accept()).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Ok(accepted)) => prefetched.push_back(accepted),
                Poll::Ready(Err(_)) => return false,
                Poll::Pending => {
                    self.busy_since.set((!prefetched.is_empty()).then(Instant::now));
                    return true;
                }
            }
        }
        false
    }

    /// Accepts the next socket, in a form that can move to another thread. This method is cancel-safe.
    pub(crate) async fn accept(&self) -> (TcpStream, SocketAddr) {
        if let Some(accepted) = self.prefetched.borrow_mut().pop_front() {
            return accepted;
        }
        loop {
            match self.try_accept().await {
                Ok(accepted) => return accepted,
                // The client has already disconnected; this is not a failure of the node.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    count_accept_failure();
                    tracing::warn!(%error, address = %self.address, "failed to accept a connection");
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    async fn try_accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let accept = poll_fn(|context| {
            let accepted = self.socket.poll_accept(context);
            self.busy_since.set(accepted.is_ready().then(|| self.busy_since.get().unwrap_or_else(Instant::now)));
            accepted
        });
        // A forced yield would look like an empty backlog.
        let (tcp, peer) = unconstrained(accept).await?;
        // A dual-stack socket reports IPv4 clients as `::ffff:…`; convert those to IPv4 addresses.
        Ok((tcp.into_std()?, SocketAddr::new(peer.ip().to_canonical(), peer.port())))
    }
}

/// Makes the kernel detect half-open connections, independently of the MQTT keep-alive: through unacknowledged bytes
/// while there is data to send, and through keepalive probes otherwise.
pub(crate) fn set_socket_options(tcp: &TcpStream) -> io::Result<()> {
    tcp.set_nodelay(true)?;
    sockopt::set_socket_keepalive(tcp, true)?;
    sockopt::set_tcp_keepidle(tcp, TCP_KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(tcp, TCP_KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(tcp, TCP_KEEPALIVE_PROBES)?;
    rollcall_platform::net::set_tcp_timeout(tcp, TCP_USER_TIMEOUT_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn age_backlog(listener: &Listener) {
        listener.busy_since.set(listener.busy_since.get().map(|since| since - BACKLOG_DELAY_MAX));
    }

    #[tokio::test]
    async fn a_listener_is_behind_until_a_lasting_backlog_is_empty() {
        let listener = Listener::open("127.0.0.1:0".parse().unwrap(), 128).unwrap();
        let _clients = [(); PREFETCHED_MAX + 1].map(|()| TcpStream::connect(listener.address).unwrap());
        listener.accept().await;
        assert!(!listener.is_behind(usize::MAX));
        age_backlog(&listener);
        for _ in 0..PREFETCHED_MAX {
            assert!(listener.is_behind(usize::MAX));
            listener.accept().await;
        }
        assert!(tokio::time::timeout(Duration::ZERO, listener.accept()).await.is_err());
        assert!(!listener.is_behind(usize::MAX));
    }

    #[tokio::test]
    async fn a_short_backlog_is_behind_only_if_the_same_sockets_keep_waiting() {
        let listener = Listener::open("127.0.0.1:0".parse().unwrap(), 128).unwrap();
        let clients = [(); 24].map(|()| TcpStream::connect(listener.address).unwrap());
        listener.accept().await;
        age_backlog(&listener);
        assert!(listener.is_behind(0), "no file is free");
        assert!(!listener.is_behind(usize::MAX));
        assert_eq!(listener.accept().await.1, clients[1].local_addr().unwrap());
        age_backlog(&listener);
        assert!(listener.is_behind(usize::MAX));
    }

    #[tokio::test]
    async fn an_accepted_socket_detects_a_dead_peer() {
        let listener = Listener::open("127.0.0.1:0".parse().unwrap(), 8).unwrap();
        let _client = tokio::net::TcpStream::connect(listener.address).await.unwrap();
        let (tcp, _) = listener.accept().await;
        set_socket_options(&tcp).unwrap();
        assert!(sockopt::socket_keepalive(&tcp).unwrap() && tcp.nodelay().unwrap());
        assert_eq!(sockopt::tcp_keepidle(&tcp).unwrap(), TCP_KEEPALIVE_IDLE);
        assert_eq!(sockopt::tcp_keepintvl(&tcp).unwrap(), TCP_KEEPALIVE_INTERVAL);
        assert_eq!(sockopt::tcp_keepcnt(&tcp).unwrap(), TCP_KEEPALIVE_PROBES);
        #[cfg(target_os = "linux")]
        assert_eq!(sockopt::tcp_user_timeout(&tcp).unwrap(), TCP_USER_TIMEOUT_MS);
    }
}
