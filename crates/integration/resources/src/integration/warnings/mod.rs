//! Finds the rules, sinks and sources that are valid but do not do what they appear to say.

mod bridge;
mod identity;
mod statement;
mod status;
mod templates;

pub(super) use statement::of_statement;

use super::{
    CompiledRule, CompiledSink, RuleSettings, SinkSettings, SinkTarget, Sinks, SourceSettings, SourceTarget, Sources,
    TargetSettings as _,
};
use crate::ResourceWarning;
use rollcall_topic_cache::Versioned;
use serde_json::{Value, json};
use std::rc::Rc;

/// The settings of a connection, which are never templates.
const LITERAL_FIELDS: &[&str] =
    &["username", "password", "token", "access_key", "secret_key", "client_id", "group_id", "namespace", "filters"];

/// `stored_rules` compiles all rules, which few warnings need.
pub(crate) fn of_rule(
    name: &str,
    settings: &RuleSettings,
    sinks: &Sinks,
    stored_rules: impl FnOnce() -> Rc<Versioned<Vec<CompiledRule>>>,
) -> Vec<ResourceWarning> {
    let Ok(rule) = settings.compile(name.to_owned()) else { return Vec::new() };
    let mut warnings = rule.statement.warnings();
    for (index, sink_name) in rule.sinks.iter().enumerate() {
        let found = sinks.get(sink_name).map(|sink| of_route(&rule, sink_name, sink)).unwrap_or_default();
        warnings.extend(found.into_iter().map(|one| ResourceWarning { field: format!("sinks[{index}]"), ..one }));
    }

    if settings.enabled && rule.selects_status() {
        let stored_rules = stored_rules();
        let rules: Vec<_> = stored_rules.iter().filter(|other| other.name != name).chain([&rule]).collect();
        warnings.extend(rule.sinks.iter().find_map(|sink| status::check_split(sink, "sinks", &rules)));
    }

    warnings.extend(rule.statement.dialect_warning());
    warnings
}

pub(crate) fn of_sink(
    name: &str,
    settings: &SinkSettings,
    rules: &[CompiledRule],
    sinks: &Sinks,
    sources: &Sources,
) -> Vec<ResourceWarning> {
    let Ok(sink) = settings.compile() else { return Vec::new() };
    let mut warnings = match &sink.target {
        SinkTarget::Http(target) => target.warnings(),
        SinkTarget::Kafka(target) => target.warnings(),
        SinkTarget::Mqtt(target) => target.warnings(),
        SinkTarget::Postgres(target) => target.warnings(),
        SinkTarget::Republish(target) => target.warnings(),
        SinkTarget::RocketMq(target) => target.warnings(),
    };

    warnings.extend(literal_placeholders(&json!(settings)));
    warnings.extend(bridge::of_sink(name, &sink, sources));
    warnings.extend(identity::of_sink(name, &sink, sinks, sources));
    warnings.extend(templates::check_format(&sink));

    for rule in rules.iter().filter(|rule| rule.sinks.iter().any(|sink| &**sink == name)) {
        warnings.extend(of_route(rule, name, &sink));
    }

    warnings.extend(status::check_split(name, "name", &Vec::from_iter(rules.iter())));
    if settings.initial_load {
        warnings.extend(status::check_initial_load(name, rules));
    }

    warnings
}

pub(crate) fn of_source(
    name: &str,
    settings: &SourceSettings,
    sinks: &Sinks,
    sources: &Sources,
) -> Vec<ResourceWarning> {
    let Ok(source) = settings.compile() else { return Vec::new() };
    let mut warnings = match &source.target {
        SourceTarget::Kafka(target) => target.warnings(),
        SourceTarget::Mqtt(target) => target.warnings(),
        SourceTarget::RocketMq(target) => target.warnings(),
    };
    warnings.extend(identity::of_source(name, &source, sinks, sources));

    let body = json!(settings);
    warnings.extend(literal_placeholders(&body));
    if body["type"] == "mqtt" && body["topic"].as_str().is_some_and(|topic| topic.contains("${key}")) {
        let message = "${key} is always empty, because an MQTT message has no key; use ${topic}";
        warnings.push(ResourceWarning::new("empty_variable", "topic", message));
    }

    warnings
}

/// Checks a rule against one of its sinks. Both show the result, so a message names both. `field` is the sink's.
fn of_route(rule: &CompiledRule, sink_name: &str, sink: &CompiledSink) -> Vec<ResourceWarning> {
    let mut warnings = templates::check_variables(rule, sink_name, sink);
    warnings.extend(templates::check_columns(rule, sink_name, sink));
    warnings.extend(templates::check_topic(rule, sink_name, sink));
    warnings.extend(templates::check_cycle(rule, sink_name, sink));
    warnings
}

fn literal_placeholders(body: &Value) -> Vec<ResourceWarning> {
    let has_placeholder = |text: String| text.split_once("${").is_some_and(|(_, rest)| rest.contains('}'));
    let message = "this field is not a template, so ${…} is sent as it is";
    let fields = LITERAL_FIELDS.iter().copied().filter(|field| has_placeholder(body[*field].to_string()));
    fields.map(|field| ResourceWarning::new("literal_placeholder", field, message)).collect()
}
