//! The syntax tree of a statement.

use crate::dialect::Dialect;
use crate::functions::{Function, Prepared};
use crate::operators::Operator;
use crate::value::Value;
use rollcall_expression::{Comparison, Segment};
use std::collections::BTreeMap;

/// An expression. Chains of operators are lists, so only nesting makes the tree deeper.
pub struct Node {
    pub(crate) kind: Kind,
    pub(crate) children: Vec<Node>,
    /// The byte offset in the statement.
    pub(crate) at: usize,
}

pub(crate) enum Kind {
    Literal(Value),
    Name(Vec<Segment>),
    /// AWS's `*` as a value.
    Document,
    /// A value, and then the keys, indexes and ranges to follow in it.
    Access,
    Range(i64, i64),
    Array,
    Object(Vec<String>),
    Not,
    And,
    Or,
    /// The operators between the children.
    Arithmetic(Vec<Operator>),
    Compare(Comparison),
    IsNull,
    /// A value, and then the list.
    In,
    Between,
    Like(Option<char>),
    /// The operand if there is one, every `WHEN`, every `THEN`, and `ELSE`.
    Case {
        has_operand: bool,
    },
    Coalesce,
    Call(&'static Function, Prepared),
    /// A nested query over the first child. The second is its condition.
    Query {
        select: Select,
        alias: Option<String>,
    },
    Exists,
}

pub(crate) type Select = Vec<Item>;

pub(crate) enum Item {
    Star,
    /// `name.*`: the fields of an object.
    Spread(Node),
    /// `SELECT VALUE`: the whole output.
    Value(Node),
    Output {
        target: Vec<Segment>,
        node: Node,
        naming: Naming,
    },
}

/// Where the name of an output comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Naming {
    Alias,
    Field,
    SourceText,
}

pub(crate) struct ForEach {
    pub(crate) array: Node,
    pub(crate) variable: String,
    pub(crate) incase: Option<Node>,
}

pub(crate) struct Source {
    pub(crate) at: usize,
    pub(crate) filter: String,
    pub(crate) is_double_quoted: bool,
}

pub(crate) struct Tree {
    pub(crate) dialect: Dialect,
    /// True if the rule names no dialect and has only syntax that format 7 can store. Its results must never change.
    pub(crate) is_basic: bool,
    /// The variables of `SET`, or the items of `FOREACH` before the array.
    pub(crate) bindings: Select,
    pub(crate) for_each: Option<ForEach>,
    pub(crate) select: Select,
    pub(crate) from: Vec<Source>,
    pub(crate) condition: Option<Node>,
    pub(crate) names: ResolvedNames,
}

#[derive(Default)]
pub(crate) struct ResolvedNames {
    /// The outputs that other expressions can read, each with its path if it only renames a field.
    pub(crate) aliases: BTreeMap<String, Option<Vec<Segment>>>,
    /// The number of outputs to evaluate before `WHERE`, which reads the last of them.
    pub(crate) outputs_before_where: usize,
    /// True if `topic` is the filter of a subscription event, and not the topic on which the event is published.
    pub(crate) topic_is_filter: bool,
}

/// Returns the key that a path starts with, or an empty string.
#[must_use]
pub fn first_key(path: &[Segment]) -> &str {
    if let [Segment::Key(key), ..] = path { key } else { "" }
}

impl Item {
    pub(crate) fn node(&self) -> Option<&Node> {
        match self {
            Item::Star => None,
            Item::Spread(node) | Item::Value(node) | Item::Output { node, .. } => Some(node),
        }
    }

    pub(crate) fn named(&self) -> Option<(&str, &Node)> {
        if let Item::Output { target, node, .. } = self { Some((first_key(target), node)) } else { None }
    }
}

impl Node {
    pub(crate) fn new(at: usize, kind: Kind, children: Vec<Node>) -> Self {
        Node { kind, children, at }
    }

    pub(crate) fn literal(at: usize, value: impl Into<Value>) -> Self {
        Node::new(at, Kind::Literal(value.into()), Vec::new())
    }

    pub(crate) fn as_literal(&self) -> Option<&Value> {
        if let Kind::Literal(value) = &self.kind { Some(value) } else { None }
    }

    pub(crate) fn function_name(&self) -> &'static str {
        if let Kind::Call(function, _) = &self.kind { function.name } else { "" }
    }

    /// Returns the path if the expression is only a name.
    #[must_use]
    pub fn as_path(&self) -> Option<&[Segment]> {
        if let Kind::Name(path) = &self.kind { Some(path) } else { None }
    }

    pub(crate) fn is_payload(&self) -> bool {
        matches!(self.as_path(), Some([Segment::Key(key)]) if &**key == "payload")
    }

    /// Returns every name that the expression reads.
    pub fn names(&self) -> impl Iterator<Item = &[Segment]> {
        self.descendants().filter_map(Node::as_path)
    }

    /// Returns this node and all below it, depth first.
    pub(crate) fn descendants(&self) -> impl Iterator<Item = &Node> {
        let mut pending = vec![self];
        std::iter::from_fn(move || {
            let node = pending.pop()?;
            pending.extend(node.children.iter().rev());
            if let Kind::Query { select, .. } = &node.kind {
                pending.extend(select.iter().filter_map(Item::node));
            }
            Some(node)
        })
    }
}

impl Tree {
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        let items = self.bindings.iter().chain(&self.select).filter_map(Item::node);
        let loops = self.for_each.iter().flat_map(|each| [&each.array].into_iter().chain(&each.incase));
        items.chain(loops).chain(&self.condition).flat_map(Node::descendants)
    }

    /// Returns true if `SET` or `FOREACH` defines the name.
    pub(crate) fn is_variable(&self, name: &str) -> bool {
        self.for_each.as_ref().is_some_and(|each| each.variable == name)
            || self.bindings.iter().filter_map(Item::named).any(|(bound, _)| bound == name)
    }

    pub(crate) fn has_star(&self) -> bool {
        self.select.iter().any(|item| matches!(item, Item::Star))
    }

    /// Returns true if the output is the payload as it is.
    pub(crate) fn passes_payload(&self) -> bool {
        self.dialect != Dialect::Emqx && self.for_each.is_none() && matches!(self.select[..], [Item::Star])
    }
}
