//! Settings of the MQTT listeners.

use crate::wire::NamePolicy;
use ntex::{SharedCfg, io::IoConfig, time::Seconds};
use rollcall_broker::Broker;
use rollcall_cluster::Network;
use rollcall_session::Limits;
use rollcall_tls::Certificates;
use std::{net::SocketAddr, sync::Arc};

/// How long ntex may flush a stream that is shutting down.
const FLUSH_TIMEOUT: Seconds = Seconds(1);

/// Settings of the MQTT listeners of one node.
#[derive(Clone)] // No `Debug`, because this type holds a secret.
pub struct ListenerConfig {
    /// The address for plain MQTT. Port 0 selects a free port, which is reused when the listener reopens.
    pub mqtt: Option<SocketAddr>,
    /// The address for MQTT over TLS.
    pub mqtts: Option<SocketAddr>,
    /// The address for MQTT over WebSocket (path `/mqtt`).
    pub ws: Option<SocketAddr>,
    /// The address for MQTT over WebSocket with TLS (path `/mqtt`).
    pub wss: Option<SocketAddr>,
    /// The UDP address for MQTT over QUIC.
    pub quic: Option<SocketAddr>,
    /// The secret behind QUIC's stateless resets. No two nodes may share it (RFC 9000, 21.11).
    pub quic_reset_secret: Vec<u8>,
    /// The certificates for `mqtts`, `wss` and `quic`.
    pub certificates: Option<Arc<Certificates>>,
    /// Whether every connection, on all TCP listeners, must start with a PROXY protocol header.
    pub proxy_protocol: bool,
    /// The proxies whose `X-Forwarded-For` gives the address of a WebSocket client.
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
            proxy_protocol: false,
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
    pub(crate) proxy_protocol: bool,
    pub(crate) trusted_proxies: Arc<[Network]>,
    pub(crate) io: SharedCfg,
}

impl ListenerContext {
    pub(crate) fn new(broker: Arc<Broker>, config: &ListenerConfig) -> Self {
        let io = SharedCfg::new("mqtt").add(IoConfig::new().set_disconnect_timeout(FLUSH_TIMEOUT)).into();
        let name_policy = if config.plain_names { NamePolicy::Strict } else { NamePolicy::Any };
        let (limits, certificates) = (config.limits.clone(), config.certificates.clone());
        let (proxy_protocol, reason_strings) = (config.proxy_protocol, config.reason_strings);
        let trusted_proxies = config.trusted_proxies.clone();
        ListenerContext {
            broker,
            limits,
            name_policy,
            reason_strings,
            certificates,
            proxy_protocol,
            trusted_proxies,
            io,
        }
    }
}
