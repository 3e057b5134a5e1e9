//! Retries the records and failures of one rule with another.

use super::*;
use rollcall_resources::integration::{decode_deliverable, edit_record};
use rollcall_resources::{ResourceKind as _, RuleKind};
use rollcall_topic_cache::Versioned;
use rollcall_types::{ClientId, Message, MessageId, MessageProperties, QoS};
use serde_json::{Value, json};

const FAILING: &str = "SELECT 1 div 0 AS n FROM 't'";
const DIVIDING: &str = "FOREACH payload.all DO 10 div item AS n FROM 't'";
const EACH: &str = "FOREACH payload.all DO item AS n FROM 't'";
const PASSING: &str = "SELECT * FROM 't'";

fn rule(sql: &str) -> Value {
    json!({"sql": sql, "sinks": ["out"]})
}

fn compile(body: Value) -> Versioned<Vec<CompiledRule>> {
    RuleKind::compile(vec![("r".to_owned(), serde_json::from_value(body).unwrap())])
}

fn message() -> Record {
    let user = vec![("site".to_owned(), "7".to_owned())];
    let content_type = Some("text/plain".to_owned());
    let properties = MessageProperties { user, content_type, ..MessageProperties::default() };
    let payload = br#"{"all":[0,2,5]}"#.to_vec();
    let message = Arc::new(Message { topic: "t".to_owned(), payload, qos: QoS::AtLeastOnce, retain: true, properties });
    let id = MessageId::new(1, 2, 3);
    let client_id = ClientId::new("car").unwrap();
    Record { id, client_id, username: "fleet".into(), address: "127.0.0.1".into(), message }
}

fn context(record: &Record) -> Context<'_> {
    Context { record, node: "first", copies: 1 }
}

/// Returns the outputs, followed by the failure.
fn publish(body: Value) -> Vec<EncodedRecord> {
    let record = message();
    let rules = compile(body);
    let sinks = Sinks::new();
    let evaluation = Evaluation::new(context(&record), &rules[0], &RecordFields::new(&record).on_node("first"), None);
    let failure = evaluation.failure_reason().map(|reason| evaluation.failure_letter(reason));
    evaluation.outputs(&sinks).map(|(_, encoded)| encoded).chain(failure).collect()
}

fn retry(body: Value, stored: &EncodedRecord) -> RetriedRecord {
    plan(&compile(body), &Sinks::new(), "out", stored.clone())
}

#[test]
fn a_retry_gives_what_the_corrected_rule_would_have_given() {
    let wrong = publish(rule("SELECT 1 AS n FROM 't'")).remove(0);
    let marked = edit_record(&wrong, |message| message.properties.user.insert(0, Default::default())).unwrap();
    let everything = json!({"sql": PASSING, "dialect": "emqx", "sinks": ["out"]});
    for stored in [publish(rule(FAILING)).remove(0), wrong, marked] {
        for corrected in [rule(EACH), rule(DIVIDING), everything.clone()] {
            assert_eq!(retry(corrected.clone(), &stored).records, publish(corrected));
        }
        assert_eq!(decode_deliverable(&retry(rule(PASSING), &stored).records[0]), Ok(message()));
    }
}

#[test]
fn a_retry_repeats_no_other_element() {
    let corrected = publish(rule(EACH));
    for (stored, element) in publish(rule(DIVIDING)).iter().zip([1, 2, 0]) {
        assert_eq!(retry(rule(EACH), stored).records, corrected[element..=element]);
        for (sql, reason) in [(PASSING, "same array"), (FAILING, "division by zero")] {
            let failed = retry(rule(sql), stored);
            assert!(failed.warning.unwrap().contains(reason));
            assert_eq!(retry(rule(EACH), &failed.records[0]).records, corrected[element..=element]);
        }
    }
}

#[test]
fn a_letter_stays_with_the_new_reason_until_its_rule_has_an_output() {
    let mut letter = publish(rule(FAILING)).remove(0);
    for (body, reason) in [
        (rule("SELECT 1 mod 0 AS n FROM 't'"), "failed for this message"),
        (json!({"sql": EACH, "sinks": ["out"], "enabled": false}), "deleted or disabled"),
        (json!({"sql": EACH, "sinks": ["other"]}), "this sink"),
        (rule("SELECT * FROM 'other'"), "this topic"),
        (rule("SELECT * FROM 't' WHERE qos = 0"), "no output"),
    ] {
        let RetriedRecord { records, warning } = retry(body, &letter);
        [letter] = records.try_into().unwrap();
        assert!(warning.unwrap().contains(reason) && decode_deliverable(&letter).unwrap_err().contains(reason));
    }
    assert_eq!(retry(rule(EACH), &letter).records, publish(rule(EACH)));
}

#[test]
fn an_output_without_its_input_or_its_rule_is_sent_as_it_is() {
    let stored = publish(json!({"sql": EACH, "sinks": ["out"], "keep_input_bytes": 44}));
    assert_eq!(retry(rule(EACH), &stored[0]).warning, None);
    for (sql, reason) in [(DIVIDING, "keep_input_bytes"), ("SELECT * FROM 'other'", "this topic")] {
        let retried = retry(rule(sql), &stored[0]);
        assert!(retried.records == stored[..1] && retried.warning.unwrap().contains(reason));
    }
}

#[test]
fn each_sink_of_a_shared_record_has_its_own_rule() {
    let named = |name: &str| (name.to_owned(), serde_json::from_value(rule(PASSING)).unwrap());
    let record = message();
    let rules = RuleKind::compile(vec![named("a"), named("r")]);
    let spools = ["other", "out"].map(|name| SpoolId::Sink(name.into()));
    let stored = context(&record).encode_unchanged(&[(&rules[0], 0..1), (&rules[1], 1..2)], &spools);
    assert_eq!(retry(rule(EACH), &stored).records, publish(rule(EACH)));
}

#[test]
fn the_letter_of_oversized_outputs_gives_only_the_missing_ones() {
    let large = publish(rule(&format!("FOREACH payload.all DO '{}' AS pad FROM 't'", "x".repeat(2_000))));
    let to_sink = Retry { rules: &[], sinks: &Sinks::new(), sink: "out" };
    let mut exports: Vec<_> = large.into_iter().map(|record| to_sink.export(record)).collect();
    oversized::replace(&mut exports, &message(), 3_000);
    assert_eq!(retry(rule(EACH), &exports[3].record).records, publish(rule(EACH))[1..]);
}
