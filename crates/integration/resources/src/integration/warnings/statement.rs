//! Checks the names and values in a rule's statement against the messages and events that it selects.

use crate::{
    ResourceWarning,
    integration::{
        RuleStatement,
        record_fields::{NAMES, USER_PROPERTIES, first_key, is_built_in},
    },
    resource::filter_warning,
};
use rollcall_contracts::event_schema::{EventSchema, is_subscription_event, values_of};
use rollcall_expression::Segment;
use rollcall_rule_sql::{Dialect, Expression, Operand, own_reason};
use std::collections::BTreeSet;

/// The fields that a message has in EMQX's rules, but not here.
const EMQX_FIELDS: [&str; 8] =
    ["client_attrs", "flags", "headers", "metadata", "node", "peername", "pub_props", "publish_received_at"];

fn warning(code: &'static str, message: String) -> ResourceWarning {
    ResourceWarning::new(code, "sql", message)
}

pub(in crate::integration) fn of_statement(rule: &RuleStatement) -> Vec<ResourceWarning> {
    let mut warnings: Vec<_> = rule.filters().filter_map(check_filter).collect();
    warnings.extend(rule.parsed.warnings().into_iter().map(|found| warning(found.code, found.message)));

    if rule.parsed.dialect() != Dialect::Rollcall {
        let reasons = rule.parsed.comparisons().filter(|(path, operand)| {
            rule.parsed.event_field(path) == Some("reason")
                && matches!(operand, Operand::Text(text) if own_reason(text).is_none())
        });
        warnings.extend(reasons.filter_map(|(path, operand)| check_comparison(rule, path, operand)));
        return ResourceWarning::distinct(warnings);
    }

    let mut outputs = BTreeSet::new();
    let mut renamed = BTreeSet::new();
    for (target, expression) in rule.parsed.outputs() {
        let output = first_key(target);
        for path in expression.names() {
            let name = first_key(path);
            let is_alias = rule.parsed.is_alias(name);
            if renamed.contains(name) && is_alias && rule.parsed.is_basic() {
                let message =
                    format!("SELECT reads its own alias {name} only if the rule's dialect is rollcall or emqx");
                warnings.push(warning("alias_not_applied", message));
            } else if !is_alias || rule.parsed.is_basic() {
                warnings.extend(check_name(rule, path));
            }
        }

        if !outputs.insert(output) && target.len() == 1 {
            warnings.push(warning("duplicate_output", format!("only the last output named {output} is sent")));
        }

        if !matches!(expression.as_path(), Some([Segment::Key(key)]) if &**key == output) {
            renamed.insert(output);
        }
    }

    for path in rule.parsed.condition().into_iter().flat_map(Expression::names) {
        match first_key(path) {
            name if rule.parsed.is_alias(name) => {}
            name if renamed.contains(name) => {
                let message = format!("{name} in WHERE is the input of that name, not the alias; rename the alias");
                warnings.push(warning("alias_not_applied", message));
            }
            _ => warnings.extend(check_name(rule, path)),
        }
    }

    let comparisons = rule.parsed.comparisons();
    warnings.extend(comparisons.filter_map(|(path, operand)| check_comparison(rule, path, operand)));
    ResourceWarning::distinct(warnings)
}

fn check_filter(filter: &str) -> Option<ResourceWarning> {
    let problem = if filter.contains("${") {
        "FROM has no variables; use + for a level"
    } else if filter.starts_with("$bridges/") || filter.starts_with("$sources/") {
        "a source publishes to ordinary topics; select those, WHERE clientid = '$source/NAME'"
    } else {
        return filter_warning("sql", filter);
    };

    Some(warning("unsupported_filter", format!("{filter:?}: {problem}")))
}

