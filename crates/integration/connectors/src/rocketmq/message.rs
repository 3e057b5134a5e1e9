//! Converts between records and RocketMQ messages.

use super::{
    compression::decompress,
    protocol::{self, Message, Resource, SystemProperties},
};
use bytes::Bytes;
use rollcall_resources::integration::{SinkRecord, SourceRecord, VIA_PROPERTY};
use rollcall_types::MessageProperties;
use sha1::{Digest as _, Sha1};
use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

/// RocketMQ rejects an empty body. This property marks a body that stands for an empty payload.
const EMPTY_PROPERTY: &str = "rollcall-empty-payload";
const EMPTY_BODY: &[u8] = b"\0";
/// Separates a repeated property name from its number.
const REPEAT_SEPARATOR: char = '#';
/// The proxy's default limit.
const GROUP_BYTES_MAX: usize = 63;
const KEY_BYTES_MAX: usize = 255;

pub(super) fn encode(record: &SinkRecord, topic: Option<Resource>, is_fifo: bool) -> Message {
    let mut properties = properties(record);
    let mut body = Bytes::copy_from_slice(&record.record.message.payload);
    if body.is_empty() {
        body = Bytes::from_static(EMPTY_BODY);
        properties.insert(EMPTY_PROPERTY.to_owned(), "true".to_owned());
    }

    let system = SystemProperties {
        keys: if record.key.is_empty() { Vec::new() } else { vec![key_or_hash(&record.key, KEY_BYTES_MAX)] },
        message_id: record.record.id.to_string(),
        body_encoding: protocol::ENCODING_IDENTITY,
        message_type: if is_fifo { protocol::TYPE_FIFO } else { protocol::TYPE_NORMAL },
        born_at: Some(Duration::from_millis(record.record.id.time().unix_ms()).into()),
        message_group: if is_fifo { key_or_hash(&record.key, GROUP_BYTES_MAX) } else { String::new() },
        ..SystemProperties::default()
    };

    Message { topic, properties, system: Some(system), body }
}

/// Replaces a key that RocketMQ would reject with its hash, which keeps the order per key.
fn key_or_hash(key: &str, bytes_max: usize) -> String {
    if key.len() <= bytes_max && !key.trim().is_empty() && !key.contains(char::is_control) {
        return key.to_owned();
    }

    format!("sha1-{}", hex::encode(Sha1::digest(key)))
}

fn properties(record: &SinkRecord) -> BTreeMap<String, String> {
    let mut properties = BTreeMap::new();
    let mut repeats = HashMap::new();

    // RocketMQ does not store an empty value.
    for (name, value) in record.headers().iter().filter(|(_, value)| !value.is_empty()) {
        let prefix = if is_system_name(name) { "user-" } else { "" };
        let name = format!("{prefix}{}", without_controls(name));
        let mut unique = name.clone();
        while properties.contains_key(&unique) {
            let number = repeats.entry(name.clone()).or_insert(1_usize);
            *number += 1;
            unique = format!("{name}{REPEAT_SEPARATOR}{number}");
        }

        properties.insert(unique, without_controls(value));
    }

    properties
}

/// Returns true if RocketMQ might interpret a property. The proxy rejects only some of these names, and each release adds
/// more, so this matches their form.
fn is_system_name(name: &str) -> bool {
    name.starts_with('_') || name.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_lowercase())
}

/// RocketMQ separates properties with U+0001 and U+0002, and the proxy rejects all control characters.
fn without_controls(text: &str) -> String {
    text.replace(char::is_control, "\u{FFFD}")
}

pub(super) fn decode(message: Message) -> SourceRecord {
    let Message { topic, mut properties, system, body } = message;
    let topic = topic.unwrap_or_default().name;
    let system = system.unwrap_or_default();
    let payload = if properties.remove(EMPTY_PROPERTY).is_some() && body == EMPTY_BODY {
        Vec::new()
    } else if system.body_encoding == protocol::ENCODING_COMPRESSED {
        decompress(&body).unwrap_or_else(|| {
            tracing::warn!(
                topic,
                id = system.message_id,
                "cannot decompress a RocketMQ message; publishing it as it is"
            );
            body.into()
        })
    } else {
        body.into()
    };

    // The proxy passes on some of its own properties.
    properties.retain(|name, value| !name.starts_with("__") && !name.contains('\0') && !value.contains('\0'));

    // Loop detection needs every sink that the message has passed.
    let user = properties.into_iter().map(|(name, value)| match name.split_once(REPEAT_SEPARATOR) {
        Some((VIA_PROPERTY, _)) => (VIA_PROPERTY.to_owned(), value),
        _ => (name, value),
    });

    SourceRecord {
        topic,
        key: if system.message_group.is_empty() { system.keys.join(" ") } else { system.message_group },
        payload,
        properties: MessageProperties { user: user.collect(), ..MessageProperties::default() },
        ..SourceRecord::default()
    }
}
