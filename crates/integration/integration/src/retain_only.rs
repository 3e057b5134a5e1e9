//! Marks a republished message that its subscribers have received, so that the retry of its dead letter only retains it.

use rollcall_resources::integration::edit_record;
use rollcall_types::{EncodedRecord, Message, Record};
use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

/// Stored dead letters are recognized by this start of their reason.
const NOT_RETAINED: &str = "published, but not retained: a limit on retained messages is reached; fingerprint ";
/// Holds the fingerprint. No client can send this name (MQTT-1.5.4-2).
const PROPERTY: &str = "\0published";

/// If a release changes the algorithm, a retry only publishes the message again.
fn fingerprint(rendered: &Record) -> String {
    let mut hasher = DefaultHasher::new();
    (rendered.id, &rendered.message.topic, &rendered.message.payload).hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

pub(crate) fn reason(rendered: &Record) -> String {
    format!("{NOT_RETAINED}{}", fingerprint(rendered))
}

pub(crate) fn mark(message: &mut Message, fingerprint: String) {
    message.properties.user.retain(|(name, _)| name != PROPERTY);
    message.properties.user.insert(0, (PROPERTY.to_owned(), fingerprint));
}

/// Marks a retried record if the reason of its letter shows that it was published.
pub(crate) fn mark_retried(retried: &mut EncodedRecord, reason: &str) {
    if let Some(fingerprint) = reason.strip_prefix(NOT_RETAINED)
        && let Some(marked) = edit_record(retried, |message| mark(message, fingerprint.to_owned()))
    {
        *retried = marked;
    }
}

pub(crate) fn take(record: &mut Record) -> Option<String> {
    let position = record.message.properties.user.iter().position(|(name, _)| name == PROPERTY)?;
    Some(Arc::make_mut(&mut record.message).properties.user.remove(position).1)
}

/// Removes the mark. Returns true if there was one, and no edit of the rule or the sink has changed the message since.
pub(crate) fn take_is_published(rendered: &mut Record) -> bool {
    take(rendered).is_some_and(|published| published == fingerprint(rendered))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_resources::integration::{decode_deliverable, encode_record};
    use rollcall_types::{ClientId, MessageId, MessageProperties, QoS};

    fn record(topic: &str, payload: &str) -> Record {
        let topic = topic.to_owned();
        let properties = MessageProperties::default();
        let message =
            Arc::new(Message { topic, payload: payload.into(), qos: QoS::ExactlyOnce, retain: true, properties });
        let id = MessageId::new(1, 2, 3);
        let client_id = ClientId::new("car").unwrap();
        Record { id, client_id, username: "".into(), address: "".into(), message }
    }

    #[test]
    fn only_the_same_topic_and_payload_count_as_published() {
        let limit = &*reason(&record("t", "old"));
        for (reason, topic, payload, expected) in [
            (limit, "t", "old", true),
            (limit, "t", "new", false),
            (limit, "u", "old", false),
            ("invalid", "t", "old", false),
        ] {
            let mut encoded = encode_record(&record(topic, payload));
            (0..2).for_each(|_| mark_retried(&mut encoded, reason));
            let mut retried = decode_deliverable(&encoded).unwrap();
            assert_eq!((take_is_published(&mut retried), retried), (expected, record(topic, payload)));
        }
    }
}
