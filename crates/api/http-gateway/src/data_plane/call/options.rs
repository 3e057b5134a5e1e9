//! Validates the options of a call, and builds the message that the device receives.

use crate::{
    config::PublishLimits,
    data_plane::{
        publish::{validate_size, validate_topic},
        publish_parameters::{USER_PROPERTY_PREFIX, parse_properties},
    },
    error_response::Problem,
    request::parameters::{BadParameter, Parameters},
};
use rollcall_api_model::{CALL_TIMEOUT_MS_DEFAULT, CALL_TIMEOUT_MS_MAX, CallIdFormat, CallUntil};
use rollcall_types::{Message, MessageId, MessageProperties, QoS};
use std::time::Duration;

/// The topic level that stands for the call's id. It needs no quoting in a URL or a shell.
const ID_LEVEL: &str = ":id";

const KNOWN_PARAMETERS: &[&str] = &[
    "topic",
    "until",
    "reply_topic",
    "id_format",
    "timeout_ms",
    "wait",
    "client_id",
    "ContentType",
    "PayloadFormatIndicator",
];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are topic, until, reply_topic, \
    id_format, timeout_ms, wait, client_id, ContentType, PayloadFormatIndicator, UserProp.N.Key and UserProp.N.Value";
const TIMEOUT_ERROR: &str = "timeout_ms must be a whole number from 1 to 600000";

#[derive(Debug)]
pub struct CallOptions {
    pub topic: String,
    pub payload: Vec<u8>,
    pub properties: MessageProperties,
    pub until: CallUntil,
    pub reply_topic: Option<String>,
    pub id_format: CallIdFormat,
    pub timeout_ms: Option<u64>,
    pub wait: bool,
}

impl CallOptions {
    /// Parses a query string. The payload is left empty.
    pub(super) fn parse(query: Option<&str>) -> Result<CallOptions, BadParameter> {
        let is_refused = |name: &str| !name.starts_with(USER_PROPERTY_PREFIX);
        let given = Parameters::parse_with(query, KNOWN_PARAMETERS, is_refused).map_err(|error| match error {
            BadParameter::Unknown => BadParameter::Invalid(UNKNOWN_PARAMETER_ERROR),
            error => error,
        })?;

        Ok(CallOptions {
            topic: given.get("topic").ok_or(BadParameter::Invalid("query parameter topic is missing"))?.to_owned(),
            payload: Vec::new(),
            properties: parse_properties(query, &given)?,
            until: match given.get("until") {
                None | Some("reply") => CallUntil::Reply,
                Some("ack") => CallUntil::Ack,
                Some(_) => return Err(BadParameter::Invalid("until must be reply or ack")),
            },
            reply_topic: given.get("reply_topic").map(str::to_owned),
            id_format: match given.get("id_format") {
                None | Some("hex") => CallIdFormat::Hex,
                Some("number") => CallIdFormat::Number,
                Some("none") => CallIdFormat::None,
                Some(_) => return Err(BadParameter::Invalid("id_format must be hex, number or none")),
            },
            timeout_ms: given.number("timeout_ms", 0..=u64::MAX, TIMEOUT_ERROR)?,
            wait: match given.get("wait") {
                None | Some("false") => false,
                Some("true") => true,
                Some(_) => return Err(BadParameter::Invalid("wait must be true or false; timeout_ms sets how long")),
            },
        })
    }

    pub(super) fn timeout(&self) -> Result<Duration, BadParameter> {
        match self.timeout_ms.unwrap_or(CALL_TIMEOUT_MS_DEFAULT) {
            ms @ 1..=CALL_TIMEOUT_MS_MAX => Ok(Duration::from_millis(ms)),
            _ => Err(BadParameter::Invalid(TIMEOUT_ERROR)),
        }
    }

    /// Returns the id for the topics and the result. A number is random, so that nodes need no shared counter.
    pub(super) fn new_id(&self, message_id: MessageId) -> String {
        match self.id_format {
            CallIdFormat::Number => (rand::random::<u32>() >> 1).max(1).to_string(),
            CallIdFormat::Hex | CallIdFormat::None => message_id.to_string(),
        }
    }

