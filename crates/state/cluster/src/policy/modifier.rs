//! How a rule of a client's credentials rewrites the requests that it allows, as VerneMQ's `modifiers` do.

use rollcall_types::{Message, QoS};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Modifier {
    Publish(MessageChanges),
    /// The filters that replace the requested one. The list is not empty.
    Subscribe(Vec<(String, QoS)>),
}

/// Each field that is set replaces that of a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MessageChanges {
    /// The code that sets the topic must validate it.
    pub topic: Option<String>,
    pub payload: Option<String>,
    pub qos: Option<QoS>,
    pub retain: Option<bool>,
}

impl MessageChanges {
    #[must_use]
    pub fn apply(&self, message: &Message) -> Message {
        Message {
            topic: self.topic.as_ref().unwrap_or(&message.topic).clone(),
            payload: self.payload.as_ref().map_or(message.payload.as_slice(), String::as_bytes).to_vec(),
            qos: self.qos.unwrap_or(message.qos),
            retain: self.retain.unwrap_or(message.retain),
            properties: message.properties.clone(),
        }
    }
}
