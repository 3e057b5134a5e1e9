//! The fields of a record that rules, templates and history queries can read.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_contracts::{MessageFields, event_schema::is_subscription_event, is_event_topic, value_of};
use rollcall_expression::{Fields, Segment, Value};
use rollcall_rule_sql::Input;
use rollcall_types::Record;
use serde_json::{Map, Value as Json};

pub(super) use rollcall_rule_sql::{NAMES, USER_PROPERTIES, first_key, is_built_in};

pub struct RecordFields<'a> {
    record: &'a Record,
    message: MessageFields<'a>,
    pub(super) input: Input<'a>,
}

impl<'a> RecordFields<'a> {
    #[must_use]
    pub fn new(record: &'a Record) -> Self {
        RecordFields {
            record,
            message: MessageFields::new(&record.message, Some(&record.client_id)),
            input: Input::new(record),
        }
    }

    /// Names the node that evaluates the rules.
    #[must_use]
    pub fn on_node(mut self, node: &'a str) -> Self {
        self.input.node = node;
        self
    }

    /// Returns true if a rule has read NULL from JSON that is too large to parse.
    #[must_use]
    pub fn has_read_oversized_json(&self) -> bool {
        self.input.was_read_as_json() && self.message.is_oversized_json()
    }

    pub(super) fn payload(&self) -> &'a [u8] {
        &self.record.message.payload
    }

    /// Returns the value of a name as JSON. Unlike [`Fields::get`], it includes objects and arrays. A payload that is
    /// neither JSON nor text is Base64.
    pub(super) fn json(&self, path: &[Segment]) -> Json {
        match (self.payload_path(path), self.get(path)) {
            (Some([]), value) => match (self.message.payload_field(&[]), value) {
                (Some(json), _) if !json.is_null() => self.exact(&[], json),
                (_, Value::Text(text)) => text.into(),
                _ => STANDARD.encode(self.payload()).into(),
            },
            (Some(inner), _) => self.message.payload_field(inner).map_or(Json::Null, |json| self.exact(inner, json)),
            (None, Value::Composite) => {
                let properties = self.record.message.properties.user.iter();
                properties.map(|(name, value)| (name.clone(), value.as_str().into())).collect::<Map<_, _>>().into()
            }
            (None, value) => to_json(value),
        }
    }

    /// Restores the digits of long integers, such as an ICCID. Only a payload that has one is parsed again.
    fn exact(&self, path: &[Segment], json: &Json) -> Json {
        let exact = if may_be_rounded(json) { self.input.exact_field(path) } else { None };
        exact.unwrap_or_else(|| json.clone())
    }

    /// Returns the path within the payload that a name refers to. The fields of an event need no `payload.` prefix.
    fn payload_path<'p>(&self, path: &'p [Segment]) -> Option<&'p [Segment]> {
        let [Segment::Key(first), rest @ ..] = path else { return None };
        if &**first == "payload" {
            return Some(rest);
        }
        (!is_built_in(first) && is_event_topic(&self.record.message.topic)).then_some(path)
    }
}

impl Fields for RecordFields<'_> {
    fn get(&self, path: &[Segment]) -> Value<'_> {
        let [Segment::Key(first), rest @ ..] = path else { return Value::Null };
        let Record { id, username, address, message, .. } = self.record;
        match (&**first, rest) {
            ("id", []) => Value::Text(id.to_string().into()),
            ("username", []) if !username.is_empty() => Value::Text((&**username).into()),
            ("peerhost", []) if !address.is_empty() => Value::Text((&**address).into()),
            ("peerhost", []) if is_subscription_event(&message.topic) => {
                self.message.payload_field(path).map_or(Value::Null, value_of)
            }
            // Never a user property, which the publisher could forge.
            ("username" | "peerhost", []) => Value::Null,
            ("retain", []) => Value::Bool(message.retain),
            ("timestamp", []) => Value::Integer(id.time().unix_ms().into()),
            (USER_PROPERTIES, []) => Value::Composite,
            (USER_PROPERTIES, name) => {
                self.message.user_property(name).map_or(Value::Null, |text| Value::Text(text.into()))
            }
            _ => match self.payload_path(path).filter(|inner| !inner.is_empty()) {
                Some(inner) => self.message.payload_field(inner).map_or(Value::Null, value_of),
                None => self.message.get(path),
            },
        }
    }
}

fn may_be_rounded(json: &Json) -> bool {
    match json {
        Json::Array(items) => items.iter().any(may_be_rounded),
        Json::Object(fields) => fields.values().any(may_be_rounded),
        _ => json.is_f64() && json.as_f64().is_some_and(|float| float.abs() >= i64::MAX as f64),
    }
}

fn to_json(value: Value<'_>) -> Json {
    match value {
        Value::Null | Value::Composite => Json::Null,
        Value::Bool(truth) => truth.into(),
        Value::Integer(integer) => serde_json::Number::from_i128(integer).map_or(Json::Null, Json::Number),
        Value::Float(float) => float.into(),
        Value::Text(text) => text.into(),
    }
}
