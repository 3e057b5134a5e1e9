//! Checks a sink's templates against their format, and against the output of the sink's rules.

use super::statement::missing_event_field;
use crate::{
    ResourceWarning,
    integration::{
        CompiledRule, CompiledSink, FieldPath, RecordFields, RuleStatement, SinkTarget, kafka_topic_problem,
        record_fields::{first_key, is_built_in},
        rocketmq_topic_problem,
    },
};
use rollcall_contracts::is_event_topic;
use rollcall_expression::Segment;
use rollcall_rule_sql::Dialect;
use rollcall_types::{ClientId, Message, MessageId, MessageProperties, QoS, Record};
use std::sync::Arc;

pub(super) fn check_format(sink: &CompiledSink) -> Option<ResourceWarning> {
    let (_, value) = sink.templates().find(|(field, template)| *field == "value" && template.is_json())?;
    if sink.is_republish() && value.is_bracketed_text() {
        return None;
    }

    let rendered = value.render_value(&RecordFields::new(&sample_record("x")?));

    // Several values are valid JSON Lines.
    let is_invalid =
        serde_json::Deserializer::from_slice(&rendered).into_iter::<serde_json::Value>().any(|one| one.is_err());
    let message = "it starts with { or [, so variables are inserted as JSON, but the result is not valid JSON";
    is_invalid.then(|| ResourceWarning::new("invalid_json", "value", message))
}

pub(super) fn check_variables(rule: &CompiledRule, sink_name: &str, sink: &CompiledSink) -> Vec<ResourceWarning> {
    let variables = sink.templates().flat_map(|(field, template)| template.variables().map(move |one| (field, one)));
    ResourceWarning::distinct(variables.filter_map(|(field, (name, path))| {
        let (code, problem) = variable_problem(&rule.statement, path)?;
        // These are the defaults, which are meant to be the client and the topic of the original message.
        if matches!((field, name), ("key", "clientid") | ("topic", "topic")) {
            return None;
        }
        let message = format!("with rule {:?}, ${{{name}}} in the {field} of sink {sink_name:?} {problem}", rule.name);
        Some(ResourceWarning::new(code, field, message))
    }))
}

/// Finds a column of a PostgreSQL sink whose field the rule never outputs.
pub(super) fn check_columns(rule: &CompiledRule, sink_name: &str, sink: &CompiledSink) -> Option<ResourceWarning> {
    let SinkTarget::Postgres(postgres) = &sink.target else { return None };
    let parsed = &rule.statement.parsed;
    if parsed.passes_payload() || parsed.may_output("payload") || sink.templates().any(|(field, _)| field == "value") {
        return None;
    }

    let is_output = |name: &str| {
        parsed.may_output(name) || parsed.outputs().any(|(output, _)| first_key(output).eq_ignore_ascii_case(name))
    };
    let is_missing = |path: FieldPath| match path.keys.as_slice() {
        [first, name, ..] if first == "payload" => !is_output(name),
        [name, ..] => !is_built_in(name) && !is_output(name),
        [] => false,
    };

    let (column, field) = postgres.columns.iter().find(|(_, field)| FieldPath::parse(field).is_ok_and(is_missing))?;
    let message =
        format!("rule {:?} has no output {field:?} for the column {column:?} of sink {sink_name:?}", rule.name);
    Some(ResourceWarning::new("empty_variable", "columns", message))
}

fn variable_problem(rule: &RuleStatement, path: &[Segment]) -> Option<(&'static str, String)> {
    let name = first_key(path);
    if name == "payload" && (!rule.parsed.passes_payload() || rule.parsed.dialect() == Dialect::Aws) {
        let wanted = first_key(path.get(1..).filter(|rest| !rest.is_empty())?);
        return (!rule.parsed.may_output(wanted)).then(|| {
            ("empty_variable", format!("has no value: payload is the rule's output, which has no field {wanted:?}"))
        });
    }

    if rule.selects_only_events() && missing_event_field(rule, path).is_some() {
        return Some(("empty_variable", "has no value: the selected events do not have it".to_owned()));
    }

    let is_renamed = rule
        .parsed
        .outputs()
        .any(|(output, expression)| first_key(output) == name && expression.as_path() != path.get(..1));

    (is_renamed || (rule.parsed.topic_is_filter() && matches!(name, "topic" | "qos"))).then(|| {
        (
            "ambiguous_name",
            format!("can differ from the {name} in the rule's output; for that, use ${{payload.{name}}}"),
        )
    })
}

/// Renders the sink's topic for a sample of each filter of the rule.
pub(super) fn check_topic(rule: &CompiledRule, sink_name: &str, sink: &CompiledSink) -> Option<ResourceWarning> {
    rule.statement.filters().find_map(|filter| {
        let sample = if filter == "#" { "x/y".to_owned() } else { filter.replace(['+', '#'], "x") };
        let (topic, ..) = sink.render(sample_record(&sample)?).ok()?;
        let problem = match &sink.target {
            SinkTarget::Http(_) | SinkTarget::Postgres(_) | SinkTarget::Republish(_) => None,
            SinkTarget::Kafka(_) => kafka_topic_problem(&topic),
            SinkTarget::Mqtt(mqtt) => {
                is_event_topic(&mqtt.prefixes.apply(&topic)).then_some("many brokers reserve it; add a prefix")
            }
            SinkTarget::RocketMq(_) => rocketmq_topic_problem(&topic),
        }?;

        let message =
            format!("with rule {:?}, sink {sink_name:?} sends to a topic such as {topic:?}: {problem}", rule.name);
        Some(ResourceWarning::new("invalid_topic", "topic", message))
    })
}

/// Finds a rule that selects what its own republish sink publishes.
pub(super) fn check_cycle(rule: &CompiledRule, sink_name: &str, sink: &CompiledSink) -> Option<ResourceWarning> {
    let SinkTarget::Republish(republish) = &sink.target else { return None };
    let topic = sink.templates().find(|(field, _)| *field == "topic")?.1.sample();
    (!republish.skip_rules && rule.statement.matches_topic(&topic)).then(|| {
        let message = format!(
            "rule {:?} also selects the messages of sink {sink_name:?}, such as {topic:?}, and several such rules \
             multiply them; choose another topic, or set skip_rules",
            rule.name
        );
        ResourceWarning::new("republish_cycle", "topic", message)
    })
}

fn sample_record(topic: &str) -> Option<Record> {
    let topic = topic.to_owned();
    let properties = MessageProperties::default();
    let message = Arc::new(Message { topic, payload: b"1".to_vec(), qos: QoS::AtMostOnce, retain: false, properties });
    let id = MessageId::new(1, 0, 0);
    let client_id = ClientId::new("x").ok()?;
    Some(Record { id, client_id, username: "x".into(), address: "192.0.2.1".into(), message })
}