fn check_name(rule: &RuleStatement, path: &[Segment]) -> Option<ResourceWarning> {
    let name = first_key(path);
    if name == "topic"
        && !rule.parsed.topic_is_filter()
        && rule.events().any(|event| is_subscription_event(event.topic))
    {
        let message = "topic is the event's own topic in this statement; use payload.topic for the filter of a \
                       subscription, and event for the kind of event";
        return Some(warning("ambiguous_name", message.to_owned()));
    }

    if rule.selects_only_events() {
        let field = missing_event_field(rule, path)?;
        let known = Vec::from_iter(rule.parsed.event_fields().iter().copied()).join(", ");
        let message = format!("{field} is always NULL, because no event in FROM has it; the fields are {known}");
        return Some(warning("unknown_field", message));
    }

    if is_built_in(name) || rule.parsed.event_fields().contains(name) {
        return None;
    }

    let plain = name.replace('_', "").to_ascii_lowercase();
    let advice = if NAMES.contains(&plain.as_str()) {
        format!("the built-in name is {plain}")
    } else if EMQX_FIELDS.contains(&name) {
        "messages have no such field".to_owned()
    } else {
        return None;
    };

    let message =
        format!("{name} is read as a user property; {advice}. For the property, write {USER_PROPERTIES}.{name}");
    Some(warning("unknown_field", message))
}

/// Returns the field that a name refers to, if none of the selected events has it.
pub(super) fn missing_event_field<'p>(rule: &RuleStatement, path: &'p [Segment]) -> Option<&'p str> {
    let field = match (first_key(path), path.get(1..)?) {
        ("payload", rest @ [_, ..]) => first_key(rest),
        ("peerhost", _) if rule.parsed.event_fields().contains("peername") => return None,
        (name @ ("username" | "peerhost"), _) | (name @ USER_PROPERTIES, [_, ..]) => name,
        (name, _) if is_built_in(name) => return None,
        (name, _) => name,
    };

    (!rule.parsed.event_fields().contains(field)).then_some(field)
}

fn check_comparison(rule: &RuleStatement, path: &[Segment], operand: Operand<'_>) -> Option<ResourceWarning> {
    let field = rule.parsed.event_field(path).filter(|field| rule.parsed.event_fields().contains(*field));
    let reasons: Vec<&str> = rule.events().flat_map(EventSchema::reasons).copied().collect();
    let message = match (field, operand) {
        (_, Operand::Null) => "a comparison with NULL is never true; use IS NULL or IS NOT NULL".to_owned(),
        (_, Operand::Name([Segment::Key(name)]))
            if !is_built_in(name) && !rule.parsed.is_alias(name) && !rule.parsed.event_fields().contains(&**name) =>
        {
            format!("{name:?} is read as a user property; write '{name}' for a string, or {USER_PROPERTIES}.{name:?}")
        }
        (Some("reason"), Operand::Text(text))
            if !reasons.contains(&text) && (rule.selects_only_events() || own_reason(text).is_some()) =>
        {
            format!("no event in FROM has the reason '{text}'; the reasons are {}", reasons.join(", "))
        }
        (Some("event"), Operand::Text(text))
            if rule.selects_only_events() && rule.events().all(|event| event.name != text) =>
        {
            let names: Vec<_> = rule.events().map(|event| event.name).collect();
            format!("no event in FROM is named '{text}'; the names are {}", names.join(", "))
        }
        (_, Operand::Text(text) | Operand::Pattern(text))
            if first_key(path) == "topic" && !rule.parsed.topic_is_filter() && text.contains(['+', '#']) =>
        {
            format!("+ and # in '{text}' are not wildcards here; put the filter after FROM, or use LIKE with %")
        }
        (Some(field), Operand::Text(text)) if rule.selects_only_events() => {
            let values = values_of(field).filter(|values| values.iter().all(|value| *value != text))?;
            format!("{field} is never '{text}'; its values are {}", Vec::from_iter(values).join(", "))
        }
        _ => return None,
    };

    Some(warning("suspicious_comparison", message))
}
