//! An MQTT 3.1, 3.1.1 and 5.0 client: encoders for valid and malformed packets, and a connection that is cheap enough
//! to open by the thousands.

mod connect;
mod connection;
mod delivery;
pub mod frames;
mod packet;
pub mod properties;
mod publish;

pub use connect::{Connect, Will};
pub use connection::{ConnectError, MqttConnection};
pub use delivery::Delivered;
pub use packet::{
    DISCONNECT, PINGREQ, Packet, Version, acknowledge, kind, packet, property_list, read_variable, subscribe,
    subscribe_with, text, unsubscribe, variable,
};
pub use publish::Publish;
