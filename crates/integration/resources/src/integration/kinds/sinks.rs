//! Defines sinks as a kind of resource.

use crate::integration::{
    BRIDGE_FORMAT, CompiledSink, MqttSinkSettings, SinkSettings, SinkTarget, redaction, warnings,
};
use crate::{
    InvalidResource, RedactedField, ResourceKind, ResourceSnapshot, ResourceWarning, ResourceWrite,
    integration::kinds::sources::SourceKind,
};
use rollcall_cluster::{RESOURCES_FORMAT, ResourceKey};
use serde_json::{Map, Value, json};
use std::{collections::BTreeMap, sync::Arc};

/// The first format whose nodes know `key_partitions`, `tombstones` and `batch_requests`.
const QUEUE_FIELDS_FORMAT: u8 = 8;

const VIA_USERS_FORMAT: u8 = 8;
const INITIAL_LOAD_FORMAT: u8 = 8;
const POSTGRES_FORMAT: u8 = 8;
const REPUBLISH_FORMAT: u8 = 8;

/// A script that does not know the field must not widen the trust.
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
    const BODY_BYTES_MAX: usize = 64 << 10;
    const SECRET_FIELDS: &'static [&'static str] = &["password", "secret_key", "token", "headers", "tls.key"];
    const REDACTED_FIELDS: &'static [RedactedField] = redaction::REDACTED_FIELDS;

    type Body = SinkSettings;
    type Compiled = BTreeMap<Arc<str>, Arc<CompiledSink>>;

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

    fn format_version(sink: &SinkSettings) -> u8 {
        match sink.compile().map(|sink| sink.target) {
            Ok(SinkTarget::Mqtt(mqtt)) if mqtt.has_bridge_fields() => BRIDGE_FORMAT,
            Ok(SinkTarget::Kafka(kafka)) if kafka.key_partitions.is_some() || kafka.tombstones => QUEUE_FIELDS_FORMAT,
            Ok(SinkTarget::RocketMq(rocketmq)) if rocketmq.batch_requests => QUEUE_FIELDS_FORMAT,
            Ok(SinkTarget::Postgres(_)) => POSTGRES_FORMAT,
            Ok(SinkTarget::Republish(_)) => REPUBLISH_FORMAT,
            _ if sink.via_users.is_some() => VIA_USERS_FORMAT,
            _ if sink.initial_load => INITIAL_LOAD_FORMAT,
            _ => RESOURCES_FORMAT,
        }
    }

    fn warnings(name: &str, sink: &SinkSettings, stored: &ResourceSnapshot) -> Vec<ResourceWarning> {
        warnings::of_sink(name, sink, stored)
    }

    fn secrets_not_kept(body: &Map<String, Value>, stored: &Map<String, Value>) -> &'static [&'static str] {
        redaction::secrets_not_kept(body, stored)
    }

    fn compile(sinks: Vec<(String, SinkSettings)>) -> Self::Compiled {
        sinks.into_iter().filter_map(|(name, sink)| Some((name.into(), Arc::new(sink.compile().ok()?)))).collect()
    }
}
