//! `rollcall pub` and `rollcall sub`: MQTT clients with a clean session and one connection.
//!
//! They use rumqttc's codec on a blocking socket. Its event loop would hide the bytes that identify a wrong port, and
//! its TLS support needs further libraries.

pub mod arguments;
mod codec;
mod connection;
pub mod publish;
pub(crate) mod retained;
mod socket;
pub mod subscribe;
