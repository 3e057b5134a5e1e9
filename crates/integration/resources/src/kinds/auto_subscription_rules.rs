//! Defines auto-subscription rules as a kind of resource.

use crate::{InvalidResource, ResourceKind, ResourceSnapshot, ResourceWarning, resource::filter_warning};
use rollcall_client_rules::{AutoSubscriptionRule, AutoSubscriptionRules};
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
