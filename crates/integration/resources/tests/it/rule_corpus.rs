//! Runs the statements of `rule-corpus.json`, which come from public EMQX and AWS pages, as `rules test` does.

use crate::integration::{output, record};
use rollcall_resources::integration::{RuleDialect, RuleOutput, RuleStatement, sample_topic, test_statement};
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
    /// A part of the error or warning that names why the result is not the expected one.
    notice: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Sample {
    topic: Option<String>,
    payload: String,
    client_id: Option<String>,
    username: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Expected {
    /// The string `<any>` stands for any value.
    Records(Value),
    NoMatch(String),
}

fn cases(part: &str) -> Vec<Case> {
    let corpus: Value = serde_json::from_slice(&std::fs::read("tests/rule-corpus.json").unwrap()).unwrap();
    Vec::<Case>::deserialize(&corpus[part]).unwrap()
}

/// If the result is not the expected one, returns the error or the warnings that the user gets.
fn run(Case { sql, input, expected, .. }: &Case, dialect: Option<RuleDialect>) -> Result<(), String> {
    let statement = RuleStatement::compile(sql, dialect, "").map_err(|error| error.to_string())?;
    let topic = input.topic.clone().unwrap_or_else(|| sample_topic(&statement));
    let mut sample = record(&topic, input.payload.as_str());
    sample.client_id = ClientId::new(input.client_id.as_deref().unwrap_or("sample")).unwrap();
    sample.username = input.username.as_str().into();

    let mut result =
        test_statement(&statement, sample, input.client_id.is_some()).map_err(|error| error.to_string())?;
    if result.rejected_by.is_none() && result.records.is_empty() {
        result.records.push(serde_json::from_str(result.event.as_ref().unwrap_or(&input.payload)).unwrap());
    }

    let is_right = match expected {
        Expected::Records(records) => agrees(records, &Value::Array(result.records)),
        Expected::NoMatch(clause) => result.rejected_by == Some(clause.as_str()),
    };

    if is_right { Ok(()) } else { Err(result.warnings.into_iter().map(|warning| warning.message).collect()) }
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
fn at_least_32_of_40_public_statements_give_their_documented_result_and_none_silently_another() {
    let threads = cases("threads");
    let mut right = 0;
    for case in &threads {
        match (run(case, Some(case.dialect)), &case.notice) {
            (Ok(()), None) => right += 1,
            (Err(found), Some(notice)) if found.contains(notice.as_str()) => {}
            (found, _) => panic!("{}: {}: {found:?}", case.source, case.sql),
        }
    }
    assert!(threads.len() == 40 && right >= 32, "{right} of {}", threads.len());
}

#[test]
fn a_public_statement_without_its_dialect_gives_the_same_result_or_asks_for_one() {
    for case in cases("threads") {
        let is_explained = |found: String| found.contains("dialect") || found.contains("is not supported");
        assert!(run(&case, None).err().is_none_or(is_explained), "{}: {}", case.source, case.sql);
    }
}

#[test]
fn statements_of_the_manuals_give_their_documented_result() {
    for case in cases("manuals") {
        assert_eq!(run(&case, Some(case.dialect)), Ok(()), "{}: {}", case.source, case.sql);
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
    assert!(ids[0] == message.id && ids[0] != ids[1] && ids[1] != ids[2] && ids[2].time() == message.id.time());
}

#[test]
fn a_test_reports_what_the_statement_could_not_read_in_its_sample() {
    for (sql, payload, code) in [
        ("SELECT payload.a AS a FROM 't'", "{a:1}", "invalid_json"),
        ("SELECT payload.a AS a FROM 't'", r#"{"a":89860012345678901234}"#, "dialect_not_named"),
        ("FOREACH payload DO 1 div item AS n FROM 't'", "[0,1]", "element_failed"),
    ] {
        let result = test_statement(&RuleStatement::parse(sql).unwrap(), record("t", payload), true).unwrap();
        assert_eq!(Vec::from_iter(result.warnings.iter().map(|warning| warning.code)), [code], "{payload}");
    }
}
