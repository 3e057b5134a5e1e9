//! A message in a JSON response. The payload is text if it is valid UTF-8, and base64 otherwise.

use base64::{Engine, engine::general_purpose::STANDARD};
use rollcall_api_model::{self as api, Properties, UserProperty};
use rollcall_types::{Message, MessageProperties};

pub fn message_response(message: Message) -> api::Message {
    let (payload, payload_base64) = payload_fields(message.payload);
    let qos = message.qos as u8;
    let retain = message.retain;
    let properties = properties_response(message.properties);
    api::Message { topic: message.topic, payload, payload_base64, payload_hidden: false, qos, retain, properties }
}

/// Returns the values of `payload` and `payload_base64`, of which exactly one is set.
pub fn payload_fields(payload: Vec<u8>) -> (Option<String>, Option<String>) {
    match String::from_utf8(payload) {
        Ok(text) => (Some(text), None),
        Err(error) => (None, Some(STANDARD.encode(error.as_bytes()))),
    }
}

fn properties_response(mut properties: MessageProperties) -> Properties {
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
