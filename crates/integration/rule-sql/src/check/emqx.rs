//! Checks a statement in EMQX's dialect.

use super::{Warning, difference, is_defined, warning};
use crate::input::emqx::{HEADERS, fields, unavailable_fields};
use crate::topics::Event;
use crate::tree::{Node, Tree, first_key};
use crate::value::Value;
use rollcall_expression::Segment;
use std::collections::BTreeSet;

fn events(filters: &[String]) -> impl Iterator<Item = Option<Event>> {
    filters.iter().map(|filter| Event::of_topic(filter))
}

pub(super) fn unsupported(tree: &Tree, filters: &[String], at: usize, path: &[Segment]) -> Option<String> {
    let problem = match (first_key(path), first_key(&path[1..])) {
        ("headers", part) if HEADERS.contains(&part) => return None,
        ("client_attrs", part) if !part.is_empty() => {
            format!(
                "client_attrs.{part} is not supported: clients have no attributes; use an enhancement rule to add a user property"
            )
        }
        (name, _) => {
            let event = events(filters).find(|event| unavailable_fields(*event).contains(&name))?;
            let advice = match name {
                "peername" => "; peerhost has the address without the port",
                "headers" => ", except for headers.peerhost, headers.username and headers.properties",
                _ => "",
            };

            format!("the field {name} is not supported for {}{advice}", event.map_or("messages", Event::topic))
        }
    };

    // An output such as `headers.username` does not define the rest of `headers`.
    (first_key(path) == "headers" || !is_defined(tree, first_key(path), at)).then_some(problem)
}

pub(super) fn warnings(tree: &Tree, filters: &[String]) -> Vec<Warning> {
    let known: BTreeSet<_> = events(filters).flat_map(fields).chain(["headers", "undefined"]).collect();
    let mut warnings: Vec<_> = tree.nodes().filter_map(|node| check_node(tree, node, &known)).collect();
    if tree.has_star() {
        let absent: BTreeSet<_> = events(filters).flat_map(unavailable_fields).copied().collect();
        warnings.push(difference(format!("* has EMQX's fields except for {}", Vec::from_iter(absent).join(", "))));
    }

    for filter in tree.from.iter().map(|source| &source.filter) {
        if filter.starts_with("$events/") && filter.contains(['+', '#']) {
            warnings.push(difference(format!("{filter} selects only connects, disconnects and subscription changes")));
        }
    }

    warnings
}

fn check_node(tree: &Tree, node: &Node, known: &BTreeSet<&str>) -> Option<Warning> {
    let has_local = || node.children.iter().any(|one| one.as_literal().and_then(Value::as_str) == Some("local"));
    let program = node.children.first().and_then(Node::as_literal).and_then(Value::as_str).unwrap_or_default();
    match node.function_name() {
        "format_date" | "date_to_unix_ts" | "timezone_to_offset_seconds" if !has_local() => return None,
        name @ ("format_date"
        | "date_to_unix_ts"
        | "timezone_to_offset_seconds"
        | "now_rfc3339"
        | "unix_ts_to_rfc3339") => {
            return Some(difference(format!(
                "{name}() uses UTC as the local time zone; format_date() takes an offset"
            )));
        }
        "jq" if ["to_entries", "keys_unsorted", ".[]", "paths", "tojson"].iter().any(|part| program.contains(part)) => {
            return Some(difference("jq() visits the fields of an object in the order of their names"));
        }
        _ => {}
    }

    let path = node.as_path()?;
    let name = first_key(path);
    if path.contains(&Segment::Index(0)) {
        return Some(warning("unknown_field", format!("[0] in {name} has no value, because indexes start at 1")));
    }

    (!known.contains(name) && !is_defined(tree, name, node.at)).then(|| {
        let advice = format!("write payload.{name} for a field of the payload, or '{name}' for a string");
        warning("unknown_field", format!("{name} has no value, because nothing in FROM has such a field; {advice}"))
    })
}
