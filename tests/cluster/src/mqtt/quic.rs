//! A blocking QUIC client with one stream.

use super::tls::{self, Identity};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Endpoint, RecvStream, SendStream, TransportConfig, VarInt};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

/// Allows for two lost flights of the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A client learns that its connection is gone only from the answer to a packet.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Closing discards unacknowledged data, such as a DISCONNECT.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap());

pub(super) struct QuicLink {
    endpoint: Endpoint,
    connection: quinn::Connection,
    send: SendStream,
    receive: RecvStream,
}

impl QuicLink {
    pub(super) fn open(to: SocketAddr, authority: &str, identity: Option<&Identity>) -> io::Result<Self> {
        let mut tls = tls::client_config(authority, identity).map_err(io::Error::other)?;
        tls.alpn_protocols = vec![b"mqtt".to_vec()];

        let mut config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).map_err(io::Error::other)?));
        let mut transport = TransportConfig::default();
        transport.keep_alive_interval(Some(PING_INTERVAL));
        config.transport_config(Arc::new(transport));

        // Binds only the local address that leads to the server.
        let probe = UdpSocket::bind(("0.0.0.0", 0))?;
        probe.connect(to)?;
        RUNTIME.block_on(async {
            let endpoint = Endpoint::client(SocketAddr::new(probe.local_addr()?.ip(), 0))?;
            let connecting = endpoint.connect_with(config, to, "localhost").map_err(io::Error::other)?;
            let connection = timeout(HANDSHAKE_TIMEOUT, connecting).await??;
            let (send, receive) = connection.open_bi().await?;
            Ok(QuicLink { endpoint, connection, send, receive })
        })
    }

    pub(super) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        Ok(RUNTIME.block_on(self.send.write_all(bytes))?)
    }

    pub(super) fn receive(&mut self, bytes: &mut [u8], within: Duration) -> io::Result<usize> {
        match RUNTIME.block_on(async { timeout(within, self.receive.read(bytes)).await }) {
            Ok(Ok(count)) => Ok(count.unwrap_or(0)),
            Ok(Err(error)) => Err(io::Error::other(error)),
            Err(_) => Err(ErrorKind::TimedOut.into()),
        }
    }

    pub(super) fn move_to(&self, address: IpAddr) -> io::Result<()> {
        let _context = RUNTIME.enter();
        self.endpoint.rebind(UdpSocket::bind((address, 0))?)
    }

    pub(super) fn stream_frames_received(&self) -> u64 {
        self.connection.stats().frame_rx.stream
    }
}

impl Drop for QuicLink {
    fn drop(&mut self) {
        drop(self.send.finish());
        let acknowledged = self.send.stopped();
        let connection = self.connection.clone();
        RUNTIME.spawn(async move {
            drop(timeout(LINGER_TIMEOUT, acknowledged).await);
            connection.close(VarInt::default(), &[]);
        });
    }
}
