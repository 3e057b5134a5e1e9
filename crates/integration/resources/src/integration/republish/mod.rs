//! Makes the message that a republish sink publishes for a record.

mod topic;
mod variables;

use super::{BridgedPayload, RecordFields, RepublishSettings, VIA_PROPERTY, ValueOrTemplate, template::RecordTemplate};
use crate::InvalidResource;
use rollcall_types::{Message, MessageProperties, QoS, Record, is_disallowed_in_mqtt};
use serde_json::{Map, Value as Json};
use topic::TopicGuard;

/// In the spool of a republish sink, how many records the original message has become. It is never published.
pub const COPIES_PROPERTY: &str = "rollcall-copies";
/// Marks a retried dead letter whose topic has a newer retained message. It is never published.
pub const OUTDATED_PROPERTY: &str = "rollcall-outdated";
const OWN_PREFIX: &str = "rollcall-";
/// Ends a cycle through another broker in which `rollcall-via` is not trusted.
const HOPS_MAX: usize = 16;
const PROPERTY_BYTES_MAX: usize = u16::MAX as usize;

/// Stores a rendered value in the message, or returns what the value must be.
type Setter = fn(&mut Message, &[u8]) -> Result<(), &'static str>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct MessageTemplate {
    topic: RecordTemplate,
    guard: TopicGuard,
    value: Option<RecordTemplate>,
    is_json: bool,
    keep_properties: bool,
    sets_retain: bool,
    /// In the order of `FIELDS`.
    fields: Vec<Option<RecordTemplate>>,
    user_properties: Vec<(String, RecordTemplate)>,
}

type Getter = fn(&RepublishSettings) -> Option<String>;

const FIELDS: [(&str, Getter, Setter); 8] = [
    ("qos", |settings| settings.qos.as_ref().map(ValueOrTemplate::text), set_qos),
    ("retain", |settings| settings.retain.as_ref().map(ValueOrTemplate::text), set_retain),
    ("content_type", |settings| settings.content_type.clone(), set_content_type),
    ("response_topic", |settings| settings.response_topic.clone(), set_response_topic),
    ("correlation_data", |settings| settings.correlation_data.clone(), set_correlation_data),
    ("message_expiry_s", |settings| settings.message_expiry_s.as_ref().map(ValueOrTemplate::text), set_expiry),
    ("utf8_payload", |settings| settings.utf8_payload.as_ref().map(ValueOrTemplate::text), set_utf8),
    ("user_properties_from", |settings| settings.user_properties_from.clone(), set_user_properties),
];

impl MessageTemplate {
    pub(super) fn parse(
        settings: &RepublishSettings,
        topic: RecordTemplate,
        value: Option<RecordTemplate>,
    ) -> Result<Self, InvalidResource> {
        let guard = TopicGuard::new(&topic).map_err(|problem| InvalidResource::new("topic", problem))?;
        let qos = QoS::AtMostOnce;
        let properties = MessageProperties::default();
        let mut sample = Message { topic: String::new(), payload: Vec::new(), qos, retain: false, properties };
        let mut fields = Vec::new();
        let mut user_properties = Vec::new();

        for (field, get, set) in FIELDS {
            let template = get(settings).map(|text| RecordTemplate::parse(field, &text)).transpose()?;
            if let Some(constant) = template.as_ref().filter(|template| template.variables().next().is_none()) {
                set(&mut sample, constant.sample().as_bytes())
                    .map_err(|problem| InvalidResource::new(field, problem))?;
            }
            fields.push(template);
        }

        for (name, text) in &settings.user_properties {
            if name.starts_with(OWN_PREFIX) || name.contains(is_disallowed_in_mqtt) {
                let problem = format!("a name must not start with {OWN_PREFIX} or contain a control character");
                return Err(InvalidResource::new("user_properties", problem));
            }
            user_properties.push((name.clone(), RecordTemplate::parse("user_properties", text)?));
        }

        let keep_properties = settings.keep_properties;
        let sets_retain = settings.retain.is_some();
        let is_json = value.as_ref().is_some_and(|value| value.is_json() && !value.is_bracketed_text());
        Ok(MessageTemplate { topic, guard, value, is_json, keep_properties, sets_retain, fields, user_properties })
    }

    /// Returns the templates other than the topic and the value, with the names of their fields.
    pub(super) fn templates(&self) -> impl Iterator<Item = (&'static str, &RecordTemplate)> {
        let fields = FIELDS.into_iter().zip(&self.fields).filter_map(|((name, ..), one)| Some((name, one.as_ref()?)));
        fields.chain(self.user_properties.iter().map(|(_, template)| ("user_properties", template)))
    }

    pub(super) fn filter(&self) -> String {
        self.guard.filter()
    }

