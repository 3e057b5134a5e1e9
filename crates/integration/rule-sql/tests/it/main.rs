//! Tests of the public interface of this crate.
#![allow(clippy::unwrap_used)]

mod cases;
mod limits;

use rollcall_rule_sql::{Dialect, Input, Options, Outcome, Statement};
use rollcall_types::{ClientId, Message, MessageId, MessageProperties, QoS, Record};

fn compile(dialect: &str, sql: &str) -> Result<Statement, String> {
    let options = Options { dialect: Dialect::from_name(dialect), rule: "r", events: &[] };
    Statement::parse(sql, options).map_err(|error| format!("rejected {error}"))
}

/// Returns the records, separated by spaces, or why there are none.
fn result(dialect: &str, sql: &str, topic: &str, payload: &[u8]) -> String {
    let properties = MessageProperties { user: vec![("site".into(), "lab".into())], ..Default::default() };
    let message =
        Message { topic: topic.into(), payload: payload.into(), qos: QoS::AtLeastOnce, retain: false, properties };

    let id = MessageId::new(1_700_000_000_123, 3, 9);
    let client_id = ClientId::new("car").unwrap();
    let record = Record { id, client_id, username: "ann".into(), address: "192.0.2.1".into(), message: message.into() };
    match compile(dialect, sql).map(|rule| (rule.matches_topic(topic), rule.evaluate(&Input::new(&record)))) {
        Err(error) => error,
        Ok((false, _)) => "no from".to_owned(),
        Ok((_, Err(error))) => format!("error: {error}"),
        Ok((_, Ok(Outcome::Partial(records, error)))) => format!("{} and {error}", serde_json::Value::from(records)),
        Ok((_, Ok(Outcome::Unchanged))) => "unchanged".to_owned(),
        Ok((_, Ok(Outcome::Rejected(clause)))) => format!("no {}", clause.name()),
        Ok((_, Ok(Outcome::Records(records)))) => records.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
    }
}
