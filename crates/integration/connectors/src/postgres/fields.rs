//! Finds the value for a column: in the rule's output, then in the message, then in the output's `payload`.

use super::{
    convert::Value,
    json::{self, Members},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_contracts::is_event_topic;
use rollcall_resources::integration::{FieldPath, is_rule_output};
use rollcall_types::Record;
use std::{
    borrow::Cow,
    cell::{Cell, OnceCell},
};

/// The names of the message that a publisher's own fields replace. The others cannot be forged.
const REPLACEABLE: [&str; 2] = ["id", "timestamp"];
pub(super) const ENCODING_SUFFIX: &str = "_encoding";

pub(super) fn is_replaceable(name: &str) -> bool {
    REPLACEABLE.iter().any(|one| one.eq_ignore_ascii_case(name))
}

pub(super) struct Fields<'a> {
    pub(super) record: &'a Record,
    /// The record's payload, or an empty text if it is not JSON.
    json: &'a str,
    pub(super) output: Members<'a>,
    /// False if the publisher has chosen the names in `output`.
    pub(super) is_trusted: bool,
    inner_payload: OnceCell<Option<Cow<'a, str>>>,
    /// What the columns have read so far.
    pub(super) read: Cell<Read>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Read {
    pub(super) whole_output: bool,
    /// An id or a timestamp does not count, because it only describes the other fields.
    pub(super) any_field: bool,
    /// The output's `payload`, or a part of it.
    pub(super) inner_payload: bool,
}

impl<'a> Fields<'a> {
    /// `json` is from [`json::of_payload`].
    pub(super) fn new(record: &'a Record, json: &'a str, has_json_template: bool) -> Self {
        let message = &record.message;
        let is_trusted = has_json_template || is_rule_output(message) || is_event_topic(&message.topic);
        Fields {
            record,
            json,
            output: json::members(json),
            is_trusted,
            inner_payload: OnceCell::new(),
            read: Cell::default(),
        }
    }

    pub(super) fn get(&self, path: &FieldPath) -> Option<Value<'_>> {
        let (name, rest) = path.keys.split_first()?;
        if name == "payload" && !rest.is_empty() {
            let outer = || self.of_output(rest);
            let inner = || self.of_inner_payload(rest);
            return if self.is_trusted && !path.is_variable { inner().or_else(outer) } else { outer().or_else(inner) };
        }

        let output = || self.of_output(&path.keys);
        let message = || self.of_message(name, rest);
        let found = match !path.is_variable && (self.is_trusted || is_replaceable(name)) {
            true => output().or_else(message),
            false => message().or_else(output),
        };

        found.or_else(|| self.of_inner_payload(&path.keys))
    }

    /// Returns the field `id`, unless it is the id of the message.
    pub(super) fn own_id(&self, path: &FieldPath) -> Option<Value<'_>> {
        let text = json::member(&self.output, "id").and_then(json::string);
        let is_message_id = text.is_some_and(|text| text.eq_ignore_ascii_case(&self.record.id.to_string()));
        self.of_output(&path.keys).filter(|_| !is_message_id).or_else(|| self.of_inner_payload(&path.keys))
    }

    /// Only a rule can give another value, so that a publisher cannot write the rows of other clients.
    pub(super) fn client_id(&self, path: &FieldPath) -> Value<'_> {
        self.is_trusted
            .then(|| self.of_output(&path.keys))
            .flatten()
            .unwrap_or_else(|| Value::Text(self.record.client_id.as_str().into()))
    }

    fn of_output(&self, keys: &[String]) -> Option<Value<'_>> {
        let value = self.find_in_output(keys)?;
        let is_inner = keys.first().is_some_and(|name| name.eq_ignore_ascii_case("payload"));
        let any_field = self.read.get().any_field || keys.first().is_some_and(|name| !is_replaceable(name));
        self.read.update(|read| Read { any_field, inner_payload: read.inner_payload || is_inner, ..read });
        Some(value)
    }

    fn find_in_output(&self, keys: &[String]) -> Option<Value<'_>> {
        let (name, rest) = keys.split_first()?;
        let value = json::member(&self.output, name).or_else(|| json::elements(self.json).nth(name.parse().ok()?))?;
        let Some(value) = json::descend(value, rest) else {
            // In EMQX's dialect, the payload is a string under any alias.
            return Some(Value::Json(json::descend(&json::embedded(value)?, rest)?.to_owned().into()));
        };
        Some(self.decode_binary(name, value).map_or(Value::Json(value.into()), |bytes| Value::Bytes(bytes.into())))
    }

    /// A rule marks binary data with `NAME_encoding`, or with `payload_encoding` whatever the payload's alias is.
    fn decode_binary(&self, name: &str, value: &str) -> Option<Vec<u8>> {
        let is_marked = |name: &str| {
            let names_it =
                |key: &str| key.strip_suffix(ENCODING_SUFFIX).is_some_and(|one| one.eq_ignore_ascii_case(name));
            self.output.iter().any(|(key, value)| *value == "\"base64\"" && names_it(key))
        };
        (is_marked(name) || (is_marked("payload") && json::member(&self.output, "payload").is_none())).then_some(())?;
        STANDARD.decode(&*json::string(value)?).ok().filter(|bytes| str::from_utf8(bytes).is_err())
    }

    fn of_inner_payload(&self, keys: &[String]) -> Option<Value<'_>> {
        let payload = self.inner_payload.get_or_init(|| {
            json::member(&self.output, "payload").map(|value| json::embedded(value).map_or(value.into(), Cow::Owned))
        });
        let value = json::descend(payload.as_deref()?, keys)?;
        self.read.update(|read| Read { any_field: true, inner_payload: true, ..read });
        Some(Value::Json(value.into()))
    }

    fn of_message(&self, name: &str, rest: &[String]) -> Option<Value<'_>> {
        let Record { id, client_id, username, address, message } = self.record;
        let text = |text: &'a str| if text.is_empty() { Value::Json("null".into()) } else { Value::Text(text.into()) };
        let mut properties = message.properties.user.iter();
        Some(match (name.to_ascii_lowercase().as_str(), rest) {
            ("id", []) => Value::Text(id.to_string().into()),
            ("clientid", []) => text(client_id.as_str()),
            ("username", []) => text(username),
            ("peerhost", []) => text(address),
            ("topic", []) => text(&message.topic),
            ("qos", []) => Value::Json((message.qos as u8).to_string().into()),
            ("retain", []) => Value::Json(message.retain.to_string().into()),
            ("timestamp", []) => Value::Json(id.time().unix_ms().to_string().into()),
            ("payload", []) => {
                self.read.update(|read| Read { whole_output: true, ..read });
                Value::Bytes(message.payload.as_slice().into())
            }
            ("user_properties", []) => {
                Value::Json(serde_json::Value::from_iter(properties.cloned()).to_string().into())
            }
            ("user_properties", keys) => {
                let wanted = keys.join(".");
                Value::Text(properties.rfind(|(name, _)| *name == wanted)?.1.as_str().into())
            }
            _ => return None,
        })
    }
}
