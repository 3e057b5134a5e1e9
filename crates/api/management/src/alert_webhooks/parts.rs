//! Builds and recognizes the sink and the rule that make up the webhook of an alert rule. All three have the same name.

use rollcall_api_model::GivenWebhook;
use rollcall_cluster::{ResourceKey, Resources};
use rollcall_resources::{ResourceKind as _, RuleKind, SinkKind};
use serde_json::{Map, Value, json};

/// Distinguishes the parts from a user's own resources. It is stored, so it must never change.
const REMARK: &str = "Webhook of the alert rule with this name";
/// The fields of an alert event that a notification repeats.
const FIELDS: &str = "event alert_id fleet rule kind clientid message reason since raised_at timestamp \
                      online_devices offline_devices affected_devices";
/// `message` is the same in both events of an alert, so a reader needs this one.
const TEXT: &str = "CASE payload.event WHEN 'alert.cleared' \
                    THEN concat('Cleared (', payload.reason, '): ', payload.message) ELSE payload.message END AS text";
pub(super) const CONDITION_START: &str = "WHERE payload.rule = '";

pub(super) fn keys(name: &str) -> [ResourceKey; 2] {
    [SinkKind::PATH, RuleKind::PATH].map(|kind| ResourceKey::new(kind, name))
}

/// Returns true if the resource exists and is part of a webhook.
pub(super) fn is_part(resources: &Resources, key: &ResourceKey) -> bool {
    let Some(stored) = resources.get(key) else { return false };
    let body: Value = serde_json::from_str(&stored.content.body.0).unwrap_or_default();
    body["remark"] == REMARK && (body["type"] == "http" || body["sinks"] == json!([key.name]))
}

/// Keeps the other settings of the stored sink, such as a CA or a template.
pub(super) fn sink(stored: Map<String, Value>, webhook: &GivenWebhook) -> Value {
    let mut sink = Value::Object(stored);
    sink["type"] = json!("http");
    sink["url"] = json!(webhook.url);
    sink["remark"] = json!(REMARK);
    if let Some(headers) = &webhook.headers {
        sink["headers"] = json!(headers);
    }
    sink
}

/// Returns the SQL condition that selects the alerts of one alert rule.
pub(super) fn condition(name: &str) -> String {
    format!("{CONDITION_START}{}'", name.replace('\'', "''"))
}

pub(super) fn rule(name: &str) -> Value {
    let outputs: Vec<String> = FIELDS.split_whitespace().map(|field| format!("payload.{field} AS {field}")).collect();
    let (outputs, condition) = (outputs.join(", "), condition(name));
    let sql = format!("SELECT {TEXT}, {outputs} FROM \"$rollcall-alerts/#\" {condition}");
    json!({"sql": sql, "dialect": "rollcall", "sinks": [name], "remark": REMARK})
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_cluster::{ResourceChange, ResourcePut};
    use rollcall_resources::DynResourceKind;
    use rollcall_types::ClusterTime;

    #[test]
    fn a_rule_with_another_remark_or_a_second_sink_belongs_to_its_user() {
        let [_, key] = keys("down");
        for (field, value, expected) in
            [("enabled", json!(false), true), ("remark", json!(""), false), ("sinks", json!(["down", "b"]), false)]
        {
            let (mut body, mut resources) = (rule("down"), Resources::default());
            body[field] = value;
            let content = DynResourceKind::of::<RuleKind>().validate(&body).unwrap();
            let put = ResourcePut { key: key.clone(), content, count_max: 1 };
            resources.apply(ResourceChange::Put(put), ClusterTime(0));
            assert_eq!(is_part(&resources, &key), expected, "{field}");
        }
    }
}
