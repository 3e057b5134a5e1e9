//! Defines rules as a kind of resource.

use crate::integration::{CompiledRule, RuleSettings, warnings};
use crate::{InvalidResource, ResourceKind, ResourceSnapshot, ResourceWarning, integration::kinds::sinks::SinkKind};
use rollcall_cluster::ResourceKey;
use rollcall_topic_cache::Versioned;
use serde_json::{Value, json};

pub struct RuleKind;

impl ResourceKind for RuleKind {
    const PATH: &'static str = "rules";
    const SINGULAR: &'static str = "rule";
    const DESCRIPTION: &'static str = "Selects messages and events with an SQL statement, and sends them to sinks.";
    const COUNT_MAX: u32 = 100;
    const BODY_BYTES_MAX: usize = 32 << 10;
    /// A rule drops the records for a sink that it cannot find.
    const ACTIVATION_RANK: u8 = SinkKind::ACTIVATION_RANK + 1;

    type Body = RuleSettings;
    /// The enabled rules. Each compilation has a generation of its own.
    type Compiled = Versioned<Vec<CompiledRule>>;

    fn example() -> Value {
        json!({"sql": "SELECT * FROM 'sensors/#'", "sinks": ["out"]})
    }

    fn validate(rule: &RuleSettings) -> Result<(), InvalidResource> {
        rule.compile(String::new()).map(drop)
    }

    fn format_version(rule: &RuleSettings) -> u8 {
        rule.format_version()
    }

    fn uses(rule: &RuleSettings) -> Vec<ResourceKey> {
        rule.sinks.iter().map(|sink| ResourceKey::new(SinkKind::PATH, sink)).collect()
    }

    fn warnings(name: &str, rule: &RuleSettings, stored: &ResourceSnapshot) -> Vec<ResourceWarning> {
        warnings::of_rule(name, rule, stored)
    }

    fn compile(rules: Vec<(String, RuleSettings)>) -> Self::Compiled {
        let enabled = rules.into_iter().filter(|(_, rule)| rule.enabled);
        Versioned::new(enabled.filter_map(|(name, rule)| rule.compile(name).ok()).collect())
    }
}
