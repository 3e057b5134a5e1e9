//! Marks a republished message that its subscribers have received, so that the retry of its dead letter only retains it.

use rollcall_resources::integration::{DeadLetter, decode_deliverable, edit_record};
use rollcall_types::{EncodedRecord, Message, Record};
use std::sync::Arc;

/// Stored dead letters are recognized by this reason.
pub(crate) const NOT_RETAINED: &str = "published, but not retained: a limit on retained messages is reached";
/// No client can send this name (MQTT-1.5.4-2).
const PROPERTY: &str = "\0published";

fn is_marked(message: &Message) -> bool {
    message.properties.user.iter().any(|(name, _)| name == PROPERTY)
}

pub(crate) fn mark(message: &mut Message) {
    if !is_marked(message) {
        message.properties.user.insert(0, (PROPERTY.to_owned(), String::new()));
    }
}

/// Removes the mark, and returns true if there was one.
pub(crate) fn take(record: &mut Record) -> bool {
    let was_marked = is_marked(&record.message);
    if was_marked {
        Arc::make_mut(&mut record.message).properties.user.retain(|(name, _)| name != PROPERTY);
    }
    was_marked
}

/// Returns the letter's record if it was published.
pub(crate) fn published(letter: &DeadLetter) -> Option<Record> {
    (letter.reason == NOT_RETAINED).then(|| decode_deliverable(&letter.record).ok())?
}

/// Marks the retried record, unless a corrected rule has changed it.
pub(crate) fn mark_if_same(retried: &mut EncodedRecord, published: &Record) {
    let is_same = |record: Record| record.id == published.id && record.message.payload == published.message.payload;
    if decode_deliverable(retried).is_ok_and(is_same)
        && let Some(marked) = edit_record(retried, mark)
    {
        *retried = marked;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_resources::integration::encode_record;
    use rollcall_types::{ClientId, MessageId, MessageProperties, QoS};

    fn record(payload: &str) -> Record {
        let (topic, properties) = ("t".to_owned(), MessageProperties::default());
        let message =
            Arc::new(Message { topic, payload: payload.into(), qos: QoS::ExactlyOnce, retain: true, properties });
        let (id, client_id) = (MessageId::new(1, 2, 3), ClientId::new("car").unwrap());
        Record { id, client_id, username: "".into(), address: "".into(), message }
    }

    #[test]
    fn only_an_output_that_subscribers_have_received_is_marked() {
        let letter =
            |reason: &str| DeadLetter { failed_at_ms: 0, reason: reason.into(), record: encode_record(&record("old")) };
        assert_eq!(published(&letter("invalid topic")), None);
        for (payload, expected) in [("old", true), ("new", false)] {
            let mut encoded = encode_record(&record(payload));
            mark_if_same(&mut encoded, &published(&letter(NOT_RETAINED)).unwrap());
            let mut retried = decode_deliverable(&encoded).unwrap();
            assert_eq!((take(&mut retried), retried), (expected, record(payload)));
        }
    }
}
