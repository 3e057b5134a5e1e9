//! Defines auto-subscription rules as a kind of resource.

use crate::{InvalidResource, ResourceKind, ResourceSnapshot, ResourceWarning, resource::filter_warning};
use rollcall_rules::{
    AutoSubscriptionRule, AutoSubscriptionRules, FILTER_BYTES_MAX, REMARK_CHARACTERS_MAX, SUBSCRIPTIONS_PER_RULE_MAX,
};
use serde_json::{Value, json};

pub struct AutoSubscriptionRuleKind;

impl ResourceKind for AutoSubscriptionRuleKind {
    const PATH: &'static str = "auto-subscription-rules";
    const SINGULAR: &'static str = "auto-subscription rule";
    const DESCRIPTION: &'static str = "Subscribes the clients that it matches when they connect.";
    const COUNT_MAX: u32 = 100;
    /// Twice the size of the largest rule, because JSON escapes quotes and backslashes.
    const BODY_BYTES_MAX: usize = 224 << 10;

    type Body = AutoSubscriptionRule;
    type Compiled = AutoSubscriptionRules;

    fn schema() -> Value {
        let pattern = json!({"type": "string", "default": "*"});
        let subscription = json!({
            "type": "object",
            "required": ["filter"],
            "properties": {
                "filter": {
                    "description": "A topic filter, which may contain variables.",
                    "type": "string",
                    "maxLength": FILTER_BYTES_MAX,
                },
                "qos": {"type": "integer", "minimum": 0, "maximum": 2, "default": 0},
                "no_local": {"type": "boolean", "default": false},
                "retain_as_published": {"type": "boolean", "default": false},
                "where": {"description": "A condition that a message must meet.", "type": ["string", "null"]},
            },
        });
        json!({
            "type": "object",
            "required": ["subscriptions"],
            "properties": {
                "condition": {
                    "description": "Patterns for the connecting client. Both must match.",
                    "type": "object",
                    "properties": {"client_id": pattern, "username": pattern},
                },
                "subscriptions": {"type": "array", "maxItems": SUBSCRIPTIONS_PER_RULE_MAX, "items": subscription},
                "enabled": {"type": "boolean", "default": true},
                "remark": {"type": "string", "maxLength": REMARK_CHARACTERS_MAX},
            },
        })
    }

    fn example() -> Value {
        json!({
            "condition": {"client_id": "sensor-*"},
            "subscriptions": [{"filter": "commands/${clientid}/#", "qos": 1}],
        })
    }

    fn validate(rule: &AutoSubscriptionRule) -> Result<(), InvalidResource> {
        rule.validate().map_err(|error| InvalidResource::new(error.field, error.problem))
    }

    fn warnings(_: &str, rule: &AutoSubscriptionRule, _: &ResourceSnapshot) -> Vec<ResourceWarning> {
        rule.subscriptions.iter().filter_map(|one| filter_warning("subscriptions", &one.filter)).collect()
    }

    fn compile(rules: Vec<(String, AutoSubscriptionRule)>) -> AutoSubscriptionRules {
        AutoSubscriptionRules::compile(rules)
    }
}
