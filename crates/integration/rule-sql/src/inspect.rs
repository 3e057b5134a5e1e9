//! Finds what a statement compares its names with, and decides what those names refer to.

use crate::dialect::Dialect;
use crate::input::{emqx, native};
use crate::topics::{Event, is_event_topic};
use crate::tree::{Item, Kind, Node, ResolvedNames, Tree, first_key};
use crate::value::Value;
use rollcall_expression::{Comparison, Segment};
use std::{collections::BTreeSet, ops::Range};

/// What a name is compared with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operand<'a> {
    Null,
    Text(&'a str),
    /// The pattern after `LIKE`.
    Pattern(&'a str),
    Name(&'a [Segment]),
}

pub(crate) fn comparisons(tree: &Tree) -> impl Iterator<Item = (&[Segment], Operand<'_>)> {
    tree.nodes().flat_map(|node| {
        let (path, positions) = tested_name(node).unwrap_or_default();
        node.children[positions].iter().filter_map(move |operand| {
            let operand = match (&operand.kind, &node.kind) {
                (Kind::Literal(Value::Null), _) => Operand::Null,
                (Kind::Literal(Value::Text(text)), Kind::Like(_)) => Operand::Pattern(text),
                (Kind::Literal(Value::Text(text)), _) => Operand::Text(text),
                _ => Operand::Name(operand.as_path()?),
            };

            Some((path, operand))
        })
    })
}

pub(crate) fn excludes(names: &ResolvedNames, condition: &Node, field: &str, text: &str) -> bool {
    let child_excludes = |child| excludes(names, child, field, text);
    let is_other = |operand: &Node| operand.as_literal().and_then(Value::as_str).is_some_and(|other| other != text);
    match condition.kind {
        Kind::And => condition.children.iter().any(child_excludes),
        Kind::Or => condition.children.iter().all(child_excludes),
        Kind::Compare(Comparison::Equal) | Kind::In => tested_name(condition).is_some_and(|(path, positions)| {
            event_field(names, path) == Some(field) && condition.children[positions].iter().all(is_other)
        }),
        _ => false,
    }
}

/// Returns the name that a node tests, and the positions of the children that it is compared with.
fn tested_name(node: &Node) -> Option<(&[Segment], Range<usize>)> {
    let first = node.children.first()?.as_path();
    let count = node.children.len();
    match node.kind {
        Kind::Compare(Comparison::Equal | Comparison::NotEqual) => {
            first.map(|path| (path, 1..2)).or_else(|| Some((node.children.last()?.as_path()?, 0..1)))
        }
        Kind::Like(_) | Kind::In => Some((first?, 1..count)),
        Kind::Case { has_operand: true } => Some((first?, 1..count / 2)),
        _ => None,
    }
}

pub(crate) fn event_field<'a>(names: &'a ResolvedNames, path: &'a [Segment]) -> Option<&'a str> {
    let target = names.aliases.get(first_key(path)).filter(|_| path.len() == 1).and_then(Option::as_deref);
    match target.unwrap_or(path) {
        [Segment::Key(field)] => Some(field),
        [Segment::Key(first), Segment::Key(field)] if &**first == "payload" => Some(field),
        _ => None,
    }
}

pub(crate) fn resolve_names(tree: &mut Tree, filters: &[String], event_fields: &BTreeSet<&str>) {
    if tree.dialect == Dialect::Aws {
        return;
    }

    // A statement that distinguishes events by their topic needs that meaning of the name.
    let tests_event_topic = comparisons(tree).any(|(path, operand)| {
        first_key(path) == "topic"
            && matches!(operand, Operand::Text(text) | Operand::Pattern(text)
                if text.starts_with("$events") || text.contains("subscribed"))
    });
    tree.names.topic_is_filter =
        !tests_event_topic && filters.iter().filter_map(|filter| Event::of_topic(filter)).any(Event::is_subscription);

    let in_where: BTreeSet<_> = tree.condition.iter().flat_map(Node::names).map(first_key).collect();
    for (index, item) in tree.select.iter().enumerate() {
        let Some((name, node)) = item.named() else { continue };
        let is_input = native::is_built_in(name)
            || event_fields.contains(name)
            || node.names().any(|path| first_key(path) == name);
        if tree.dialect == Dialect::Emqx || !is_input {
            tree.names.aliases.insert(name.to_owned(), node.as_path().map(<[_]>::to_vec));
        }

        // A basic statement reads a renamed field from the message.
        let is_output = |target: &Option<_>| !tree.is_basic || target.is_none();
        if in_where.contains(name) && tree.names.aliases.get(name).is_some_and(is_output) {
            tree.names.outputs_before_where = index + 1;
        }
    }

    // In a message, `reason` is the publisher's own data.
    if filters.iter().all(|filter| is_event_topic(filter)) {
        respell_reasons(tree);
    }
}

/// Lets a statement compare `reason` with the spelling of either product.
fn respell_reasons(tree: &mut Tree) {
    let respell = if tree.dialect == Dialect::Emqx { emqx::reason } else { native::own_reason };
    let outputs = tree.select.iter_mut().filter_map(|item| match item {
        Item::Star => None,
        Item::Spread(node) | Item::Value(node) | Item::Output { node, .. } => Some(node),
    });

    let mut pending: Vec<_> = outputs.chain(&mut tree.condition).collect();
    while let Some(node) = pending.pop() {
        let tested = tested_name(node).filter(|(path, _)| event_field(&tree.names, path) == Some("reason"));
        let positions = tested.unwrap_or_default().1;
        for child in &mut node.children[positions] {
            if let Some(other) = child.as_literal().and_then(Value::as_str).and_then(respell) {
                child.kind = Kind::Literal(other.into());
            }
        }

        pending.extend(&mut node.children);
    }
}
