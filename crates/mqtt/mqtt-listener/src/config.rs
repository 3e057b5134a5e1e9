//! Settings of the MQTT listeners.

use crate::wire::NamePolicy;
use ntex::{SharedCfg, io::IoConfig, time::Seconds, util::BytePageSize};
use rollcall_broker::Broker;
use rollcall_cluster::Network;
use rollcall_session::Limits;
use rollcall_tls::{Certificates, RECORD_BYTES_MAX};
use std::{net::SocketAddr, sync::Arc};

/// How long ntex may flush a stream that is shutting down.
const FLUSH_TIMEOUT: Seconds = Seconds(1);
/// Backpressure starts when a read or write buffer holds this much, which bounds the memory of a slow client.
const BUFFER_SIZE: BytePageSize = BytePageSize::Size16;

/// Settings of the MQTT listeners of one node.
#[derive(Clone)] // No `Debug`, because this type holds a secret.
pub struct ListenerConfig {
    /// The address for plain MQTT. Port 0 selects a free port, which is reused when the listener reopens.
    pub mqtt: Option<SocketAddr>,
    /// The address for MQTT over TLS.
    pub mqtts: Option<SocketAddr>,
    /// The address for MQTT over WebSocket.
    pub ws: Option<SocketAddr>,
    /// The address for MQTT over WebSocket with TLS.
    pub wss: Option<SocketAddr>,
    /// The UDP address for MQTT over QUIC.
    pub quic: Option<SocketAddr>,
    /// The secret behind QUIC's stateless resets. No two nodes may share it (RFC 9000, 21.11).
    pub quic_reset_secret: Vec<u8>,
    /// The certificates for `mqtts`, `wss` and `quic`.
    pub certificates: Option<Arc<Certificates>>,
    /// The maximum plaintext in a TLS record that `mqtts` and `wss` send; at least 1.
    pub tls_record_bytes_max: usize,
    pub proxy_protocol: ProxyProtocol,
    /// The proxies whose PROXY protocol header, or `X-Forwarded-For` on WebSocket, is trusted.
    pub trusted_proxies: Arc<[Network]>,
    /// The number of threads that serve connections; at least 1.
    pub workers: usize,
    /// The maximum number of sockets that have not received CONNACK. At the limit, accepting pauses until some of them
    /// complete the handshake or idle ones are evicted.
    pub pending_max: usize,
    /// The length of the kernel's accept queue.
    pub backlog: u32,
    /// Whether to reject client ids, usernames, topics and filters that contain control characters or non-characters.
    /// MQTT-1.5.4 permits this, and third-party test suites expect it.
    pub plain_names: bool,
    /// Whether rejections sent to MQTT 5 clients carry a reason string, unless the client opts out. This is optional
    /// because third-party test suites compare packets byte for byte.
    pub reason_strings: bool,
    /// Per-connection limits, including the connect timeout.
    pub limits: Arc<Limits>,
}

impl Default for ListenerConfig {
    fn default() -> Self {
        ListenerConfig {
            mqtt: Some(SocketAddr::from(([127, 0, 0, 1], 1883))),
            mqtts: None,
            ws: None,
            wss: None,
            quic: None,
            quic_reset_secret: rand::random::<[u8; 32]>().to_vec(),
            certificates: None,
            tls_record_bytes_max: RECORD_BYTES_MAX,
            proxy_protocol: ProxyProtocol::default(),
            trusted_proxies: Arc::default(),
            workers: 1,
            pending_max: 8192,
            backlog: 4096,
            plain_names: false,
            reason_strings: false,
            limits: Arc::new(Limits::default()),
        }
    }
}

/// Which TCP listeners require a PROXY protocol header, and how far it is trusted.
#[derive(Clone, Debug, Default)]
pub struct ProxyProtocol {
    /// Whether all listeners require it. By itself, this accepts a header from any peer.
    pub on_all_listeners: bool,
    /// The names of the listeners that require it from a trusted proxy.
    pub listeners: Vec<String>,
    /// Whether listeners without TLS take the client certificate's name from it. All headers must then come from a
    /// trusted proxy.
    pub certificate_name: bool,
}

impl ProxyProtocol {
    pub(crate) fn is_required(&self, transport: Transport) -> bool {
        self.on_all_listeners || self.lists(transport)
    }

    pub(crate) fn needs_trusted_proxy(&self, transport: Transport) -> bool {
        self.certificate_name || self.lists(transport)
    }

    fn lists(&self, transport: Transport) -> bool {
        self.listeners.iter().any(|name| name == transport.listener_name())
    }
}

/// The protocol stack that carries the MQTT bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Transport {
    Tcp,
    Tls,
    WebSocket,
    /// WebSocket over TLS.
    SecureWebSocket,
}

impl Transport {
    /// Returns the listener's key in the configuration.
    pub(crate) fn listener_name(self) -> &'static str {
        match self {
            Transport::Tcp => "mqtt",
            Transport::Tls => "mqtts",
            Transport::WebSocket => "ws",
            Transport::SecureWebSocket => "wss",
        }
    }

    pub(crate) fn is_secure(self) -> bool {
        matches!(self, Transport::Tls | Transport::SecureWebSocket)
    }

    pub(crate) fn is_websocket(self) -> bool {
        matches!(self, Transport::WebSocket | Transport::SecureWebSocket)
    }
}

/// State and settings shared by all connections.
#[derive(Clone)]
pub(crate) struct ListenerContext {
    pub(crate) broker: Arc<Broker>,
    pub(crate) limits: Arc<Limits>,
    pub(crate) name_policy: NamePolicy,
    pub(crate) reason_strings: bool,
    pub(crate) certificates: Option<Arc<Certificates>>,
    pub(crate) tls_record_bytes_max: usize,
    pub(crate) proxy_protocol: Arc<ProxyProtocol>,
    pub(crate) trusted_proxies: Arc<[Network]>,
    pub(crate) io: SharedCfg,
}

impl ListenerContext {
    pub(crate) fn new(broker: Arc<Broker>, config: &ListenerConfig) -> Self {
        let io_config = IoConfig::new()
            .set_shutdown_timeout(FLUSH_TIMEOUT)
            .set_read_size(BytePageSize::Size4, BytePageSize::Size64)
            .set_read_backpressure(BUFFER_SIZE.capacity())
            .set_write_backpressure(BUFFER_SIZE.capacity());
        let io = SharedCfg::new("mqtt").add(io_config).into();

        let name_policy = if config.plain_names { NamePolicy::Strict } else { NamePolicy::Any };
        let limits = config.limits.clone();
        let certificates = config.certificates.clone();

        let proxy_protocol = Arc::new(config.proxy_protocol.clone());
        let reason_strings = config.reason_strings;
        let trusted_proxies = config.trusted_proxies.clone();
        ListenerContext {
            broker,
            limits,
            name_policy,
            reason_strings,
            certificates,
            tls_record_bytes_max: config.tls_record_bytes_max,
            proxy_protocol,
            trusted_proxies,
            io,
        }
    }
}
