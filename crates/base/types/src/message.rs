//! MQTT application messages and will messages, as they are stored and passed between sessions and nodes.

use crate::MessageId;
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
    /// User Properties, in order. Use [`Self::published_user`] for those that may leave the broker.
    pub user: Vec<(String, String)>,
}

/// The last user property of a traced message holds its id, which thus reaches every node, inbox and retained store. No
/// client can send this name (MQTT-1.5.4-2).
const TRACE_PROPERTY: &str = "\0id";

impl MessageProperties {
    /// Needs stored format 7, because earlier releases would send the property to subscribers.
    pub fn set_trace_id(&mut self, id: MessageId) {
        self.user.push((TRACE_PROPERTY.to_owned(), id.to_string()));
    }

    #[must_use]
    #[inline]
    pub fn trace_id(&self) -> Option<MessageId> {
        MessageId::parse(&self.user.get(self.published_user().len())?.1)
    }

    /// Returns the user properties without the trace id.
    #[must_use]
    pub fn published_user(&self) -> &[(String, String)] {
        match self.user.as_slice() {
            [published @ .., (name, _)] if name == TRACE_PROPERTY => published,
            all => all,
        }
    }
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

/// The place of a retained message among the changes of its topic, if it is stored later than it was received.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct RetainedVersion {
    /// The generation of the retained store that began when the message was received.
    pub generation: u64,
    /// Orders the messages that were received together.
    pub position: u32,
}

/// A will message and its delay after the connection ends (MQTT 5.0, 3.1.3.2.2).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Will {
    pub message: Message,
    /// Will Delay Interval in seconds; 0 for MQTT 3.
    pub delay_s: u32,
}
