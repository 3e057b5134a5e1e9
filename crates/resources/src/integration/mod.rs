//! Data integration: rules, the settings of sinks, sources and the history, and the interfaces to external systems.

mod admin;
mod connector;
mod credentials;
pub(crate) mod kinds;
mod record;
mod record_fields;
mod redaction;
mod request_template;
mod rule;
mod rule_fields;
mod sink_settings;
mod source_dead_letter;
mod source_settings;
mod targets;
mod template;
mod warnings;

pub use admin::{
    BlockingRecord, ClusterRuleCounts, ConnectionHistory, ConnectorSettings, DeadLetterAction, HistoryQuery,
    IntegrationAdmin, IntegrationError, MessageTraces, NodeTrace, Page, RuleCounts, SinkStatus, SourceStatus,
    TraceEvent, TraceStep,
};
pub use connector::{
    BatchOutcome, ConnectorError, RecordOutcome, Sink, SinkRecord, Source, SourceOptions, SourceRecord, SourceReport,
    VIA_PROPERTY, transfer_timeout,
};
pub use credentials::{Secret, TlsSettings};
pub use record::{DeadLetter, decode_deliverable, decode_record, encode_record, encode_undeliverable};
pub use record_fields::RecordFields;
pub use request_template::RequestParts;
pub use rollcall_inbox::Health;
pub use rule::{CompiledRule, OverWorkLimit, RuleOutput, RuleSettings, RuleStatement, sinks_of_event, status_sinks_of};
pub use sink_settings::{CompiledSink, SinkSettings, SinkTarget, WhenFull};
pub use source_dead_letter::SourceDeadLetter;
pub use source_settings::{CompiledSource, POINT_TO_POINT_DROPPED, SourceSettings, SourceTarget};
pub use targets::*;

use crate::InvalidResource;
use rollcall_rules::REMARK_CHARACTERS_MAX;
use serde_json::{Map, Value, json};

fn enabled_by_default() -> bool {
    true
}

fn validate_remark(remark: &str) -> Result<(), InvalidResource> {
    if remark.chars().count() > REMARK_CHARACTERS_MAX {
        return Err(InvalidResource::new("remark", format_args!("must be at most {REMARK_CHARACTERS_MAX} characters")));
    }
    Ok(())
}

/// Decodes and validates the fields that are specific to one type of sink or source.
fn decode_target<T: TargetSettings>(fields: &Map<String, Value>) -> Result<T, InvalidResource> {
    let settings: T = crate::decode_json(&Value::Object(fields.clone()))?;
    settings.validate().map(|()| settings)
}

/// Returns the schema of an object that has the `common` fields and those of one of the types.
fn schema_by_type<const N: usize>(common: &Value, types: [(&str, Value); N]) -> Value {
    let one = |(name, own): (&str, Value)| {
        let fields = [common, &own].into_iter().filter_map(Value::as_object).flatten();
        let mut properties: Map<_, _> = fields.map(|(field, schema)| (field.clone(), schema.clone())).collect();
        properties.insert("type".to_owned(), json!({"type": "string", "enum": [name]}));
        json!({"title": name, "type": "object", "required": ["type"], "properties": properties})
    };
    let mut properties = common.clone();
    properties["type"] = json!({"type": "string", "enum": Vec::from_iter(types.iter().map(|(name, _)| *name))});
    json!({"type": "object", "required": ["type"], "properties": properties, "oneOf": Vec::from(types.map(one))})
}
