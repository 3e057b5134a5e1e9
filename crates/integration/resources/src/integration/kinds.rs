//! Defines rules, sinks and sources as kinds of resources. They share a file because each one refers to the others.

use crate::integration::{
    CompiledRule, MqttSinkSettings, RuleSettings, SinkSettings, SinkTarget, Sinks, SourceSettings, Sources, redaction,
    warnings,
};
use crate::{InvalidResource, RedactedField, ResourceKind, ResourceSnapshot, ResourceWarning, ResourceWrite};
use rollcall_cluster::ResourceKey;
use rollcall_topic_cache::Versioned;
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// Fits a cloud provider's or an operating system's CA bundle. It needs no newer format, because earlier releases check
/// their lower limit only in requests.
const CONNECTOR_BYTES_MAX: usize = 512 << 10;
const CONNECTOR_SIZE_ADVICE: &str = "; put a larger CA bundle in integration.secrets_dir, and set tls.ca to file:NAME";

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

    fn uses(rule: &RuleSettings) -> Vec<ResourceKey> {
        rule.sinks.iter().map(|sink| ResourceKey::new(SinkKind::PATH, sink)).collect()
    }

    fn warnings(name: &str, rule: &RuleSettings, stored: &ResourceSnapshot) -> Vec<ResourceWarning> {
        warnings::of_rule(name, rule, &stored.compiled::<SinkKind>(), || stored.compiled::<RuleKind>())
    }

    fn compile(rules: Vec<(String, RuleSettings)>) -> Self::Compiled {
        let enabled = rules.into_iter().filter(|(_, rule)| rule.enabled);
        Versioned::new(enabled.filter_map(|(name, rule)| rule.compile(name).ok()).collect())
    }
}

/// A script that does not know the field must not start a loop.
fn complete_via_users(body: &mut Map<String, Value>, write: &ResourceWrite<'_>) {
    const FIELD: &str = "via_users";
    if body.get(FIELD).is_none_or(Value::is_null)
        && let Some(users) = write.stored.get(FIELD).cloned()
    {
        body.insert(FIELD.to_owned(), users);
    }
}

pub struct SinkKind;

impl ResourceKind for SinkKind {
    const PATH: &'static str = "sinks";
    const SINGULAR: &'static str = "sink";
    const DESCRIPTION: &'static str =
        "Delivers the records that rules select to PostgreSQL, Kafka, RocketMQ, HTTP, another broker or a topic.";
    const COUNT_MAX: u32 = 50;
    const BODY_BYTES_MAX: usize = CONNECTOR_BYTES_MAX;
    const SIZE_ADVICE: &'static str = CONNECTOR_SIZE_ADVICE;
    const SECRET_FIELDS: &'static [&'static str] = &["password", "secret_key", "token", "headers", "tls.key"];
    const REDACTED_FIELDS: &'static [RedactedField] = redaction::REDACTED_FIELDS;

    type Body = SinkSettings;
    type Compiled = Sinks;

    fn schema() -> Value {
        SinkSettings::schema_with_targets()
    }

    fn example() -> Value {
        json!({"type": "http", "url": "http://127.0.0.1:9080/"})
    }

    fn validate(sink: &SinkSettings) -> Result<(), InvalidResource> {
        sink.compile().map(drop)
    }

    fn complete(body: &mut Map<String, Value>, write: &ResourceWrite<'_>) {
        MqttSinkSettings::complete(body, write);
        complete_via_users(body, write);
    }

    fn uses(sink: &SinkSettings) -> Vec<ResourceKey> {
        let Ok(SinkTarget::Mqtt(mqtt)) = sink.compile().map(|sink| sink.target) else { return Vec::new() };
        mqtt.source.iter().map(|source| ResourceKey::new(SourceKind::PATH, source)).collect()
    }

    fn warnings(name: &str, sink: &SinkSettings, stored: &ResourceSnapshot) -> Vec<ResourceWarning> {
        let sinks = stored.compiled::<SinkKind>();
        let sources = stored.compiled::<SourceKind>();
        warnings::of_sink(name, sink, &stored.compiled::<RuleKind>(), &sinks, &sources)
    }

    fn secrets_not_kept(body: &Map<String, Value>, stored: &Map<String, Value>) -> &'static [&'static str] {
        redaction::secrets_not_kept(body, stored)
    }

    fn compile(sinks: Vec<(String, SinkSettings)>) -> Self::Compiled {
        sinks.into_iter().filter_map(|(name, sink)| Some((name.into(), Arc::new(sink.compile().ok()?)))).collect()
    }
}

pub struct SourceKind;

impl ResourceKind for SourceKind {
    const PATH: &'static str = "sources";
    const SINGULAR: &'static str = "source";
    const DESCRIPTION: &'static str =
        "Publishes the messages of Kafka, RocketMQ or another MQTT broker to MQTT topics.";
    const COUNT_MAX: u32 = 50;
    const BODY_BYTES_MAX: usize = CONNECTOR_BYTES_MAX;
    const SIZE_ADVICE: &'static str = CONNECTOR_SIZE_ADVICE;
    const SECRET_FIELDS: &'static [&'static str] = &["password", "secret_key", "tls.key"];
    const REDACTED_FIELDS: &'static [RedactedField] = redaction::REDACTED_FIELDS;
    /// After the rules, which must see a source's first messages.
    const ACTIVATION_RANK: u8 = u8::MAX;

    type Body = SourceSettings;
    type Compiled = Sources;

    fn schema() -> Value {
        SourceSettings::schema_with_targets()
    }

    fn example() -> Value {
        json!({"type": "mqtt", "url": "mqtt://127.0.0.1:1884", "filters": ["plant/#"]})
    }

    fn complete(body: &mut Map<String, Value>, write: &ResourceWrite<'_>) {
        SourceSettings::pin_identity(body, write);
    }

    fn validate(source: &SourceSettings) -> Result<(), InvalidResource> {
        source.compile().map(drop)
    }

    fn warnings(name: &str, source: &SourceSettings, stored: &ResourceSnapshot) -> Vec<ResourceWarning> {
        warnings::of_source(name, source, &stored.compiled::<SinkKind>(), &stored.compiled::<SourceKind>())
    }

    fn secrets_not_kept(body: &Map<String, Value>, stored: &Map<String, Value>) -> &'static [&'static str] {
        redaction::secrets_not_kept(body, stored)
    }

    fn compile(sources: Vec<(String, SourceSettings)>) -> Self::Compiled {
        sources.into_iter().filter_map(|(name, source)| Some((name.into(), Arc::new(source.compile().ok()?)))).collect()
    }
}
