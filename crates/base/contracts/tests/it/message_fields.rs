//! Conditions over real messages, including the examples of the manual.

use rollcall_contracts::MessageFields;
use rollcall_expression::Condition;
use rollcall_types::{ClientId, Message, MessageProperties, QoS};
use std::sync::Arc;

const MANUAL: &str = include_str!("../../../../../docs/reference/expressions.md");

fn message(topic: &str, payload: impl Into<Vec<u8>>, user: &[(&str, &str)]) -> Arc<Message> {
    let user = user.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let properties = MessageProperties { user, ..MessageProperties::default() };
    Arc::new(Message { topic: topic.into(), payload: payload.into(), qos: QoS::AtLeastOnce, retain: false, properties })
}

fn passes(condition: &str, message: &Arc<Message>) -> bool {
    Condition::parse(condition).unwrap().is_true(&MessageFields::new(message, None))
}

fn payload_passes(condition: &str, payload: impl Into<Vec<u8>>) -> bool {
    passes(condition, &message("t", payload, &[]))
}

#[test]
fn the_examples_of_the_manual_give_the_results_that_it_states() {
    let (_, section) = MANUAL.split_once("### Examples").unwrap();
    let (section, _) = section.split_once("###").unwrap();
    let payload = section.lines().find(|line| line.starts_with('{')).unwrap();
    let message = message("plant/3/temp", payload, &[("region", "eu"), ("level", "10"), ("trace-id", "a_1")]);
    let publisher = ClientId::new("sensor-7").unwrap();
    let fields = MessageFields::new(&message, Some(&publisher));
    let rows: Vec<_> = section.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | ")).collect();
    assert!(rows.len() > 20, "the table was not found");

    for (text, expected) in rows {
        let result = match Condition::parse(text) {
            Err(error) => error.to_string(),
            Ok(condition) if condition.is_true(&fields) => "TRUE".into(),
            Ok(_) if Condition::parse(&format!("NOT ({text})")).unwrap().is_true(&fields) => "FALSE".into(),
            Ok(_) => "NULL".into(),
        };
        assert_eq!(format!("{result} |"), expected, "{text}");
    }
}

#[test]
fn each_construct_that_tdmq_documents_selects_messages() {
    let wanted = message("sensor/1/temp", r#"{"temp": 31}"#, &[("type", "Alarm")]);
    let other = message("sensor/1/rpm", r#"{"temp": -3}"#, &[]);
    for condition in [
        "topic LIKE 'sensor/%/temp'",
        "payload.temp > 30 AND qos = 1",
        "NOT (type IS NULL) OR payload.temp >= 0",
        "LOWER(type) IN ('alarm', 'fault')",
        "UPPER(COALESCE(type, 'none')) != 'NONE'",
        "LENGTH(topic) > 12",
        "CASE WHEN ABS(payload.temp) <= 5 THEN 'normal' ELSE 'high' END = 'high'",
    ] {
        assert!(passes(condition, &wanted) && !passes(condition, &other), "{condition}");
    }
}

#[test]
fn the_last_user_property_of_a_name_counts_among_few_and_among_many() {
    for filler in [0, 1_000] {
        let mut user = vec![("a.b", "1"), ("z", "1"), ("clientid", "forged"), ("a", "1"), ("a.b", "2"), ("a", "3")];
        user.splice(2..2, std::iter::repeat_n(("m", "0"), filler));
        let message = message("t", "", &user);
        assert!(passes("a.b = 2 AND \"a.b\" = 2 AND a = 3 AND z = 1", &message));
        assert!(passes("COALESCE(A, a.c, b, zz, a[0], clientid) IS NULL", &message));
    }
}

#[test]
fn json_integers_are_exact_and_a_byte_order_mark_is_ignored() {
    let payload = "\u{FEFF}[18446744073709551615, -9223372036854775807]";
    assert!(payload_passes("payload[0] = 18446744073709551615 AND payload[1] > -9223372036854775808", payload));
    assert!(payload_passes("payload[2] IS NULL AND payload.a IS NULL", payload));
    assert!(payload_passes("payload > 20", "21.5"));
}

#[test]
fn a_payload_that_is_binary_invalid_too_deep_or_too_large_has_null_fields() {
    assert!(payload_passes("payload IS NULL AND payload[0] IS NULL AND payload IS NULL", *b"[\"\xff\"]"));
    assert!(payload_passes("payload[0] IS NULL AND payload = '[1,'", "[1,"));

    let nested = |depth: usize| format!("{}1{}", "[".repeat(depth), "]".repeat(depth));
    assert!(payload_passes("payload[0] IS NOT NULL", nested(127)));
    assert!(payload_passes("payload[0] IS NULL", nested(128)));
    assert!(payload_passes("payload[0] IS NULL", nested(100_000)));

    let padded = |bytes: usize| format!("[1]{}", " ".repeat(bytes - 3));
    assert!(payload_passes("payload[0] = 1", padded(1 << 20)));
    assert!(payload_passes("payload[0] IS NULL AND payload LIKE '[1]%'", padded((1 << 20) + 1)));
}

#[test]
fn only_a_rejection_that_read_oversized_json_is_undecided() {
    let json = format!(r#"{{"a":1,"b":"{}"}}"#, "x".repeat(1 << 20));
    let binary = "x".repeat(2 << 20);
    for (payload, text, exceeds) in [
        (&json, "payload.a = 1", true),
        (&json, "payload.a = 1 OR qos = 1", false),
        (&json, "qos = 2", false),
        (&binary, "payload.a = 1", false),
    ] {
        let message = message("t", payload.as_str(), &[]);
        let fields = MessageFields::new(&message, None);
        assert_eq!(fields.satisfies(&Condition::parse(text).unwrap()).is_none(), exceeds, "{text}");
    }
}
