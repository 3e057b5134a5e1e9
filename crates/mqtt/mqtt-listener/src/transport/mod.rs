//! The transport layers below MQTT: TCP socket, PROXY protocol header, TLS, WebSocket and QUIC.

pub(crate) mod accept;
pub(crate) mod connect_timeout;
pub(crate) mod gate;
pub(crate) mod handshake_queue;
pub(crate) mod layers;
pub(crate) mod peer_watch;
pub(crate) mod proxy_header;
pub(crate) mod quic;
mod retransmissions;
pub(crate) mod socket;
mod tcp_timeouts;
pub(crate) mod tls;
pub(crate) mod websocket;
