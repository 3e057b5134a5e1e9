//! Wraps rumqttc's codec for MQTT clients. Callers see only MQTT 5 types; MQTT 3.1.1 is converted here.
//!
//! Start with [`encode`] and [`decode`].

#![forbid(unsafe_code)]

mod frame;
mod incoming;
mod outgoing;
mod reason;

pub use frame::{CONNACK_BYTE, Frame, PACKET_BYTES_MAX, Version, starts_with_publish};
pub use incoming::{Incoming, SubAck, decode, qos};
pub use outgoing::{Ack, DISCONNECT, PINGREQ, ack, encode, mark_as_bridge};
pub use reason::Reason;
pub use rumqttc::{
    v5::mqttbytes::{QoS, v5},
    valid_filter,
};
