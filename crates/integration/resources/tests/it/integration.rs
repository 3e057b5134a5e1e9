//! Rules and sink templates over records, and the stored form of records.

use rollcall_resources::integration::{
    DeadLetter, Elements, Provenance, RecordFields, RuleInput, RuleOutput, RuleStatement, SourceDeadLetter,
    SourceRecord, decode_record, edit_record, encode_record, record_stamp, stamp_record,
};
use rollcall_resources::{ResourceKind, ResourceWrite, SinkKind, SourceKind};
use rollcall_test_stored_bytes::stored_in;
use rollcall_types::{
    ClientId, ClusterTime, EncodedRecord, Message, MessageId, MessageProperties, QoS, Record, RetainedVersion,
};
use serde_json::{Value, json};
use std::sync::Arc;

pub(crate) fn record(topic: &str, payload: impl Into<Vec<u8>>) -> Record {
    let properties = MessageProperties { user: vec![("username".into(), "forged".into())], ..Default::default() };
    let message =
        Message { topic: topic.into(), payload: payload.into(), qos: QoS::AtLeastOnce, retain: false, properties };
    Record {
        id: MessageId::new(1_700_000_000_123, 3, 9),
        client_id: ClientId::new("car").unwrap(),
        username: "".into(),
        address: "192.0.2.1".into(),
        message: Arc::new(message),
    }
}

pub(crate) fn output(sql: &str, record: &Record) -> RuleOutput {
    RuleStatement::parse(sql).unwrap().evaluate(&RecordFields::new(record)).unwrap()
}

fn selected(list: &str, record: &Record) -> Value {
    let RuleOutput::Json(fields) = output(&format!("SELECT {list} FROM '#'"), record) else { panic!("{list}") };
    fields.into()
}

