//! A message or an event, as the statements of each dialect read it.

pub(crate) mod aws;
pub(crate) mod emqx;
pub(crate) mod native;

use crate::dialect::Dialect;
use crate::error::{Evaluated, RuleError};
use crate::json;
use crate::topics::Event;
use crate::value::Value;
use rollcall_expression::Segment;
use rollcall_types::Record;
use serde_json::Value as Json;
use std::cell::OnceCell;

/// Larger payloads are not parsed.
const JSON_BYTES_MAX: usize = 1_024 * 1_024;

/// Create it once per message and share it between rules: it converts each part at most once, and only if needed.
pub struct Input<'a> {
    pub(crate) record: &'a Record,
    /// The name of the node that evaluates the rule.
    pub node: &'a str,
    /// True in a test, where a message on one of AWS's event topics stands for that event.
    pub is_sample: bool,
    payload: OnceCell<Value>,
    json: OnceCell<Value>,
    exact_json: OnceCell<Value>,
    user_properties: OnceCell<Value>,
    emqx_properties: OnceCell<Value>,
    aws_event: OnceCell<Value>,
}

impl<'a> Input<'a> {
    #[must_use]
    pub fn new(record: &'a Record) -> Self {
        let (payload, json, exact_json, user_properties, emqx_properties, aws_event) = Default::default();
        Input {
            record,
            node: "",
            is_sample: false,
            payload,
            json,
            exact_json,
            user_properties,
            emqx_properties,
            aws_event,
        }
    }

    pub(crate) fn topic(&self) -> &'a str {
        &self.record.message.topic
    }

    pub(crate) fn event(&self) -> Option<Event> {
        Event::of_topic(self.topic())
    }

    pub(crate) fn payload(&self) -> &Value {
        self.payload.get_or_init(|| Value::binary(&self.record.message.payload))
    }

    /// Returns true if the bytes are those of [`Self::payload`], and not only equal to them.
    pub(crate) fn is_payload(&self, bytes: &[u8]) -> bool {
        self.payload.get().and_then(Value::as_bytes).is_some_and(|payload| std::ptr::eq(payload, bytes))
    }

    /// The JSON of events and basic statements. Undefined if the payload is not JSON, or too large.
    pub(crate) fn json(&self) -> &Value {
        let payload = &self.record.message.payload;
        self.json.get_or_init(|| (payload.len() <= JSON_BYTES_MAX).then(|| Value::parse_basic_json(payload)).into())
    }

    /// Returns true if a basic statement has tried to read the payload as JSON.
    #[must_use]
    pub fn was_read_as_json(&self) -> bool {
        self.json.get().is_some()
    }

    /// Like [`Self::json`], but numbers are exact, and a payload that is too large is an error.
    pub(crate) fn checked_json(&self) -> Evaluated<&Value> {
        if self.record.message.payload.len() > JSON_BYTES_MAX {
            return Err(RuleError::Failed("a payload above 1 MiB cannot be read as JSON".to_owned()));
        }
        Ok(self.exact_json.get_or_init(|| json::parse(&self.record.message.payload).into()))
    }

    /// Returns a part of the payload, in which an integer above 64 bits is a string with all its digits.
    #[must_use]
    pub fn exact_field(&self, path: &[Segment]) -> Option<Json> {
        Some(self.checked_json().ok()?.at(path).to_json(Dialect::Rollcall))
    }

    /// The last property of each name.
    fn user_properties(&self) -> &Value {
        let properties = self.record.message.properties.published_user().iter();
        self.user_properties.get_or_init(|| Value::object(properties.map(|(key, one)| (&**key, one.as_str().into()))))
    }

    /// Returns a field that all dialects have.
    pub(crate) fn envelope(&self, name: &str) -> Value {
        let Record { id, client_id, username, address, message } = self.record;
        match name {
            "id" => id.to_string().into(),
            "clientid" => client_id.as_str().into(),
            "username" if !username.is_empty() => Value::Text(username.clone()),
            "peerhost" if !address.is_empty() => Value::Text(address.clone()),
            "peerhost" if self.event().is_some_and(Event::is_subscription) => self.json().field(name),
            "topic" => self.topic().into(),
            "qos" => Value::Integer(message.qos as i128),
            "retain" => message.retain.into(),
            "timestamp" => Value::Integer(id.time().unix_ms().into()),
            "payload" => self.payload().clone(),
            _ => Value::Undefined,
        }
    }

    /// Returns the size of what every record repeats next to its payload.
    pub(crate) fn envelope_bytes(&self) -> usize {
        let Record { client_id, username, message, .. } = self.record;
        let properties = &message.properties;
        let user: usize = properties.user.iter().map(|(key, one)| key.len() + one.len() + size_of::<String>()).sum();
        user + client_id.as_str().len()
            + username.len()
            + message.topic.len()
            + properties.response_topic.as_ref().map_or(0, String::len)
            + properties.correlation_data.as_ref().map_or(0, Vec::len)
    }
}
