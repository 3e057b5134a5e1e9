//! Finds what a statement cannot get from Rollcall, and where its result may surprise its author.

mod ambiguity;
mod aws;
mod emqx;

pub(crate) use ambiguity::ambiguity;

use crate::dialect::Dialect;
use crate::functions::Prepared;
use crate::input::Input;
use crate::operators::Operator;
use crate::tree::{Item, Kind, Naming, Node, Tree, first_key};
use rollcall_expression::Segment;
use serde_json::Value as Json;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Warning {
    pub code: &'static str,
    pub message: String,
}

fn warning(code: &'static str, message: impl Into<String>) -> Warning {
    Warning { code, message: message.into() }
}

fn difference(message: impl Into<String>) -> Warning {
    warning("dialect_difference", message)
}

/// Returns the offset of a name that can never have its value, and the problem.
pub(crate) fn unsupported(tree: &Tree, filters: &[String]) -> Option<(usize, String)> {
    tree.nodes().find_map(|node| {
        let path = node.as_path()?;
        let problem = match tree.dialect {
            Dialect::Emqx => emqx::unsupported(tree, filters, node.at, path),
            Dialect::Aws => aws::unsupported(tree, first_key(path)),
            Dialect::Rollcall => None,
        };

        Some((node.at, problem?))
    })
}

pub(crate) fn warnings(tree: &Tree, filters: &[String]) -> Vec<Warning> {
    let mut warnings = match tree.dialect {
        Dialect::Emqx => emqx::warnings(tree, filters),
        Dialect::Aws => aws::warnings(tree),
        Dialect::Rollcall => Vec::new(),
    };
    warnings.extend(tree.nodes().filter_map(|node| hyphenated_name(tree, node)));
    warnings.extend(tree.nodes().filter_map(regex_difference));

    for item in tree.select.iter().filter(|_| tree.dialect != Dialect::Rollcall) {
        if let Item::Output { target, naming: Naming::SourceText, .. } = item {
            let name = first_key(target);
            warnings.push(difference(format!("the output {name} is named by its text; give it a name with AS")));
        }
    }

    warnings
}

fn regex_difference(node: &Node) -> Option<Warning> {
    let Kind::Call(_, Prepared::Regex(pattern)) = &node.kind else { return None };
    Some(difference(format!("in a regular expression, {}", pattern.dialect_difference()?)))
}

/// Finds `device-id`, which is a subtraction.
fn hyphenated_name(tree: &Tree, node: &Node) -> Option<Warning> {
    let Kind::Arithmetic(operators) = &node.kind else { return None };
    operators.iter().zip(node.children.windows(2)).find_map(|(operator, pair)| {
        let left = pair[0].as_path()?;
        let right = first_key(pair[1].as_path()?);
        let length: usize = left.chunks(1).map(|key| first_key(key).len() + 1).sum();
        let is_operand = right == first_key(left) || right == "payload" || is_defined(tree, right, pair[1].at);
        (*operator == Operator::Subtract && pair[0].at + length == pair[1].at && !is_operand).then(|| {
            let name = format!("{}-{right}", first_key(&left[left.len() - 1..]));
            warning(
                "ambiguous_name",
                format!("{name} is a subtraction; write `{name}` for a field, or spaces around -"),
            )
        })
    })
}

/// Warns if the statement reads fields of a payload that it cannot parse, or not exactly.
pub(crate) fn unreadable_payload(tree: &Tree, input: &Input<'_>) -> Option<Warning> {
    let is_field = |path: &[Segment]| tree.dialect == Dialect::Aws || (first_key(path) == "payload" && path.len() > 1);
    if input.record.message.payload.is_empty() || !tree.nodes().filter_map(Node::as_path).any(is_field) {
        return None;
    }

    let exact = input.checked_json().ok()?;
    if exact.is_undefined() {
        return Some(warning("invalid_json", "the payload is not valid JSON, so its fields have no value"));
    }

    let message = "only a rule with a dialect reads long numbers exactly, and accepts NaN or a final null byte; set \
                   \"dialect\" to rollcall";
    (tree.is_basic && exact != input.json()).then(|| warning("dialect_not_named", message))
}

pub(crate) fn omitted_output(tree: &Tree, records: &[Json]) -> Option<Warning> {
    let is_omitted = |path: &[Segment], record: &Json| {
        let mut keys = path.iter().map_while(|segment| if let Segment::Key(key) = segment { Some(key) } else { None });
        keys.try_fold(record, |object, key| object.get(&**key)).is_none()
    };

    let name = tree.select.iter().filter(|_| tree.dialect == Dialect::Emqx).find_map(|item| match item {
        Item::Output { target, .. } if records.iter().any(|record| is_omitted(target, record)) => {
            Some(first_key(&target[target.len() - 1..]))
        }
        _ => None,
    })?;

    Some(difference(format!(
        "the output {name} has no value and is omitted; for the string that EMQX 5 writes, use coalesce(…, 'undefined')"
    )))
}

/// Returns true if the expression at this offset can read a variable or an output of this name.
fn is_defined(tree: &Tree, name: &str, at: usize) -> bool {
    // `INCASE` and the `WHERE` of `FOREACH` are evaluated before `DO`.
    let first_condition = tree.for_each.as_ref().and_then(|each| each.incase.as_ref().or(tree.condition.as_ref()));
    let mut outputs = tree.select.iter().filter_map(Item::named);
    tree.is_variable(name)
        || (first_condition.is_none_or(|condition| at < condition.at)
            && outputs.any(|(output, node)| output == name && node.descendants().all(|one| one.at < at)))
}
