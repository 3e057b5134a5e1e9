//! Sends a test notification through a webhook's rule and sink, which need not be stored yet.

use crate::{
    call::Call,
    integration,
    resources::problems::{DetailedProblem, INVALID_RESOURCE},
    webhook_parts::{body, delivery_problem},
};
use rollcall_cluster::{AuditAction, Resources};
use rollcall_contracts::EventKind;
use rollcall_http_gateway::data_plane::publish::new_message_id;
use rollcall_resources::{
    AlertRuleKind, ResourceKind, RuleKind, SinkKind,
    integration::{RuleSettings, RuleStatement, SinkSettings, test_statement},
};
use rollcall_types::{ClientId, Message, MessageProperties, QoS, Record};
use serde_json::{Value, json};
use std::sync::Arc;

const CLIENT_ID: &str = "rollcall-test";

/// If the notification is not delivered, the error ends with `consequence`.
pub(super) async fn send(
    call: &Call<'_>,
    resources: &Resources,
    name: &str,
    consequence: &str,
) -> Result<(), DetailedProblem> {
    let failed = |cause: String| {
        DetailedProblem::new(INVALID_RESOURCE, format!("the test notification failed: {cause}{consequence}"))
    };
    let alert_rule: Value = body(resources, AlertRuleKind::PATH, name).ok_or(INVALID_RESOURCE)?;
    let rule: RuleSettings = body(resources, RuleKind::PATH, name).ok_or(INVALID_RESOURCE)?;

    let sink: SinkSettings = body(resources, SinkKind::PATH, name).ok_or(INVALID_RESOURCE)?;
    let sink = SinkKind::compile(vec![(name.to_owned(), sink)]).remove(name).ok_or(INVALID_RESOURCE)?;
    if let Some(problem) = delivery_problem(resources, name) {
        return Err(failed(problem));
    }

    let record = record(name, &alert_rule, &rule).map_err(failed)?;
    let object = format!("{}/{name}", SinkKind::PATH);
    call.record_audit(AuditAction::TestConnection, &object, &sink.endpoint).await?;

    let result = integration::run(call, call.deps.integration.send_test_record(name, &sink, record)).await?;
    result.map_err(|error| failed(error.message))
}

/// Returns the rule's output for a test event. Its type is not `alert.raised`, because nothing will clear it.
fn record(name: &str, alert_rule: &Value, rule: &RuleSettings) -> Result<Record, String> {
    let id = new_message_id();
    let now = id.time().unix_ms();
    let event = json!({
        "event": "alert.test", "alert_id": format!("{now}-test"), "fleet": alert_rule["fleet"], "rule": name,
        "kind": alert_rule["kind"], "clientid": CLIENT_ID, "message": format!("Test of alert rule {name}"),
        "since": now, "raised_at": now, "timestamp": now,
    });

    let content_type = Some("application/json".to_owned());
    let message = Arc::new(Message {
        topic: EventKind::AlertRaised.topic().to_owned(),
        payload: event.to_string().into_bytes(),
        qos: QoS::ExactlyOnce,
        retain: false,
        properties: MessageProperties { utf8_payload: true, content_type, ..MessageProperties::default() },
    });

    let client_id = ClientId::new(CLIENT_ID).map_err(|error| error.to_string())?;
    let mut record = Record { id, client_id, username: "".into(), address: "".into(), message };
    let statement = RuleStatement::compile(&rule.sql, rule.dialect, name).map_err(|error| error.to_string())?;
    let result = test_statement(&statement, record.clone(), true).map_err(|error| error.to_string())?;
    if result.rejected_by.is_some() {
        return Err(format!(
            "the statement of rule {name:?} does not select the test, which has the client id {CLIENT_ID}. If its condition is \
             right for real alerts, append `OR payload.event = 'alert.test'` to it"
        ));
    }

    if let Some(output) = result.records.first() {
        Arc::make_mut(&mut record.message).payload = output.to_string().into_bytes();
    }

    Ok(record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::webhook_parts as parts;

    #[test]
    fn a_rule_selects_only_its_own_alerts_even_if_its_name_is_sql() {
        for name in ["down", "select", "a--b", "规则", "x' OR 'a' = 'a"] {
            let rule: RuleSettings = serde_json::from_value(parts::rule(name)).unwrap();
            let sent = record(name, &AlertRuleKind::example(), &rule).unwrap();
            let sent: Value = serde_json::from_slice(&sent.message.payload).unwrap();
            assert_eq!([&sent["event"], &sent["rule"]], ["alert.test", name]);
            assert!(record("other", &AlertRuleKind::example(), &rule).is_err(), "{name}");
        }
    }
}
