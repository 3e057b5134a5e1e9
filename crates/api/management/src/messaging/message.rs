//! The JSON form of a message. The payload is text if it is valid UTF-8, and base64 otherwise.

use super::subscriptions::qos_from_number;
use base64::{Engine, engine::general_purpose::STANDARD};
use rollcall_api_model::{GivenMessage, Properties};
use rollcall_http_gateway::{data_plane::publish_parameters::has_null, error_response::Problem};
use rollcall_types::{Message, MessageProperties, check_topic_name};

pub(crate) use rollcall_http_gateway::message_json::{message_response, payload_fields};

/// Maximum length of a property value (MQTT 5.0, 1.5.4).
const PROPERTY_BYTES_MAX: usize = 65_535;

pub(crate) fn into_message(given: GivenMessage) -> Result<Message, Problem> {
    let invalid = |sentence| Problem::invalid("invalid_message", sentence);
    let payload = match (given.payload, given.payload_base64) {
        (Some(_), Some(_)) => return Err(invalid("set either payload or payload_base64, not both")),
        (Some(text), None) => text.into_bytes(),
        (None, Some(text)) => STANDARD.decode(text).map_err(|_| invalid("payload_base64 is not valid base64"))?,
        (None, None) => Vec::new(),
    };

    let qos = qos_from_number(given.qos).ok_or(invalid("qos must be 0, 1 or 2"))?;
    let properties = into_properties(given.properties)?;
    Ok(Message { topic: given.topic, payload, qos, retain: given.retain, properties })
}

/// Returns up to `bytes_max` bytes. A character that is split at that length is left out, so that text stays text.
pub(crate) fn payload_prefix(payload: &[u8], bytes_max: usize) -> &[u8] {
    let Some(prefix) = payload.get(..bytes_max) else { return payload };
    match str::from_utf8(prefix) {
        Err(error) if error.error_len().is_none() => &prefix[..error.valid_up_to()],
        _ => prefix,
    }
}

fn into_properties(given: Properties) -> Result<MessageProperties, Problem> {
    let invalid = |sentence| Problem::invalid("invalid_message", sentence);
    let utf8_payload = match given.payload_format_indicator {
        None | Some(0) => false,
        Some(1) => true,
        Some(_) => return Err(invalid("payload_format_indicator must be 0 or 1")),
    };

    if given.content_type.as_deref().is_some_and(has_null) {
        return Err(invalid("content_type contains U+0000"));
    }

    if given.response_topic.as_deref().is_some_and(|topic| check_topic_name(topic).is_err()) {
        return Err(invalid("response_topic must be a valid topic name, without wildcards or U+0000"));
    }

    let data = given.correlation_data_base64.map(|text| STANDARD.decode(text)).transpose();
    let correlation_data = data.map_err(|_| invalid("correlation_data_base64 is not valid base64"))?;
    if given.user_properties.iter().any(|one| has_null(&one.name) || has_null(&one.value)) {
        return Err(invalid("a user property contains U+0000"));
    }

    let texts = [given.content_type.as_ref(), given.response_topic.as_ref()];
    let user = given.user_properties.iter().flat_map(|one| [&one.name, &one.value]);
    let longest = texts.into_iter().flatten().chain(user).map(String::len).max().unwrap_or_default();
    if longest > PROPERTY_BYTES_MAX || correlation_data.as_ref().is_some_and(|data| data.len() > PROPERTY_BYTES_MAX) {
        return Err(invalid("a property must be at most 65535 bytes long"));
    }

    Ok(MessageProperties {
        utf8_payload,
        expiry_s: given.message_expiry_interval,
        content_type: given.content_type,
        response_topic: given.response_topic,
        correlation_data,
        user: given.user_properties.into_iter().map(|one| (one.name, one.value)).collect(),
    })
}
