//! Published, retained and will messages.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Message {
    pub topic: String,
    /// The payload as text. Present if the payload is valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
    /// The payload in base64. Present if the payload is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_base64: Option<String>,
    /// True if the caller may not read this topic. The payload, correlation data and user properties are then omitted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub payload_hidden: bool,
    pub qos: u8,
    pub retain: bool,
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub properties: Properties,
}

/// MQTT 5 message properties. Unset properties are omitted.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Properties {
    /// 1 if the payload is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_format_indicator: Option<u8>,
    /// The message's lifetime in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_expiry_interval: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub correlation_data_base64: Option<String>,
    /// An ordered list, in which names may repeat.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub user_properties: Vec<UserProperty>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserProperty {
    pub name: String,
    pub value: String,
}

/// A message to publish.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenMessage {
    pub topic: String,
    /// The payload as text. Set either this or `payload_base64`, or neither for an empty payload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
    /// A binary payload, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload_base64: Option<String>,
    #[serde(default)]
    pub qos: u8,
    #[serde(default)]
    pub retain: bool,
    /// The client id to publish as. A connected client with this id is not affected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    #[serde(default)]
    pub properties: Properties,
    /// Only validate the message.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Published {
    /// True if the message matched a subscriber, or may have matched one on another node.
    pub matched: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RetainedMessages {
    pub retained: Vec<RetainedMessage>,
    /// The value of `cursor` for the next page; null on the last page. Earlier pages may be short or empty.
    pub cursor: Option<String>,
    /// With `count=true`, the number of matching messages on all pages. Absent if counting timed out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RetainedMessage {
    #[serde(flatten)]
    pub message: Message,
    /// When the message was retained. Absent, like `client_id`, if that was before the cluster adopted format 8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_at: Option<u64>,
    /// The publisher's client id, truncated to 256 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RetainedCleared {
    pub deleted: u64,
    /// Repeat the request with this `cursor` to delete the remaining messages; null if there are none.
    pub cursor: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Will {
    #[serde(flatten)]
    pub message: Message,
    /// The will delay interval: seconds between the disconnect and the publication of the will.
    pub delay_s: u32,
    /// When the will is due to be published, as Unix time in milliseconds; null while the client is connected.
    pub due_at: Option<u64>,
}
