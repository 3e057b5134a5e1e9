//! The syntax tree of an expression.

use super::value::{Segment, Value};
use std::cmp::Ordering;

/// Chains of `AND` and `OR` are lists, so only nesting makes the tree deeper.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Node {
    Literal(Value<'static>),
    Name(Box<[Segment]>),
    Not(Box<Node>),
    And(Vec<Node>),
    Or(Vec<Node>),
    Compare {
        left: Box<Node>,
        operator: Comparison,
        right: Box<Node>,
    },
    IsNull(Box<Node>),
    In {
        value: Box<Node>,
        list: Vec<Node>,
    },
    Between {
        value: Box<Node>,
        low: Box<Node>,
        high: Box<Node>,
    },
    Like {
        value: Box<Node>,
        pattern: Box<Node>,
        escape: Option<char>,
    },
    /// Each branch is a `WHEN` and its `THEN`.
    Case {
        operand: Option<Box<Node>>,
        branches: Vec<(Node, Node)>,
        otherwise: Box<Node>,
    },
    Call(Function, Box<Node>),
    Coalesce(Vec<Node>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Comparison {
    pub fn holds_for(self, ordering: Ordering) -> bool {
        match self {
            Comparison::Equal => ordering.is_eq(),
            Comparison::NotEqual => ordering.is_ne(),
            Comparison::Less => ordering.is_lt(),
            Comparison::LessOrEqual => ordering.is_le(),
            Comparison::Greater => ordering.is_gt(),
            Comparison::GreaterOrEqual => ordering.is_ge(),
        }
    }
}

/// The functions of one argument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Function {
    Upper,
    Lower,
    Length,
    Abs,
}
