//! What lies below MQTT: socket, PROXY header, TLS, WebSocket.

pub(crate) mod accept;
pub(crate) mod layers;
pub(crate) mod proxy_header;
pub(crate) mod socket;
pub(crate) mod tls;
pub(crate) mod websocket;
