//! Decides whether a retried record of an MQTT sink is still the newest retained state of its remote topic.

use rollcall_resources::integration::{BridgedPayload, CompiledSink, RecordFields, RuleStatement};
use rollcall_types::{ClientId, Message, MessageId, Record};
use std::sync::Arc;

/// Stands for the publisher of a retained message, which the store does not know.
const UNKNOWN: &str = "$unknown";

/// Returns true if the sink would send the same for `retained`, the current message of the record's topic, for any
/// publisher and time. `rules` are those of the sink.
pub(crate) fn is_current(
    record: &Record,
    retained: Option<Message>,
    sink: &CompiledSink,
    rules: &[&RuleStatement],
) -> bool {
    let topic = record.message.topic.as_str();
    if shares_remote_topic(topic, sink, rules) {
        return false;
    }

    let render = |record: Record| sink.render(record).ok().map(|(_, _, sent)| sent.message.payload.clone());
    let Some(sent) = render(record.clone()) else { return false };
    let Some(retained) = retained else { return sent.is_empty() };
    if !has_same_properties(&record.message, &retained) {
        return false;
    }

    let Ok(client_id) = ClientId::new(UNKNOWN) else { return false };
    let current = Record {
        id: MessageId::new(0, 0, 0),
        client_id,
        username: UNKNOWN.into(),
        address: UNKNOWN.into(),
        message: Arc::new(retained),
    };

    let fields = RecordFields::new(&current);
    let has_same_output = current.message.payload == record.message.payload
        || rules.iter().filter(|rule| rule.matches_topic(topic)).any(|rule| {
            rule.evaluate(&fields).is_ok_and(|output| output.payloads().last() == Some(&record.message.payload))
        });

    has_same_output && render(Record { message: record.message.clone(), ..current.clone() }) == Some(sent)
}

/// Returns true if another local topic may have changed the remote one.
fn shares_remote_topic(topic: &str, sink: &CompiledSink, rules: &[&RuleStatement]) -> bool {
    match sink.topics_merged_with(topic) {
        Some(others) => others.iter().any(|other| rules.iter().any(|rule| rule.matches_topic(other))),
        None => rules.is_empty() || rules.iter().any(|rule| rule.filters().any(|filter| filter != topic)),
    }
}

/// Compares the properties that neither a rule nor time changes.
fn has_same_properties(one: &Message, other: &Message) -> bool {
    let one = &one.properties;
    let other = &other.properties;
    one.published_user().iter().filter(|(name, _)| name != BridgedPayload::PROPERTY).eq(other.published_user())
        && one.response_topic == other.response_topic
        && one.correlation_data == other.correlation_data
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_broker::event_message;
    use rollcall_resources::{ResourceKind as _, SinkKind, integration::encode_record};
    use serde_json::{Value, json};

    fn record_of(retried: &str) -> Record {
        Record {
            id: MessageId::new(1, 2, 3),
            client_id: ClientId::new("car").unwrap(),
            username: "".into(),
            address: "".into(),
            message: Arc::new(event_message("a/t", retried.to_owned())),
        }
    }

    fn check(sql: &str, mut sink: Value, retried: &str, retained: &str) -> bool {
        sink["type"] = "mqtt".into();
        sink["url"] = "mqtt://127.0.0.1:1".into();

        let sinks = SinkKind::compile(vec![("out".into(), serde_json::from_value(sink).unwrap())]);
        let record = record_of(retried);
        let mut flipped = record.clone();
        Arc::make_mut(&mut flipped.message).retain = !record.message.retain;
        assert_eq!(encode_record(&flipped).spool_bytes(), encode_record(&record).spool_bytes());

        let retained = (!retained.is_empty()).then(|| event_message("a/t", retained.to_owned()));
        is_current(&record, retained, &sinks["out"], &[&RuleStatement::parse(sql).unwrap()])
    }

    #[test]
    fn a_record_is_current_only_if_the_retained_message_produces_it() {
        for (outputs, retried, retained, expected) in [
            ("*", "old", "old", true),
            ("*", "old", "new", false),
            ("*", "old", "", false),
            ("*", "", "new", false),
            ("*", "", "", true),
            ("payload.a AS b", r#"{"b":1}"#, r#"{"a":1}"#, true),
            ("payload.a AS b", r#"{"b":1}"#, r#"{"a":2}"#, false),
            ("topic", r#"{"topic":"a/t"}"#, "", false),
            ("clientid", r#"{"clientid":"car"}"#, "from another client", false),
        ] {
            let sql = format!("SELECT {outputs} FROM 'a/#'");
            assert_eq!(check(&sql, json!({}), retried, retained), expected, "{retried} and {retained}");
        }
    }

    #[test]
    fn a_record_is_not_current_if_another_topic_or_publisher_may_have_replaced_it() {
        let merging = json!({"prefixes": [{"filter": "a/#", "remove": "a/", "add": "b/"}]});
        for (filter, sink, expected) in [
            ("a/#", json!({"topic": "site/${topic}/state"}), true),
            ("a/#", json!({"topic": "state"}), false),
            ("a/t", json!({"topic": "state"}), true),
            ("a/#", merging.clone(), true),
            ("+/t", merging, false),
            ("a/#", json!({"value": "is ${payload}"}), true),
            ("a/#", json!({"value": "${payload} at ${timestamp}"}), false),
        ] {
            let sql = format!("SELECT * FROM '{filter}'");
            assert_eq!(check(&sql, sink.clone(), "on", "on"), expected, "{filter} and {sink}");
        }
    }
}