    fn validate_without_id(&self) -> Result<(), BadParameter> {
        if self.until == CallUntil::Reply && self.reply_topic.is_none() {
            return Err(BadParameter::Invalid("id_format=none needs the reply_topic on which the device answers"));
        }

        let mut levels = self.reply_topic.iter().chain([&self.topic]).flat_map(|topic| topic.split('/'));
        if levels.any(|level| level == ID_LEVEL) {
            return Err(BadParameter::Invalid("a topic has the level :id; remove it, or omit id_format=none"));
        }

        Ok(())
    }

    pub(super) fn into_message(self, id: &str, limits: PublishLimits) -> Result<Message, Problem> {
        let has_id = self.id_format != CallIdFormat::None;
        if !has_id {
            self.validate_without_id()?;
        }

        let mut properties = self.properties;
        if properties.response_topic.is_some() || properties.correlation_data.is_some() || properties.expiry_s.is_some()
        {
            let detail = "a call sets the response topic, correlation data and expiry; use reply_topic and timeout_ms";
            return Err(BadParameter::Invalid(detail).into());
        }

        let topic = with_id(&self.topic, id);
        validate_topic(&topic, limits)?;
        properties.response_topic = match (self.until, self.reply_topic) {
            (CallUntil::Ack, None) => None,
            (CallUntil::Ack, Some(_)) => return Err(BadParameter::Invalid("reply_topic needs until=reply").into()),
            (CallUntil::Reply, Some(template)) => Some(with_id(&template, id)),
            (CallUntil::Reply, None) if topic == self.topic => Some(format!("{topic}/reply/{id}")),
            (CallUntil::Reply, None) => Some(format!("{topic}/reply")),
        };

        if let Some(reply_topic) = &properties.response_topic {
            let detail = "reply_topic must be a topic without wildcards, within topic_bytes_max and topic_levels_max";
            validate_topic(reply_topic, limits).map_err(|problem| problem.with_detail(detail))?;
            properties.correlation_data = has_id.then(|| id.as_bytes().to_vec());
        }

        if self.payload.len() > limits.payload_bytes_max {
            return Err(Problem::PAYLOAD_TOO_LARGE);
        }

        let message = Message { topic, payload: self.payload, qos: QoS::AtLeastOnce, retain: false, properties };
        validate_size(&message, limits)?;
        Ok(message)
    }
}

fn with_id(template: &str, id: &str) -> String {
    let levels: Vec<&str> = template.split('/').map(|level| if level == ID_LEVEL { id } else { level }).collect();
    levels.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the topic and the reply topic, with `ID` for the id.
    fn topics(query: &str) -> Result<String, Problem> {
        let options = CallOptions::parse(Some(query))?;
        options.timeout()?;
        let Message { topic, properties, .. } = options.into_message("ID", PublishLimits::default())?;
        Ok(format!("{topic} {}", properties.response_topic.unwrap_or_default()))
    }

    #[test]
    fn the_id_replaces_whole_levels_and_is_in_every_default_reply_topic() {
        for (query, expected) in [
            ("topic=a/:id", "a/ID a/ID/reply"),
            ("topic=a/x:id", "a/x:id a/x:id/reply/ID"),
            ("topic=:id/a&reply_topic=b/:id", "ID/a b/ID"),
            ("topic=a&until=ack", "a "),
            ("topic=a&reply_topic=b&id_format=none", "a b"),
        ] {
            assert_eq!(topics(query).unwrap(), expected);
        }
    }

    #[test]
    fn a_numeric_id_is_a_positive_32_bit_integer() {
        let options = CallOptions::parse(Some("topic=a&id_format=number")).unwrap();
        for _ in 0..100 {
            assert!(options.new_id(MessageId::new(1, 2, 3)).parse::<i32>().unwrap() > 0);
        }
    }

    #[test]
    fn an_error_names_the_invalid_option() {
        for (query, name) in [
            ("", "topic"),
            ("topic=a/%23", "wildcard"),
            ("topic=a&reply_topic=", "reply_topic"),
            ("topic=a&reply_topic=b&until=ack", "reply_topic"),
            ("topic=a&until=x", "until"),
            ("topic=a&id_format=int", "id_format"),
            ("topic=a&id_format=none", "reply_topic"),
            ("topic=a&reply_topic=b/:id&id_format=none", ":id"),
            ("topic=a&wait=5", "wait"),
            ("topic=a&timeout_ms=0", "timeout_ms"),
            ("topic=a&timeout_ms=600001", "timeout_ms"),
            ("topic=a&CorrelationData=x", "unknown"),
        ] {
            assert!(topics(query).unwrap_err().detail().contains(name), "{query}");
        }
    }
}
