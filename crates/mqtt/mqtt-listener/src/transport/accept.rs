//! A listening TCP socket, and the socket options of accepted connections.

use crate::{metrics::count_accept_failure, transport::tcp_timeouts::TcpTimeouts};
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

/// Sets the options that apply until CONNECT, among them the timeouts that detect a half-open connection.
pub(crate) fn set_socket_options(tcp: &TcpStream) -> io::Result<()> {
    tcp.set_nodelay(true)?;
    TcpTimeouts::Fixed.apply(tcp)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::net::sockopt;

    #[tokio::test]
    async fn an_accepted_socket_detects_a_dead_peer() {
        let listener = Listener::open("127.0.0.1:0".parse().unwrap(), 8).unwrap();
        let _client = tokio::net::TcpStream::connect(listener.address).await.unwrap();
        let (tcp, _) = listener.accept().await;
        set_socket_options(&tcp).unwrap();
        assert!(sockopt::socket_keepalive(&tcp).unwrap() && tcp.nodelay().unwrap());
        assert_eq!(sockopt::tcp_keepidle(&tcp).unwrap(), Duration::from_secs(60));
        assert_eq!(sockopt::tcp_keepintvl(&tcp).unwrap(), Duration::from_secs(10));
        assert_eq!(sockopt::tcp_keepcnt(&tcp).unwrap(), 3);

        #[cfg(target_os = "linux")]
        assert_eq!(sockopt::tcp_user_timeout(&tcp).unwrap(), 60_000);
    }
}
