//! Defines enhancement rules as a kind of resource.

use crate::{InvalidResource, ResourceKind};
use rollcall_client_rules::{EnhancementRule, EnhancementRules};
use serde_json::{Value, json};

pub struct EnhancementRuleKind;

impl ResourceKind for EnhancementRuleKind {
    const PATH: &'static str = "enhancement-rules";
    const SINGULAR: &'static str = "enhancement rule";
    const DESCRIPTION: &'static str = "Sets MQTT 5 properties on the published messages that it matches.";
    const COUNT_MAX: u32 = 100;
    /// Twice the size of the largest rule, because JSON escapes quotes and backslashes.
    const BODY_BYTES_MAX: usize = 192 << 10;

    type Body = EnhancementRule;
    type Compiled = EnhancementRules;

    fn example() -> Value {
        json!({
            "condition": {"client_id": "sensor-*"},
            "actions": {
                "response_topic": "replies/${clientid}",
                "user_property": [{"key": "trace-id", "value": "${traceid}"}],
            },
        })
    }

    fn validate(rule: &EnhancementRule) -> Result<(), InvalidResource> {
        rule.validate().map_err(|error| InvalidResource::new(error.field, error.problem))
    }

    fn compile(rules: Vec<(String, EnhancementRule)>) -> EnhancementRules {
        EnhancementRules::compile(rules)
    }
}
