//! What the names in a rule mean, and the warnings about those that mean something unexpected.

use crate::integration::{output, record};
use rollcall_resources::integration::{RecordFields, RuleError, RuleOutput, RuleStatement};
use rollcall_types::Record;
use serde_json::{Value, json};
use std::sync::Arc;

const DISCONNECTED: &str = "$events/client_disconnected";
const SUBSCRIBED: &str = "$events/session_subscribed";

/// Returns null if the record is filtered.
fn result(sql: &str, record: &Record) -> Value {
    if let RuleOutput::Json(fields) = output(sql, record) { fields.into() } else { Value::Null }
}

fn warnings(sql: &str) -> Vec<&'static str> {
    RuleStatement::parse(sql).unwrap().warnings().iter().map(|warning| warning.code).collect()
}

#[test]
fn a_where_clause_can_use_an_alias() {
    for sql in [
        "SELECT payload.level AS fill FROM 't' WHERE fill < 10",
        "SELECT payload AS body FROM 't' WHERE body.level < 10",
        "SELECT ABS(payload.level) < 10 AS low FROM 't' WHERE low",
    ] {
        let matches = [5, 50].map(|level| result(sql, &record("t", json!({"level": level}).to_string())).is_object());
        assert_eq!((matches, warnings(sql)), ([true, false], vec![]), "{sql}");
    }
}

#[test]
fn an_alias_hides_neither_a_user_property_nor_a_built_in_name() {
    let mut record = record("t", r#"{"a":"payload"}"#);
    Arc::make_mut(&mut record.message).properties.user.push(("site".into(), "property".into()));
    for sql in [
        "SELECT payload.a AS site FROM 't' WHERE site = 'property'",
        "SELECT payload.a AS username FROM 't' WHERE username IS NULL",
        "SELECT COALESCE(region, 'eu') AS region FROM 't' WHERE region IS NULL",
    ] {
        assert!(result(sql, &record).is_object(), "{sql}");
    }
}

#[test]
fn an_alias_beyond_the_work_limit_fails_the_rule() {
    let rule = RuleStatement::parse("SELECT LENGTH(payload) AS n FROM 't' WHERE n > 0").unwrap();
    assert_eq!(rule.evaluate(&RecordFields::new(&record("t", vec![b'x'; 7 << 20]))), Err(RuleError::OverWorkLimit));
}

#[test]
fn a_disconnect_reason_may_be_spelt_as_in_emqx() {
    for condition in [
        "reason = 'takenover'",
        "NOT 'takenover' != payload.reason",
        "why IN ('tcp_closed', 'takenover')",
        "CASE reason WHEN 'kicked' THEN 'no' WHEN 'takenover' THEN 'takenover' END = 'takenover'",
    ] {
        let sql = format!("SELECT reason AS why FROM '{DISCONNECTED}' WHERE {condition}");
        let event = |reason: &str| record(DISCONNECTED, json!({"reason": reason}).to_string());
        assert_eq!(result(&sql, &event("takeovered")), json!({"why": "takeovered"}), "{sql}");
        assert_eq!((result(&sql, &event("normal")), warnings(&sql)), (Value::Null, vec![]), "{sql}");
    }

    let message = record("t", r#"{"reason":"takenover"}"#);
    assert!(result("SELECT qos FROM 't' WHERE payload.reason = 'takenover'", &message).is_object());
}

#[test]
fn a_subscription_event_has_the_fields_of_the_subscription() {
    let fields = json!({"topic": "valves/7", "qos": 0, "peerhost": "192.0.2.9"});
    let event = Record { address: "".into(), ..record(SUBSCRIBED, fields.to_string()) };
    assert_eq!(
        result(&format!("SELECT topic, qos, peerhost FROM '{SUBSCRIBED}' WHERE topic = 'valves/7'"), &event),
        fields
    );

    for rest in ["'$events/#'".to_owned(), format!("'{SUBSCRIBED}' WHERE topic = '{SUBSCRIBED}'")] {
        let sql = format!("SELECT topic FROM {rest}");
        assert_eq!((result(&sql, &event), warnings(&sql)), (json!({"topic": SUBSCRIBED}), vec!["ambiguous_name"]));
    }
}

#[test]
fn a_statement_gets_a_warning_only_if_it_is_misleading() {
    for (sql, code) in [
        ("online, reason, peerhost, payload.epoch FROM '$events/+'", ""),
        ("region, user_properties.node FROM 't' WHERE payload.id = clientid", ""),
        ("alert_id, fleet, message FROM '$rollcall-alerts/#' WHERE kind = 'silent' AND reason = 'retired'", ""),
        ("* FROM '$rollcall-alerts/cleared' WHERE reason = 'kicked'", "suspicious_comparison"),
        ("* FROM '$rollcall-alerts/trucks/#'", "unsupported_filter"),
        ("fleet FROM '$events/#'", "unknown_field"),
        ("reson FROM '$events/+'", "unknown_field"),
        ("* FROM '$events/client_connected' WHERE payload.reason IS NULL", "unknown_field"),
        ("client_id FROM 't'", "unknown_field"),
        ("flags.retain FROM 't'", "unknown_field"),
        ("* FROM '$events/+' WHERE reason != 'timeout'", "suspicious_comparison"),
        ("* FROM '$events/+', 't' WHERE reason != 'takenover'", "suspicious_comparison"),
        ("* FROM '$events/+' WHERE event = 'client_connected'", "suspicious_comparison"),
        ("* FROM 't' WHERE clientid = \"pump\"", "suspicious_comparison"),
        ("* FROM '$events/+' WHERE severity = 'info' OR name = 'sink_full' OR state = 'REVOKED'", ""),
        ("* FROM '$events/+', 't' WHERE payload.severity = 'error'", ""),
        ("* FROM '$events/alarm_raised' WHERE severity = 'error'", "suspicious_comparison"),
        ("* FROM '$events/alarm_raised' WHERE payload.name IN ('sink_full', 'sink_down')", "suspicious_comparison"),
        ("* FROM '$events/certificate_rejected' WHERE state = 'revoked'", "suspicious_comparison"),
        ("* FROM 't' WHERE username != NULL", "suspicious_comparison"),
        ("* FROM '#' WHERE topic = 'a/+'", "suspicious_comparison"),
        ("payload.id AS id FROM 't' WHERE id = 7", "alias_not_applied"),
        ("payload AS p, p.x AS x FROM 't'", "alias_not_applied"),
        ("qos AS a, topic AS a FROM 't'", "duplicate_output"),
        ("* FROM '$queue/t'", "unsupported_filter"),
        ("* FROM 'a/${clientid}'", "unsupported_filter"),
    ] {
        assert_eq!(warnings(&format!("SELECT {sql}")).join(" "), code, "{sql}");
    }
}
