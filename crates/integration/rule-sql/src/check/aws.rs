//! Checks a statement in AWS's dialect.

use super::{Warning, difference, warning};
use crate::input::aws::REASONS;
use crate::inspect::{Operand, comparisons};
use crate::operators::Operator;
use crate::topics::{AWS_EVENTS, AWS_INGEST};
use crate::tree::{Item, Kind, Node, Tree, first_key};
use crate::value::Value;

fn selects_only_events(tree: &Tree) -> bool {
    !tree.from.is_empty() && tree.from.iter().all(|source| source.filter.starts_with(AWS_EVENTS))
}

pub(super) fn unsupported(tree: &Tree, name: &str) -> Option<String> {
    if name.starts_with('@') && !tree.bindings.is_empty() && !tree.is_variable(name) {
        return Some(format!("SET does not define the variable {name}"));
    }
    (matches!(name, "thingName" | "connectFailureReason") && selects_only_events(tree))
        .then(|| format!("the field {name} of lifecycle events is not supported"))
}

pub(super) fn warnings(tree: &Tree) -> Vec<Warning> {
    let mut warnings: Vec<_> = tree.nodes().filter_map(check_node).collect();
    if tree.from.is_empty() {
        warnings.push(difference(format!("without FROM, the rule gets only the messages to {AWS_INGEST}RULE_NAME/#")));
    }

    for filter in tree.from.iter().map(|source| &source.filter) {
        if filter.starts_with("$aws/") && !filter.starts_with(AWS_EVENTS) && !filter.starts_with(AWS_INGEST) {
            let problem = "Rollcall has no shadows, jobs or other AWS services, so only clients publish here";
            warnings.push(warning("unsupported_filter", format!("{filter:?}: {problem}")));
        }
    }

    for name in tree.condition.iter().flat_map(Node::names).map(first_key) {
        let mut outputs = tree.select.iter().filter_map(Item::named);
        if outputs.any(|(output, node)| output == name && node.names().all(|path| first_key(path) != name)) {
            let message = format!("{name} in WHERE is a field of the payload, as in AWS, and not the alias");
            warnings.push(warning("alias_not_applied", message));
        }
    }

    for (path, operand) in comparisons(tree).filter(|_| selects_only_events(tree)) {
        if let ("disconnectReason", Operand::Text(text)) = (first_key(path), operand)
            && REASONS.iter().all(|(_, reason)| *reason != text)
        {
            warnings.push(warning("suspicious_comparison", format!("disconnectReason is never '{text}'")));
        }
    }

    warnings
}

fn check_node(node: &Node) -> Option<Warning> {
    let is_decimal = |one: &Node| matches!(one.as_literal(), Some(Value::Float(_))) || one.function_name() == "float";
    match &node.kind {
        Kind::Arithmetic(operators) if operators.contains(&Operator::Divide) && !node.descendants().any(is_decimal) => {
            let message = "/ gives an integer for two integers, as AWS documents; for a fraction, write 10.0 for 10";
            Some(warning("integer_division", message))
        }
        Kind::Or if node.children.windows(2).any(|pair| pair[0].names().ne(pair[1].names())) => Some(difference(
            "OR is true if one side is, even if the other reads a missing field; AWS may treat that as undefined",
        )),
        _ if node.function_name() == "bitnot" => Some(difference("bitnot() inverts the sign too: bitnot(13) is -14")),
        _ if node.function_name() == "principal" => {
            Some(difference("principal() is the client's user name, not the id of its certificate"))
        }
        _ => None,
    }
}