    /// Fails with the reason if the record can never be published.
    pub(super) fn render(&self, record: &Record) -> Result<Message, String> {
        let original = &*record.message;
        let fields = &RecordFields::new(record);
        let count = |wanted: &str| original.properties.user.iter().filter(|(name, _)| name == wanted).count();
        if count(VIA_PROPERTY) >= HOPS_MAX {
            return Err(format!("the message has passed through {HOPS_MAX} sinks; check the rules for a cycle"));
        }

        let topic = String::from_utf8(render("topic", &self.topic, fields)?).map_err(|_| "the topic is not UTF-8")?;
        self.guard.check(&topic).map_err(|problem| format!("{problem}: cannot publish to {topic:?}"))?;

        let payload = match &self.value {
            None => original.payload.clone(),
            Some(value) if self.is_json => value.render_json(|path, is_text| variables::json(fields, path, is_text)),
            Some(value) => render("value", value, fields)?,
        };

        let retain = original.retain && !self.sets_retain;
        let properties = self.inherited(&original.properties);
        let mut message = Message { topic, payload, qos: original.qos, retain, properties };
        for ((field, _, set), template) in FIELDS.into_iter().zip(&self.fields) {
            if let Some(Ok(value)) = template.as_ref().map(|template| render(field, template, fields)) {
                set(&mut message, &value).map_err(|problem| format!("the sink's {field} {problem}"))?;
            }
        }

        for (name, template) in &self.user_properties {
            // A subscriber must not take the publisher's value for the sink's.
            message.properties.user.retain(|(other, _)| other != name);
            if let Ok(value) = render("user_properties", template, fields) {
                let value = text(&value).map_err(|problem| format!("the user property {name:?} {problem}"))?;
                message.properties.user.push((name.clone(), value));
            }
        }

        message.retain &= count(OUTDATED_PROPERTY) == 0;
        Ok(message)
    }

    fn inherited(&self, original: &MessageProperties) -> MessageProperties {
        let mut properties = if self.keep_properties { original.clone() } else { MessageProperties::default() };
        let is_kept = |name: &str| {
            [VIA_PROPERTY, COPIES_PROPERTY, BridgedPayload::PROPERTY].contains(&name)
                || (self.keep_properties && name != OUTDATED_PROPERTY)
        };
        properties.user = original.published_user().iter().filter(|(name, _)| is_kept(name)).cloned().collect();

        if self.value.is_some() {
            properties.utf8_payload = false;
            properties.content_type = None;
        }

        properties
    }
}

fn render(field: &str, template: &RecordTemplate, fields: &RecordFields<'_>) -> Result<Vec<u8>, String> {
    let rendered = template.try_render(|path| variables::bytes(fields, path));
    rendered.map_err(|name| format!("${{{name}}} in the sink's {field} has no value"))
}

/// Arithmetic can make 1.0 of 1.
fn number(value: &[u8]) -> Option<u32> {
    str::from_utf8(value.strip_suffix(b".0").unwrap_or(value)).ok()?.parse().ok()
}

fn flag(value: &[u8]) -> Result<bool, &'static str> {
    match value {
        b"true" | b"1" => Ok(true),
        b"false" | b"0" => Ok(false),
        _ => Err("must be true or false"),
    }
}

fn check_length(value: &[u8]) -> Result<(), &'static str> {
    if value.len() > PROPERTY_BYTES_MAX { Err("must be shorter than 64 KiB") } else { Ok(()) }
}

/// Replaces control characters, because subscribers disconnect on them.
fn text(value: &[u8]) -> Result<String, &'static str> {
    let text = String::from_utf8_lossy(value).replace(is_disallowed_in_mqtt, "\u{FFFD}");
    check_length(text.as_bytes())?;
    Ok(text)
}

fn set_qos(message: &mut Message, value: &[u8]) -> Result<(), &'static str> {
    message.qos = match number(value) {
        Some(0) => QoS::AtMostOnce,
        Some(1) => QoS::AtLeastOnce,
        Some(2) => QoS::ExactlyOnce,
        _ => return Err("must be 0, 1 or 2"),
    };
    Ok(())
}

fn set_retain(message: &mut Message, value: &[u8]) -> Result<(), &'static str> {
    message.retain = flag(value)?;
    Ok(())
}

fn set_content_type(message: &mut Message, value: &[u8]) -> Result<(), &'static str> {
    message.properties.content_type = Some(text(value)?);
    Ok(())
}

fn set_response_topic(message: &mut Message, value: &[u8]) -> Result<(), &'static str> {
    let name = text(value)?;
    topic::check_name(&name).map_err(|_| "must be a topic without wildcards")?;
    message.properties.response_topic = Some(name);
    Ok(())
}

fn set_correlation_data(message: &mut Message, value: &[u8]) -> Result<(), &'static str> {
    check_length(value)?;
    message.properties.correlation_data = Some(value.to_vec());
    Ok(())
}

fn set_expiry(message: &mut Message, value: &[u8]) -> Result<(), &'static str> {
    message.properties.expiry_s = Some(number(value).ok_or("must be from 0 to 4294967295")?);
    Ok(())
}

fn set_utf8(message: &mut Message, value: &[u8]) -> Result<(), &'static str> {
    message.properties.utf8_payload = flag(value)? && str::from_utf8(&message.payload).is_ok();
    Ok(())
}

fn set_user_properties(message: &mut Message, value: &[u8]) -> Result<(), &'static str> {
    let mut object: Map<String, Json> = serde_json::from_slice(value).map_err(|_| "must be a JSON object")?;
    object.retain(|name, value| !name.starts_with(OWN_PREFIX) && !value.is_null());

    let mut added = Vec::new();
    for (name, value) in object {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        added.push((text(name.as_bytes())?, text(value.as_bytes())?));
    }

    // The last property of a name counts, and a payload must not override one that the broker has added.
    added.append(&mut message.properties.user);
    message.properties.user = added;
    Ok(())
}