#[test]
fn a_rule_filters_by_topic_and_condition() {
    let sql = "select * from 'a/+', \"b/#\" where payload.t > 30;";
    let statement = RuleStatement::parse(sql).unwrap();
    assert_eq!(["a/1", "b/1/2", "c"].map(|topic| statement.matches_topic(topic)), [true, true, false]);
    let outputs = [r#"{"t":31}"#, r#"{"t":30}"#, "not JSON"].map(|payload| output(sql, &record("a/1", payload)));
    assert_eq!(outputs, [RuleOutput::Unchanged, RuleOutput::Filtered, RuleOutput::Filtered]);
}

#[test]
fn a_rule_selects_nested_values_and_the_envelope() {
    let fields =
        selected("payload.o AS o, payload.t > 30 AS hot, timestamp, peerhost", &record("t", r#"{"t":31,"o":[1]}"#));
    assert_eq!(fields, json!({"o": [1], "hot": true, "timestamp": 1_700_000_000_123_u64, "peerhost": "192.0.2.1"}));
}

#[test]
fn a_binary_payload_is_selected_as_base64() {
    assert_eq!(selected("payload", &record("t", [0xff, 0])), json!({"payload": "/wA=", "payload_encoding": "base64"}));
}

#[test]
fn a_user_property_cannot_stand_in_for_the_username() {
    assert_eq!(selected("username", &record("t", "")), json!({"username": null}));
}

#[test]
fn an_invalid_statement_is_rejected_with_its_position() {
    let cases = [
        ("* FROM 't'", 1),
        ("SELECT * 't'", 10),
        ("SELECT * FROM t", 15),
        ("SELECT * FROM 't', 'a/#/b'", 20),
        ("SELECT * FROM '$share/g/t'", 15),
        ("SELECT * FROM '$events/+', '$events/client_conected'", 28),
        ("SELECT * FROM 't' LIMIT 1", 19),
        ("SELECT * FROM 't' WHERE", 24),
    ];

    for (sql, position) in cases {
        let error = RuleStatement::parse(sql).err().unwrap().to_string();
        assert!(error.contains(&format!("position {position}:")), "{sql}: {error}");
    }
}

#[test]
fn a_payload_cannot_change_the_structure_of_a_json_template() {
    let value =
        r#"{"text": "\"${payload.msg}\" ${payload.o}${payload.none}", "msg": ${payload.msg}, "none": ${payload.none}}"#;
    let sink = serde_json::from_value(json!({"type": "http", "url": "http://a/", "value": value})).unwrap();
    let message = "\",\n\"forged\": \"";
    let payload = json!({"msg": message, "o": {"a": 1}}).to_string();
    let (_, _, rendered) = SinkKind::compile(vec![("s".into(), sink)])["s"].render(record("t", payload)).unwrap();
    let expected = json!({"text": format!("\"{message}\" {{\"a\":1}}"), "msg": message, "none": null});
    assert_eq!(serde_json::from_slice::<Value>(&rendered.message.payload).unwrap(), expected);
}

#[test]
fn a_template_keeps_the_digits_of_a_long_integer() {
    for (value, expected) in [
        ("sim/${payload.ids[0]}", "sim/89860012345678901234"),
        (r#"{"a":${payload.ids}}"#, r#"{"a":["89860012345678901234",1]}"#),
    ] {
        let sink = serde_json::from_value(json!({"type": "http", "url": "http://a/", "value": value})).unwrap();
        let message = record("t", r#"{"ids":[89860012345678901234,1]}"#);
        let (_, _, rendered) = SinkKind::compile(vec![("s".into(), sink)])["s"].render(message).unwrap();
        assert_eq!(rendered.message.payload, expected.as_bytes());
    }
}

#[test]
fn a_sink_topic_that_can_never_be_valid_is_rejected() {
    for sink in [
        json!({"type": "kafka", "bootstrap_servers": ["a:1"], "topic": "a/${clientid}"}),
        json!({"type": "rocketmq", "endpoint": "a:1", "topic": "a.b"}),
        json!({"type": "mqtt", "url": "mqtt://a", "topic": "a/#"}),
    ] {
        assert_eq!(SinkKind::validate(&serde_json::from_value(sink).unwrap()).unwrap_err().field, "topic");
    }
}

fn kafka_source() -> Value {
    json!({"type": "kafka", "bootstrap_servers": ["a:1"], "topics": ["t"], "topic": "${key}"})
}

#[test]
fn a_source_publishes_no_character_that_makes_subscribers_disconnect() {
    let sources = SourceKind::compile(vec![("s".into(), serde_json::from_value(kafka_source()).unwrap())]);
    let properties = MessageProperties { user: vec![("trace".into(), "a\nb".into())], ..Default::default() };
    let convert = |key: &str| {
        sources["s"].message(SourceRecord { key: key.into(), properties: properties.clone(), ..Default::default() })
    };
    assert_eq!(convert("k").unwrap().properties.user[0].1, "a\u{FFFD}b");
    assert!(convert("k\n").unwrap_err().contains("control character"));
}

#[test]
fn a_source_keeps_its_default_consumer_group_in_a_restored_cluster() {
    let group = |stored: Value| {
        let mut body = kafka_source().as_object().unwrap().clone();
        let write = ResourceWrite { name: "in", cluster_id: "bb", now_ms: 0, stored: stored.as_object().unwrap() };
        SourceKind::complete(&mut body, &write);
        body["group_id"].clone()
    };
    assert_eq!(group(json!({})), "rollcall-bb-in");
    assert_eq!(group(json!({"group_id": "rollcall-aa-in"})), "rollcall-aa-in");
    assert_eq!(group(json!({"group_id": "explicit"})), "rollcall-bb-in");
}

#[test]
fn records_and_dead_letters_keep_their_bytes() {
    let record = record("a/1", [0xff, 0]);
    let letter = DeadLetter { failed_at_ms: 1_700_000_000_456, reason: "400".into(), record: encode_record(&record) };
    let present = [("record", letter.record.0.clone()), ("dead letter", letter.encode().0)];
    let stored: Vec<_> = stored_in(7, "records", &present).into_iter().map(EncodedRecord).collect();
    assert_eq!(stored, [letter.record.clone(), letter.encode()]);
    assert_eq!((decode_record(&stored[0]), DeadLetter::decode(&stored[1])), (Some(record), Some(letter)));
}

#[test]
fn a_provenance_keeps_its_bytes_and_leaves_the_record_readable() {
    let record = record("a/1", [0xff, 0]);
    let kept = RuleInput::Kept { payload: b"in", utf8_payload: true, content_type: Some("c") };
    let all = [RuleInput::Record, kept, RuleInput::NotKept].map(|input| Provenance {
        rule: "r",
        fingerprint: 300,
        sinks: vec!["out".into()],
        node: "n",
        copies: 2,
        user_properties: 1,
        elements: Some(Elements { array_length: 5, indexes: vec![3] }),
        input,
    });

    let encoded = all.iter().fold(encode_record(&record), |encoded, one| one.append_to(encoded));
    assert_eq!(stored_in(8, "provenance", &[("record", encoded.0.clone())])[0], encoded.0);

    let mut stamped = encoded.clone();
    stamp_record(&mut stamped, ClusterTime(300));
    assert_eq!(stored_in(9, "stamped-record", &[("record", stamped.0.clone())])[0], stamped.0);

    for (encoded, stamp) in [(encoded, None), (stamped, Some(ClusterTime(300)))] {
        assert!(Provenance::read_all(&encoded).eq(all.clone()));
        assert_eq!((decode_record(&encoded).as_ref(), record_stamp(&encoded)), (Some(&record), stamp));
        assert_eq!(edit_record(&encoded, |_| {}), Some(encoded));
    }
}

fn source_letter(payload: Vec<u8>) -> SourceDeadLetter {
    let properties = MessageProperties { expiry_s: Some(60), ..Default::default() };
    let topic = "t".into();
    let key = "#".into();
    let qos = Some(QoS::AtLeastOnce);
    let offset = Some((2, 300));
    let record = SourceRecord { topic, key, payload, qos, retain: true, properties, offset, retained_version: None };
    SourceDeadLetter { failed_at_ms: 1_000, reason: "wildcard".into(), record, is_truncated: false }
}

#[test]
fn the_dead_letter_of_a_source_keeps_its_bytes() {
    let letter = source_letter(vec![0xff, 0]);
    let encoded = letter.clone().encode();
    assert_eq!(stored_in(8, "source-dead-letter", &[("dead letter", encoded.0.clone())])[0], encoded.0);
    assert_eq!(SourceDeadLetter::decode(&encoded), Some(letter));
}

#[test]
fn a_retained_dead_letter_keeps_its_version() {
    let mut letter = source_letter(vec![1]);
    letter.record.retained_version = Some(RetainedVersion { generation: 300, position: 2 });
    let encoded = letter.clone().encode();
    assert_eq!(stored_in(8, "retained-source-dead-letter", &[("dead letter", encoded.0.clone())])[0], encoded.0);
    assert_eq!(SourceDeadLetter::retry(encoded, 0).unwrap(), letter.record);
}

#[test]
fn a_source_retries_neither_an_expired_nor_a_truncated_record() {
    let mut stamped = source_letter(vec![1]).encode();
    stamp_record(&mut stamped, ClusterTime(1_000));

    let retry = |now_ms: u64| SourceDeadLetter::retry(stamped.clone(), now_ms - 1_000);
    assert_eq!(record_stamp(&retry(61_000).unwrap_err()), Some(ClusterTime(1_000)));
    assert_eq!(retry(21_000).unwrap().properties.expiry_s, Some(40));
    assert!(SourceDeadLetter::decode(&retry(61_000).unwrap_err()).unwrap().reason.contains("expired"));

    let mut huge = source_letter(vec![0; 1 << 16]);
    huge.record.key = "€".repeat(6 << 20);
    assert!(SourceDeadLetter::retry(huge.encode(), 1_000).unwrap_err().0.len() < 1 << 14);
}
