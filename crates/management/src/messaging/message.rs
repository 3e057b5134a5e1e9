//! The JSON form of a message. The payload is text if it is valid UTF-8, and base64 otherwise.

use super::subscriptions::{qos_from_number, qos_to_number};
use base64::{Engine, engine::general_purpose::STANDARD};
use rollcall_http_gateway::{data_plane::publish_parameters::has_null, error_response::Problem};
use rollcall_types::{Message, MessageProperties, check_topic_name};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum length of a property value (MQTT 5.0, 1.5.4).
const PROPERTY_BYTES_MAX: usize = 65_535;

#[derive(Serialize, ToSchema)]
#[schema(as = Message)]
pub(crate) struct MessageResponse {
    pub(crate) topic: String,
    /// The payload as text. Present if the payload is valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<String>,
    /// The payload in base64. Present if the payload is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<String>,
    qos: u8,
    retain: bool,
    properties: Properties,
}

/// MQTT 5 message properties. Unset properties are omitted.
#[derive(Serialize, Deserialize, Default, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Properties {
    /// 1 if the payload is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) payload_format_indicator: Option<u8>,
    /// The message's lifetime in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message_expiry_interval: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) response_topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) correlation_data_base64: Option<String>,
    /// An ordered list, in which names may repeat.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) user_properties: Vec<UserProperty>,
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct UserProperty {
    pub(crate) name: String,
    pub(crate) value: String,
}

/// A message to publish.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = GivenMessage)]
pub(crate) struct MessageRequest {
    topic: String,
    /// The payload as text. Set either this or `payload_base64`, or neither for an empty payload.
    #[serde(default)]
    payload: Option<String>,
    /// A binary payload, in base64.
    #[serde(default)]
    payload_base64: Option<String>,
    #[serde(default)]
    qos: u8,
    #[serde(default)]
    retain: bool,
    /// The client id to publish as. A connected client with this id is not affected.
    #[serde(default)]
    pub(crate) client_id: Option<String>,
    #[serde(default)]
    properties: Properties,
    /// Only validate the message.
    #[serde(default)]
    pub(crate) dry_run: bool,
}

impl MessageRequest {
    pub(crate) fn into_message(self) -> Result<Message, Problem> {
        let invalid = |sentence| Problem::invalid("invalid_message", sentence);
        let payload = match (self.payload, self.payload_base64) {
            (Some(_), Some(_)) => return Err(invalid("set either payload or payload_base64, not both")),
            (Some(text), None) => text.into_bytes(),
            (None, Some(text)) => STANDARD.decode(text).map_err(|_| invalid("payload_base64 is not valid base64"))?,
            (None, None) => Vec::new(),
        };
        let qos = qos_from_number(self.qos).ok_or(invalid("qos must be 0, 1 or 2"))?;
        let properties = self.properties.into_properties()?;
        Ok(Message { topic: self.topic, payload, qos, retain: self.retain, properties })
    }
}

impl MessageResponse {
    pub(crate) fn from_message(message: Message) -> Self {
        let (payload, payload_base64) = payload_fields(message.payload);
        let (qos, retain) = (qos_to_number(message.qos), message.retain);
        let properties = Properties::from_properties(message.properties);
        MessageResponse { topic: message.topic, payload, payload_base64, qos, retain, properties }
    }
}

/// Returns the values of `payload` and `payload_base64`, of which exactly one is set.
pub(crate) fn payload_fields(payload: Vec<u8>) -> (Option<String>, Option<String>) {
    match String::from_utf8(payload) {
        Ok(text) => (Some(text), None),
        Err(error) => (None, Some(STANDARD.encode(error.as_bytes()))),
    }
}

/// Returns up to `bytes_max` bytes. A character that is split at that length is left out, so that text stays text.
pub(crate) fn payload_prefix(payload: &[u8], bytes_max: usize) -> &[u8] {
    let Some(prefix) = payload.get(..bytes_max) else { return payload };
    match str::from_utf8(prefix) {
        Err(error) if error.error_len().is_none() => &prefix[..error.valid_up_to()],
        _ => prefix,
    }
}

impl Properties {
    fn into_properties(self) -> Result<MessageProperties, Problem> {
        let invalid = |sentence| Problem::invalid("invalid_message", sentence);
        let utf8_payload = match self.payload_format_indicator {
            None | Some(0) => false,
            Some(1) => true,
            Some(_) => return Err(invalid("payload_format_indicator must be 0 or 1")),
        };
        if self.content_type.as_deref().is_some_and(has_null) {
            return Err(invalid("content_type contains U+0000"));
        }
        if self.response_topic.as_deref().is_some_and(|topic| check_topic_name(topic).is_err()) {
            return Err(invalid("response_topic must be a valid topic name, without wildcards or U+0000"));
        }
        let data = self.correlation_data_base64.map(|text| STANDARD.decode(text)).transpose();
        let correlation_data = data.map_err(|_| invalid("correlation_data_base64 is not valid base64"))?;
        if self.user_properties.iter().any(|one| has_null(&one.name) || has_null(&one.value)) {
            return Err(invalid("a user property contains U+0000"));
        }
        let texts = [self.content_type.as_ref(), self.response_topic.as_ref()];
        let user = self.user_properties.iter().flat_map(|one| [&one.name, &one.value]);
        let longest = texts.into_iter().flatten().chain(user).map(String::len).max().unwrap_or_default();
        if longest > PROPERTY_BYTES_MAX || correlation_data.as_ref().is_some_and(|data| data.len() > PROPERTY_BYTES_MAX)
        {
            return Err(invalid("a property must be at most 65535 bytes long"));
        }
        Ok(MessageProperties {
            utf8_payload,
            expiry_s: self.message_expiry_interval,
            content_type: self.content_type,
            response_topic: self.response_topic,
            correlation_data,
            user: self.user_properties.into_iter().map(|one| (one.name, one.value)).collect(),
        })
    }

    fn from_properties(mut properties: MessageProperties) -> Self {
        properties.user.truncate(properties.published_user().len());
        Properties {
            payload_format_indicator: properties.utf8_payload.then_some(1),
            message_expiry_interval: properties.expiry_s,
            content_type: properties.content_type,
            response_topic: properties.response_topic,
            correlation_data_base64: properties.correlation_data.map(|data| STANDARD.encode(data)),
            user_properties: properties.user.into_iter().map(|(name, value)| UserProperty { name, value }).collect(),
        }
    }
}
