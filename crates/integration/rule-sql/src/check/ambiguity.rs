//! Finds the parts of a statement without a dialect that mean something else in EMQX or AWS.

use super::{Warning, is_defined, warning};
use crate::input::native;
use crate::operators::Operator;
use crate::topics::{AWS_EVENTS, Event, is_event_topic};
use crate::tree::{Item, Kind, Naming, Node, Tree, first_key};
use rollcall_expression::Segment;

const PAYLOAD: &str = "payload is parsed JSON here, a string in EMQX, and a field of the payload in AWS";

pub(crate) fn ambiguity(tree: &Tree, filters: &[String]) -> Option<Warning> {
    let names = || tree.nodes().filter_map(Node::as_path).map(first_key);
    let has_events = filters.iter().any(|filter| is_event_topic(filter));

    // Only a statement that was written for Rollcall has these.
    let is_own_event =
        |filter: &String| is_event_topic(filter) && Event::of_topic(filter).is_none() && filter != "$events/#";
    let is_own_name = |name| name == native::USER_PROPERTIES || (has_events && matches!(name, "epoch" | "online"));
    if filters.iter().any(is_own_event) || names().any(|name| is_own_name(name) && !is_computed(tree, name)) {
        return None;
    }

    // EMQX puts topics in double quotes, and AWS in single ones.
    let like_aws = !has_events && tree.for_each.is_none() && tree.from.iter().all(|source| !source.is_double_quoted);
    let difference = (filters.iter().find_map(|filter| of_filter(filter)))
        .or_else(|| tree.nodes().find_map(|node| of_node(tree, node, has_events, like_aws)))
        .or_else(|| tree.select.iter().find_map(|item| of_output(tree, item)))?;
    let advice = "Set the rule's \"dialect\" (--dialect in a test) to emqx, aws or rollcall: the product for which it was written";
    Some(warning("dialect_not_named", format!("{difference}. {advice}")))
}

fn is_computed(tree: &Tree, name: &str) -> bool {
    tree.select.iter().filter_map(Item::named).any(|(output, node)| output == name && node.as_path().is_none())
}

fn of_filter(filter: &str) -> Option<String> {
    let is_emqx_3 = filter == "message.publish" || Event::ALL.iter().any(|event| event.name() == filter);
    (is_emqx_3 || filter.starts_with(AWS_EVENTS)).then(|| format!("{filter} is an ordinary topic here, not an event"))
}

fn of_output(tree: &Tree, item: &Item) -> Option<String> {
    Some(match item {
        Item::Star if tree.passes_payload() => {
            "SELECT * is the unchanged payload here and in AWS, and all fields of the message in EMQX".into()
        }
        Item::Star => "* stands for other fields here than in EMQX and AWS".into(),
        Item::Output { node, .. } if node.is_payload() => PAYLOAD.into(),
        Item::Output { target, naming: Naming::SourceText, .. } => {
            format!("the output {} has another name in EMQX and AWS", first_key(target))
        }
        _ => return None,
    })
}

fn is_payload_field(node: &Node) -> bool {
    node.as_path().is_some_and(|path| first_key(path) == "payload")
}

fn compares_optional_field(node: &Node) -> bool {
    let is_optional =
        |one: &Node| one.as_path().is_some_and(|path| !matches!(first_key(path), "clientid" | "topic" | "qos"));
    matches!(node.kind, Kind::Compare(_) | Kind::In) && node.children.iter().any(is_optional)
}

/// Returns the children that can be the value of `CASE` or `COALESCE`.
fn branches(node: &Node) -> &[Node] {
    match node.kind {
        Kind::Case { .. } => &node.children[node.children.len() / 2..],
        Kind::Coalesce => &node.children,
        _ => &[],
    }
}

fn of_node(tree: &Tree, node: &Node, has_events: bool, like_aws: bool) -> Option<String> {
    const INDEXES: &str = "indexes start at 0 here and in AWS, and at 1 in EMQX";

    let name = match &node.kind {
        Kind::Name(path) if path.iter().any(|one| matches!(one, Segment::Index(_))) => return Some(INDEXES.into()),
        Kind::Access if !like_aws => return Some(INDEXES.into()),
        Kind::Arithmetic(operators) if like_aws && operators.contains(&Operator::Divide) => {
            return Some("/ keeps the fraction here, and gives an integer for two integers in AWS".into());
        }
        Kind::Call(function, _) if function.depends_on_dialect() => {
            return Some(format!("{}() treats some values differently in EMQX and AWS", function.name));
        }
        Kind::Not if node.descendants().any(compares_optional_field) => {
            return Some("NOT of a comparison with a missing field is NULL here, and true in EMQX".into());
        }
        Kind::Array | Kind::Object(_) if node.children.iter().any(Node::is_payload) => return Some(PAYLOAD.into()),
        _ if tree.is_basic && branches(node).iter().any(is_payload_field) => {
            return Some("without a dialect, CASE and COALESCE give NULL for an object or array".into());
        }
        _ => first_key(node.as_path()?),
    };

    let is_renamed =
        |(output, one): (&str, &Node)| output == name && one.as_path().is_none_or(|path| first_key(path) != name);
    let is_alias = is_defined(tree, name, node.at) && tree.select.iter().filter_map(Item::named).any(is_renamed);
    let in_where = tree.condition.as_ref().is_some_and(|condition| node.at >= condition.at);
    let problem = if tree.is_variable(name) || name == "payload" && !is_alias {
        return None;
    } else if like_aws {
        "is a field of the payload in AWS, but not here"
    } else if is_alias {
        if tree.names.aliases.contains_key(name) && (in_where || !tree.is_basic) {
            return None;
        }
        "is the alias in EMQX, but not here"
    } else if !has_events && !native::is_built_in(name) {
        "is a user property here, a field of the message in EMQX, and of the payload in AWS"
    } else if matches!(name, "reason" | "sub_props" | "unsub_props" | "proto_name" | "metadata") {
        "has other values in EMQX"
    } else {
        return None;
    };

    Some(format!("{name} {problem}"))
}
