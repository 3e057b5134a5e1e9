//! MQTT application messages and will messages, as they are stored and passed between sessions and nodes.

use serde::{Deserialize, Serialize};

/// Quality of service (MQTT 5.0, 4.3).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub enum QoS {
    #[default]
    AtMostOnce,
    AtLeastOnce,
    ExactlyOnce,
}

/// The MQTT 5 properties that are forwarded from the publisher to the subscribers (MQTT 5.0, 3.3.2.3).
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MessageProperties {
    /// Payload Format Indicator: true when the payload is UTF-8.
    pub utf8_payload: bool,
    /// Message Expiry Interval in seconds.
    pub expiry_s: Option<u32>,
    pub content_type: Option<String>,
    pub response_topic: Option<String>,
    #[serde(with = "serde_bytes")]
    pub correlation_data: Option<Vec<u8>>,
    /// User Properties, in order.
    pub user: Vec<(String, String)>,
}

/// An MQTT application message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Message {
    /// The topic name. The code that creates the message must validate it.
    pub topic: String,
    /// Serialized with `serde_bytes`, which produces the same encoding as the default but is much faster.
    #[serde(with = "serde_bytes")]
    pub payload: Vec<u8>,
    pub qos: QoS,
    pub retain: bool,
    pub properties: MessageProperties,
}

/// A will message and its delay after the connection ends (MQTT 5.0, 3.1.3.2.2).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Will {
    pub message: Message,
    /// Will Delay Interval in seconds; 0 for MQTT 3.
    pub delay_s: u32,
}
