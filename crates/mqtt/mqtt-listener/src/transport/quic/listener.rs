//! The QUIC listener. Its UDP socket stays bound while the listener is closed, because established connections use it
//! too. Each serving term gets a new endpoint on that socket.

use super::{idle, stream::SEND_WINDOW_BYTES_MIN, term_socket::TermSocket};
use quinn::{
    AsyncUdpSocket, Endpoint, EndpointConfig, Incoming, Runtime as _, ServerConfig, TokioRuntime, TransportConfig,
    VarInt, crypto::rustls::QuicServerConfig,
};
use quinn_proto::HashedConnectionIdGenerator;
use ring::hmac;
use rollcall_broker::Broker;
use rollcall_tls::Certificates;
use std::{
    future::pending,
    io,
    net::{SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

const ALPN: &[u8] = b"mqtt";
/// From this many connections before CONNACK, a client must prove its address with a Retry (RFC 9000, 8.1.2).
const RETRY_THRESHOLD: usize = 256;
/// Below the 30 s after which many NATs and QUIC clients forget an idle connection.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// The maximum number of unread bytes from a client.
const RECEIVE_WINDOW_BYTES: u32 = 1 << 20;
/// Requested from the kernel, which grants at most `net.core.rmem_max` and `wmem_max`.
const SOCKET_BUFFER_BYTES: usize = 8 << 20;
/// The maximum number of bytes that are buffered for one handshake before a worker takes it.
const INCOMING_BUFFER_BYTES: u64 = 16 << 10;
/// Lets all clients of a failed node learn of it quickly. A reset is smaller than the packet that causes it.
const RESET_INTERVAL_MIN: Duration = Duration::from_micros(100);

pub(crate) struct QuicListener {
    udp: Arc<dyn AsyncUdpSocket>,
    pub(crate) address: SocketAddr,
    endpoint_config: EndpointConfig,
    server_config: ServerConfig,
    term: Option<(Endpoint, Arc<TermSocket>)>,
    is_open: bool,
}

impl QuicListener {
    /// Binds the socket. Must be called within a tokio runtime.
    pub(crate) fn bind(
        address: SocketAddr,
        certificates: &Certificates,
        reset_secret: &[u8],
        backlog: u32,
        transport_timeouts: bool,
    ) -> io::Result<Self> {
        let socket = UdpSocket::bind(address)?;
        rollcall_platform::net::set_buffer_sizes(&socket, SOCKET_BUFFER_BYTES)?;
        Ok(QuicListener {
            address: socket.local_addr()?,
            udp: TokioRuntime.wrap_udp_socket(socket)?,
            endpoint_config: endpoint_config(reset_secret),
            server_config: server_config(certificates, backlog, transport_timeouts)?,
            term: None,
            is_open: false,
        })
    }

    /// Accepts connections under the current lease.
    pub(crate) fn open(&mut self, broker: &Broker) -> io::Result<()> {
        let socket = Arc::new(TermSocket::new(self.udp.clone(), broker.lease.clone()));
        if self.term.as_ref().is_none_or(|(_, current)| current.incarnation != socket.incarnation) {
            if let Some((endpoint, replaced)) = self.term.take() {
                replaced.stop_receiving();
                endpoint.close(VarInt::default(), &[]);
            }

            let config = self.endpoint_config.clone();
            let server = Some(self.server_config.clone());
            let endpoint = Endpoint::new_with_abstract_socket(config, server, socket.clone(), Arc::new(TokioRuntime))?;
            self.term = Some((endpoint, socket));
        }

        if !std::mem::replace(&mut self.is_open, true) {
            tracing::info!(address = %self.address, listener = %"quic", "listening");
        }

        Ok(())
    }

    /// Refuses new connections. Established ones continue until the broker closes them or the lease ends.
    pub(crate) fn close(&mut self) {
        if std::mem::take(&mut self.is_open) {
            tracing::info!(address = %self.address, "stopped listening");
        }
    }

    /// Returns the next connection attempt that a worker should take. This method is cancel-safe.
    pub(crate) async fn accept(&self, broker: &Broker) -> Incoming {
        while let Some((endpoint, _)) = &self.term
            && let Some(incoming) = endpoint.accept().await
        {
            if !self.is_open {
                incoming.refuse();
            } else if broker.sockets.pending() >= RETRY_THRESHOLD && !incoming.remote_address_validated() {
                // A Retry is always permitted before the address is validated.
                drop(incoming.retry());
            } else {
                return incoming;
            }
        }

        pending().await
    }
}

/// Derives the keys of connection ids and stateless resets (RFC 9000, 10.3) from this node's secret.
fn endpoint_config(reset_secret: &[u8]) -> EndpointConfig {
    let key = hmac::Key::new(hmac::HMAC_SHA256, reset_secret);
    let derived = hmac::sign(&key, b"key of the connection ids");
    let id_key = u64::from_le_bytes(derived.as_ref().first_chunk().copied().unwrap_or_default());
    let mut config = EndpointConfig::new(Arc::new(key));
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(id_key)));
    config.min_reset_interval(RESET_INTERVAL_MIN);
    config
}

fn server_config(certificates: &Certificates, backlog: u32, transport_timeouts: bool) -> io::Result<ServerConfig> {
    let mut tls = rustls::ServerConfig::clone(&certificates.server_config());
    tls.alpn_protocols = vec![ALPN.to_vec()];

    // No 0-RTT: a CONNECT or PUBLISH in early data could be replayed.
    tls.max_early_data_size = 0;

    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(1_u8.into())
        .max_concurrent_uni_streams(0_u8.into())
        .datagram_receive_buffer_size(None)
        .stream_receive_window(RECEIVE_WINDOW_BYTES.into())
        .receive_window(RECEIVE_WINDOW_BYTES.into())
        .send_window(SEND_WINDOW_BYTES_MIN)
        .keep_alive_interval(Some(PING_INTERVAL))
        .max_idle_timeout(Some(idle::offered_timeout(transport_timeouts)));

    let mut config = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).map_err(io::Error::other)?));
    config
        .transport_config(Arc::new(transport))
        .max_incoming(backlog as usize)
        .incoming_buffer_size(INCOMING_BUFFER_BYTES);

    Ok(config)
}
