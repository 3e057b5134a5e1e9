//! Finds the names that a statement reads, and what it compares them with.

use super::condition::Condition;
use super::select::{Expression, SelectItem};
use super::statement::Statement;
use super::tree::{Comparison, Node};
use super::value::{Segment, Value};

/// What a name is compared with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operand<'a> {
    Null,
    Text(&'a str),
    /// The pattern after `LIKE`.
    Pattern(&'a str),
    Name(&'a [Segment]),
}

impl Expression {
    /// Returns every name that the expression reads.
    #[must_use]
    pub fn names(&self) -> Vec<&[Segment]> {
        descendants(vec![&self.0]).filter_map(name_of).collect()
    }
}

impl Condition {
    /// Returns every name that the condition reads.
    #[must_use]
    pub fn names(&self) -> Vec<&[Segment]> {
        descendants(vec![&self.root]).filter_map(name_of).collect()
    }
}

impl Statement {
    /// Returns each test of a name by `=`, `!=`, `IN`, `LIKE` or `CASE name WHEN`, in `SELECT` and in `WHERE`.
    #[must_use]
    pub fn comparisons(&self) -> Vec<(&[Segment], Operand<'_>)> {
        let outputs = self.select.named().map(|(_, expression)| &expression.0);
        let mut found = Vec::new();
        for node in descendants(outputs.chain(self.condition.iter().map(|condition| &condition.root)).collect()) {
            let Some((path, positions)) = tested_name(node) else { continue };
            for operand in children(node).into_iter().skip(positions.start).take(positions.len()) {
                let operand = match operand {
                    Node::Literal(Value::Null) => Operand::Null,
                    Node::Literal(Value::Text(text)) if matches!(node, Node::Like { .. }) => Operand::Pattern(text),
                    Node::Literal(Value::Text(text)) => Operand::Text(text),
                    Node::Name(other) => Operand::Name(other),
                    _ => continue,
                };
                found.push((path, operand));
            }
        }
        found
    }

    /// Replaces each string in [`Self::comparisons`] for which `replacement` returns another.
    pub fn replace_compared_text(&mut self, replacement: impl Fn(&[Segment], &str) -> Option<&'static str>) {
        let outputs = self.select.items.iter_mut().filter_map(|item| match item {
            SelectItem::Named { expression, .. } => Some(&mut expression.0),
            SelectItem::Star => None,
        });
        let mut pending: Vec<&mut Node> = outputs.chain(self.condition.iter_mut().map(|one| &mut one.root)).collect();
        while let Some(node) = pending.pop() {
            let (path, positions) = tested_name(node).map(|(path, at)| (path.to_vec(), at)).unwrap_or_default();
            for (position, child) in children_mut(node).into_iter().enumerate() {
                if let Node::Literal(Value::Text(text)) = &mut *child
                    && positions.contains(&position)
                    && let Some(other) = replacement(&path, text)
                {
                    *text = other.into();
                }
                pending.push(child);
            }
        }
    }
}

fn name_of(node: &Node) -> Option<&[Segment]> {
    if let Node::Name(path) = node { Some(path) } else { None }
}

/// Returns the name that a node tests, and the positions of the children that it is compared with.
fn tested_name(node: &Node) -> Option<(&[Segment], std::ops::Range<usize>)> {
    match node {
        Node::Compare { left, operator: Comparison::Equal | Comparison::NotEqual, right } => {
            name_of(left).map(|path| (path, 1..2)).or_else(|| Some((name_of(right)?, 0..1)))
        }
        Node::Like { value, .. } => Some((name_of(value)?, 1..2)),
        Node::In { value, list } => Some((name_of(value)?, 1..list.len() + 1)),
        Node::Case { operand: Some(operand), branches, .. } => Some((name_of(operand)?, 1..branches.len() + 1)),
        _ => None,
    }
}

/// Returns the nodes and everything below them, depth first.
fn descendants(mut pending: Vec<&Node>) -> impl Iterator<Item = &Node> {
    pending.reverse();
    std::iter::from_fn(move || {
        let node = pending.pop()?;
        pending.extend(children(node).into_iter().rev());
        Some(node)
    })
}

/// The children of `CASE` are its operand, every `WHEN`, every `THEN`, and `ELSE`.
fn children(node: &Node) -> Vec<&Node> {
    match node {
        Node::Literal(_) | Node::Name(_) => Vec::new(),
        Node::Not(inner) | Node::IsNull(inner) | Node::Call(_, inner) => vec![inner.as_ref()],
        Node::And(list) | Node::Or(list) | Node::Coalesce(list) => list.iter().collect(),
        Node::Compare { left, right, .. } => vec![left.as_ref(), right.as_ref()],
        Node::Like { value, pattern, .. } => vec![value.as_ref(), pattern.as_ref()],
        Node::Between { value, low, high } => vec![value.as_ref(), low.as_ref(), high.as_ref()],
        Node::In { value, list } => std::iter::once(value.as_ref()).chain(list).collect(),
        Node::Case { operand, branches, otherwise } => {
            let (whens, thens): (Vec<_>, Vec<_>) = branches.iter().map(|branch| (&branch.0, &branch.1)).unzip();
            operand.as_deref().into_iter().chain(whens).chain(thens).chain([otherwise.as_ref()]).collect()
        }
    }
}

/// Like [`children`], in the same order.
fn children_mut(node: &mut Node) -> Vec<&mut Node> {
    match node {
        Node::Literal(_) | Node::Name(_) => Vec::new(),
        Node::Not(inner) | Node::IsNull(inner) | Node::Call(_, inner) => vec![inner.as_mut()],
        Node::And(list) | Node::Or(list) | Node::Coalesce(list) => list.iter_mut().collect(),
        Node::Compare { left, right, .. } => vec![left.as_mut(), right.as_mut()],
        Node::Like { value, pattern, .. } => vec![value.as_mut(), pattern.as_mut()],
        Node::Between { value, low, high } => vec![value.as_mut(), low.as_mut(), high.as_mut()],
        Node::In { value, list } => std::iter::once(value.as_mut()).chain(list).collect(),
        Node::Case { operand, branches, otherwise } => {
            let (whens, thens): (Vec<_>, Vec<_>) = branches.iter_mut().map(|one| (&mut one.0, &mut one.1)).unzip();
            operand.as_deref_mut().into_iter().chain(whens).chain(thens).chain([otherwise.as_mut()]).collect()
        }
    }
}
