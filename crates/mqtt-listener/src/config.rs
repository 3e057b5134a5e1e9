//! Settings of the MQTT listeners.

use crate::wire::Names;
use ntex::{SharedCfg, io::IoConfig, time::Seconds};
use rollcall_broker::Broker;
use rollcall_session::Limits;
use rollcall_tls::Certificates;
use std::{net::SocketAddr, sync::Arc};

/// How long ntex flushes a stream that shuts down.
const FLUSH_LIMIT: Seconds = Seconds(1);

/// Settings of the MQTT listeners of one node.
#[derive(Clone, Debug)]
pub struct ListenerConfig {
    /// Where plain MQTT is listened for. Port 0: any free port, kept when the listener is opened again.
    pub mqtt: Option<SocketAddr>,
    /// Where MQTT over TLS is listened for.
    pub mqtts: Option<SocketAddr>,
    /// Where MQTT over WebSocket is listened for, at the path `/mqtt`.
    pub ws: Option<SocketAddr>,
    /// Where MQTT over WebSocket over TLS is listened for, at the path `/mqtt`.
    pub wss: Option<SocketAddr>,
    /// The certificates for `mqtts` and `wss`.
    pub certificates: Option<Arc<Certificates>>,
    /// A header of the PROXY protocol comes first on each connection, whatever the listener.
    pub proxy_protocol: bool,
    /// Threads that serve connections, at least 1.
    pub workers: usize,
    /// Sockets before CONNACK, beyond which no further socket is accepted until some are through or, where
    /// nothing comes from the client, gone.
    pub pending_max: usize,
    /// Connections that wait in the kernel to be accepted.
    pub backlog: u32,
    /// Refuse client ids, user names, topics and filters with control characters and non-characters, which a server
    /// may (MQTT-1.5.4), as outside test suites expect.
    pub plain_names: bool,
    /// Say why in words to MQTT 5 clients that are refused something, unless they do not want it. Outside test suites
    /// compare packets byte for byte.
    pub reason_strings: bool,
    /// Limits of each connection, the connect timeout among them.
    pub limits: Arc<Limits>,
}

impl Default for ListenerConfig {
    fn default() -> Self {
        ListenerConfig {
            mqtt: Some(SocketAddr::from(([127, 0, 0, 1], 1883))),
            mqtts: None,
            ws: None,
            wss: None,
            certificates: None,
            proxy_protocol: false,
            workers: 1,
            pending_max: 8192,
            backlog: 4096,
            plain_names: false,
            reason_strings: false,
            limits: Arc::new(Limits::default()),
        }
    }
}

/// What lies between the socket and the MQTT bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Transport {
    /// Nothing.
    Tcp,
    /// TLS.
    Tls,
    /// WebSocket.
    WebSocket,
    /// TLS, and WebSocket in it.
    SecureWebSocket,
}

impl Transport {
    pub(crate) fn is_secure(self) -> bool {
        matches!(self, Transport::Tls | Transport::SecureWebSocket)
    }

    pub(crate) fn is_web(self) -> bool {
        matches!(self, Transport::WebSocket | Transport::SecureWebSocket)
    }
}

/// What all connections share.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) broker: Arc<Broker>,
    pub(crate) limits: Arc<Limits>,
    pub(crate) names: Names,
    pub(crate) reason_strings: bool,
    pub(crate) certificates: Option<Arc<Certificates>>,
    pub(crate) proxy_protocol: bool,
    pub(crate) io: SharedCfg,
}

impl Shared {
    pub(crate) fn new(broker: Arc<Broker>, config: &ListenerConfig) -> Self {
        let io = SharedCfg::new("mqtt").add(IoConfig::new().set_disconnect_timeout(FLUSH_LIMIT)).into();
        let names = if config.plain_names { Names::Plain } else { Names::Any };
        let (limits, certificates) = (config.limits.clone(), config.certificates.clone());
        let (proxy_protocol, reason_strings) = (config.proxy_protocol, config.reason_strings);
        Shared { broker, limits, names, reason_strings, certificates, proxy_protocol, io }
    }
}
