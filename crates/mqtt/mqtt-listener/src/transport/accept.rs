//! A listening TCP socket, and the socket options of accepted connections.

use crate::metrics::count_accept_failure;
use rustix::net::sockopt;
use std::{
    io,
    net::{SocketAddr, TcpStream},
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpSocket},
    time::sleep,
};

/// Delay after a failed accept, so that a node that is out of file descriptors does not spin.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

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
        Ok(Listener { socket, address })
    }

    /// Accepts the next socket, in a form that can move to another thread. This method is cancel-safe.
    pub(crate) async fn accept(&self) -> (TcpStream, SocketAddr) {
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
        let (tcp, peer) = self.socket.accept().await?;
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
