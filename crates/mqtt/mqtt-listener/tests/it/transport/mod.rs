//! What lies between the socket and MQTT.

pub(crate) mod crowd;
pub(crate) mod proxied;
pub(crate) mod secure;
pub(crate) mod web_socket;
