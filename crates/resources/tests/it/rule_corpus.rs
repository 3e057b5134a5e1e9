//! Runs the statements of `rule-corpus.json`, which come from public EMQX and AWS pages, as `rules test` does.

use crate::integration::{output, record};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_resources::integration::{RuleDialect, RuleOutput, RuleStatement, sample_topic, test_statement};
use rollcall_resources::{ResourceKind, RuleKind};
use rollcall_types::ClientId;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    source: String,
    dialect: RuleDialect,
    sql: String,
    #[serde(default)]
    input: Sample,
    expected: Expected,
    /// The code of a warning that the statement must get.
    warning: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Sample {
    topic: Option<String>,
    payload: String,
    payload_base64: Option<String>,
    client_id: Option<String>,
    username: String,
    user_properties: Vec<(String, String)>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Expected {
    /// The string `<any>` stands for any value.
    Records(Value),
    Unchanged,
    NoMatch(String),
    /// A part of the error about the statement.
    Rejected(String),
    /// A part of the error about the message.
    Failed(String),
}

fn run(Case { dialect, sql, input, warning, .. }: &Case) -> Expected {
    let statement = match RuleStatement::compile(sql, Some(*dialect), "") {
        Ok(statement) => statement,
        Err(error) => return Expected::Rejected(error.to_string()),
    };
    assert!(warning.as_ref().is_none_or(|code| statement.warnings().iter().any(|one| one.code == code)), "{sql}");
    let binary = input.payload_base64.as_ref().map(|text| STANDARD.decode(text).unwrap());
    let topic = input.topic.clone().unwrap_or_else(|| sample_topic(&statement));
    let mut sample = record(&topic, binary.unwrap_or_else(|| input.payload.clone().into_bytes()));
    sample.client_id = ClientId::new(input.client_id.as_deref().unwrap_or("sample")).unwrap();
    sample.username = input.username.as_str().into();
    std::sync::Arc::make_mut(&mut sample.message).properties.user.clone_from(&input.user_properties);
    match test_statement(&statement, sample, input.client_id.is_some()).map(|one| (one.rejected_by, one.records)) {
        Err(error) => Expected::Failed(error.to_string()),
        Ok((Some(clause), _)) => Expected::NoMatch(clause.to_owned()),
        Ok((None, records)) if records.is_empty() => Expected::Unchanged,
        Ok((None, records)) => Expected::Records(records.into()),
    }
}

fn agrees(expected: &Value, found: &Value) -> bool {
    match (expected, found) {
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| agrees(a, b)),
        (Value::Object(a), Value::Object(b)) => {
            a.keys().eq(b.keys()) && a.iter().all(|(key, one)| agrees(one, &b[key]))
        }
        // serde_json may round the last bit when it parses the expected number.
        (Value::Number(a), Value::Number(b)) if a.is_f64() || b.is_f64() => {
            a.as_f64().unwrap().to_bits().abs_diff(b.as_f64().unwrap().to_bits()) <= 1
        }
        _ => expected == "<any>" || expected == found,
    }
}

#[test]
fn public_statements_give_their_documented_result_or_are_rejected_by_name() {
    let corpus: Value = serde_json::from_slice(&std::fs::read("tests/rule-corpus.json").unwrap()).unwrap();
    let cases = Vec::<Case>::deserialize(&corpus["cases"]).unwrap();
    let mut wrong = Vec::new();
    for case in &cases {
        match (&case.expected, &run(case)) {
            (Expected::Unchanged, Expected::Unchanged) => {}
            (Expected::Records(expected), Expected::Records(found)) if agrees(expected, found) => {}
            (Expected::NoMatch(part), Expected::NoMatch(found))
            | (Expected::Rejected(part), Expected::Rejected(found))
            | (Expected::Failed(part), Expected::Failed(found))
                if found.contains(part.as_str()) => {}
            (expected, found) => {
                wrong.push(format!("{}\n{}\nexpected {expected:?}\nfound {found:?}", case.source, case.sql))
            }
        }
    }
    assert!(!cases.is_empty() && wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn only_a_dialect_or_new_syntax_needs_format_8() {
    for (sql, dialect, format) in [
        ("SELECT UPPER(payload.a[0]) AS a FROM 't' WHERE qos > -1;", None, 7),
        ("SELECT * FROM 't'", Some("rollcall"), 8),
        ("SELECT qos + 1 AS a FROM 't'", None, 8),
        ("SELECT * FROM 't' -- all", None, 8),
        ("SELECT * FROM '$events/client/connected'", None, 8),
    ] {
        let rule = serde_json::from_value(json!({"sql": sql, "dialect": dialect, "sinks": ["a"]})).unwrap();
        assert_eq!(RuleKind::format_version(&rule), format, "{sql}");
        assert_eq!(json!(rule).get("dialect").is_some(), dialect.is_some());
    }
}

#[test]
fn each_element_of_foreach_is_a_record_with_its_own_id() {
    let message = record("t", "[1,2]");
    assert_eq!(
        output("FOREACH payload DO VALUE item FROM 't'", &message),
        RuleOutput::Values(vec![json!(1), json!(2)])
    );
    let ids = [0, 1, 2].map(|index| message.id.of_record(index));
    assert!(ids[0] == message.id && ids[0] != ids[1] && ids[1] != ids[2] && ids[2].unix_ms() == message.id.unix_ms());
}
