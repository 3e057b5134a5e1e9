//! Defines enhancement rules as a kind of resource.

use crate::{InvalidResource, ResourceKind};
use rollcall_rules::{
    CORRELATION_DATA_BYTES_MAX, EXPIRY_SECONDS_MAX, EnhancementRule, EnhancementRules, REMARK_CHARACTERS_MAX,
    RESPONSE_TOPIC_CHARACTERS_MAX, USER_PROPERTIES_PER_RULE_MAX,
};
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

    fn schema() -> Value {
        let pattern = json!({"type": "string", "default": "*"});
        let user_property = json!({
            "type": "object",
            "required": ["key", "value"],
            "properties": {"key": {"type": "string", "minLength": 1}, "value": {"type": "string"}},
        });
        json!({
            "type": "object",
            "required": ["actions"],
            "properties": {
                "condition": {
                    "description": "Patterns for the publisher and the topic. All must match.",
                    "type": "object",
                    "properties": {"client_id": pattern, "username": pattern, "topic": pattern},
                },
                "actions": {
                    "description": "The properties to set; at least one. All strings may contain variables.",
                    "type": "object",
                    "properties": {
                        "message_expiry_interval":
                            {"type": ["integer", "null"], "minimum": 1, "maximum": EXPIRY_SECONDS_MAX},
                        "response_topic": {"type": ["string", "null"], "maxLength": RESPONSE_TOPIC_CHARACTERS_MAX},
                        "correlation_data": {"type": ["string", "null"], "maxLength": CORRELATION_DATA_BYTES_MAX},
                        "user_property":
                            {"type": "array", "maxItems": USER_PROPERTIES_PER_RULE_MAX, "items": user_property},
                    },
                },
                "priority": {
                    "description": "If several rules set one property, the lowest number wins.",
                    "type": "integer",
                    "minimum": 0,
                    "default": 0,
                },
                "enabled": {"type": "boolean", "default": true},
                "remark": {"type": "string", "maxLength": REMARK_CHARACTERS_MAX},
            },
        })
    }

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
