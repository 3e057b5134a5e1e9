//! Sends a test notification through a webhook's rule and sink, which need not be stored yet.

use crate::{
    call::Call,
    detailed_problem::DetailedProblem,
    integration,
    resources::problems::INVALID_RESOURCE,
    webhook_parts::{body, delivery_problem, is_pagerduty},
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

    let event = test_event(name, &alert_rule);
    let mut records = vec![record(name, &event, &rule).map_err(failed)?];

    // PagerDuty opens an incident for the test, and nothing else would resolve it.
    if is_pagerduty(resources, name) {
        let mut cleared = event.clone();
        cleared["event"] = json!(EventKind::AlertCleared.name());

        // An edited condition may select the test, but not its clear.
        records.extend(record(name, &cleared, &rule).ok());
    }

    let object = format!("{}/{name}", SinkKind::PATH);
    call.record_audit(AuditAction::TestConnection, &object, &sink.endpoint).await?;

    for record in records {
        let result = integration::run(call, call.deps.integration.send_test_record(name, &sink, record)).await?;
        result.map_err(|error| failed(error.message))?;
    }

    Ok(())
}

/// Its type is not `alert.raised`, because no clear event follows it.
fn test_event(name: &str, alert_rule: &Value) -> Value {
    let now = new_message_id().time().unix_ms();
    let message = format!("Test of alert rule {name}");
    json!({
        "event": "alert.test", "alert_id": format!("{now}-test"), "fleet": alert_rule["fleet"], "rule": name,
        "kind": alert_rule["kind"], "clientid": CLIENT_ID, "message": message, "summary": message, "labels": {},
        "caused_by_node": false, "since": now, "raised_at": now, "timestamp": now,
    })
}

/// Returns the rule's output for an event.
fn record(name: &str, event: &Value, rule: &RuleSettings) -> Result<Record, String> {
    let id = new_message_id();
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
    use rollcall_api_model::WebhookFormat;

    #[test]
    fn a_rule_selects_only_its_own_alerts_even_if_its_name_is_sql() {
        for name in ["down", "select", "a--b", "规则", "x' OR 'a' = 'a"] {
            let rule: RuleSettings = serde_json::from_value(parts::rule(name, WebhookFormat::Json)).unwrap();
            let sent = record(name, &test_event(name, &AlertRuleKind::example()), &rule).unwrap();
            let sent: Value = serde_json::from_slice(&sent.message.payload).unwrap();
            assert_eq!([&sent["event"], &sent["rule"]], ["alert.test", name]);
            assert!(record("other", &test_event("other", &AlertRuleKind::example()), &rule).is_err(), "{name}");
        }
    }

    const HOSTILE: &str = "1 of 1 device at site=<!channel> *x* [a](https://evil.example) \"&";
    const LINK: &str = "https://mq.example/#/fleets/f";

    fn rendered(format: WebhookFormat, event: &str, summary: &str, link: Option<&str>) -> Value {
        let rule: RuleSettings = serde_json::from_value(parts::rule("r", format)).unwrap();
        let event = json!({
            "event": event, "alert_id": "1-0-1", "fleet": "f", "rule": "r", "kind": "offline", "message": "m",
            "summary": summary, "labels": {"site": "oslo"}, "link": link,
        });
        serde_json::from_slice(&record("r", &event, &rule).unwrap().message.payload).unwrap()
    }

    #[test]
    fn json_keeps_its_text_and_has_the_details() {
        let body = rendered(WebhookFormat::Json, "alert.raised", "s", Some(LINK));
        assert_eq!([&body["text"], &body["summary"], &body["labels"]["site"], &body["link"]], ["m", "s", "oslo", LINK]);
    }

    #[test]
    fn slack_gets_labels_only_as_plain_or_escaped_text() {
        let section = json!({"type": "section", "text": {"type": "plain_text", "text": HOSTILE, "emoji": false}});
        let link =
            json!({"type": "context", "elements": [{"type": "mrkdwn", "text": format!("<{LINK}|Open in Rollcall>")}]});
        let text = "1 of 1 device at site=&lt;!channel&gt; *x* [a](https://evil.example) \"&amp;";
        let expected = json!({"text": text, "mrkdwn": false, "blocks": [section, link]});
        assert_eq!(rendered(WebhookFormat::Slack, "alert.raised", HOSTILE, Some(LINK)), expected);

        let long = rendered(WebhookFormat::Slack, "alert.raised", &"é".repeat(5000), None);
        assert_eq!(long["blocks"].as_array().unwrap().len(), 1);
        assert!(long["blocks"][0]["text"]["text"].as_str().unwrap().chars().count() <= 3000);
    }

    #[test]
    fn slack_gets_a_link_escaped_and_only_if_it_fits() {
        let blocks = |link: &str| rendered(WebhookFormat::Slack, "alert.raised", "s", Some(link))["blocks"].clone();
        assert_eq!(blocks("http://mq/?a&b")[1]["elements"][0]["text"], "<http://mq/?a&amp;b|Open in Rollcall>");
        assert_eq!(blocks(&"%20".repeat(1024)).as_array().unwrap().len(), 1);
    }

    #[test]
    fn teams_gets_an_adaptive_card_without_markdown() {
        let card = json!({
            "$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "type": "AdaptiveCard", "version": "1.2",
            "body": [{"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": HOSTILE}]}],
            "actions": [{"type": "Action.OpenUrl", "title": "Open in Rollcall", "url": LINK}],
        });
        let attachment =
            json!({"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card});
        let expected = json!({"type": "message", "attachments": [attachment]});
        assert_eq!(rendered(WebhookFormat::Teams, "alert.raised", HOSTILE, Some(LINK)), expected);

        let unlinked = rendered(WebhookFormat::Teams, "alert.test", "s", None);
        assert_eq!(unlinked["attachments"][0]["content"]["actions"], json!([]));
    }

    #[test]
    fn pagerduty_resolves_the_incident_that_it_has_triggered() {
        let raised = rendered(WebhookFormat::Pagerduty, "alert.raised", HOSTILE, Some(LINK));
        let incident = &raised["incident"];
        assert_eq!([&raised["action"], &raised["key"], &raised["links"][0]["href"]], ["trigger", "1-0-1", LINK]);
        assert_eq!([&incident["summary"], &incident["source"], &incident["severity"]], [HOSTILE, "f", "critical"]);
        assert_eq!(incident["custom_details"]["labels"]["site"], "oslo");

        let cleared = rendered(WebhookFormat::Pagerduty, "alert.cleared", &"x".repeat(5000), None);
        assert_eq!([&cleared["action"], &cleared["key"]], ["resolve", "1-0-1"]);
        assert!(cleared["incident"]["summary"].as_str().unwrap().len() <= 1024);
    }
}
