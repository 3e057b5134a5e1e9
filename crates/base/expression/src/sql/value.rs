//! The values of expressions, how they compare, and the trait that supplies them.

use super::budget::{Budget, OverBudget};
use super::number::Number;
use std::borrow::Cow;
use std::cmp::Ordering;

/// The data that an expression reads, such as a message.
pub trait Fields {
    /// Returns the value of a name, or [`Value::Null`] if it is missing. A path starts with a key.
    ///
    /// The evaluation is charged for the length of the returned text. An implementation must cache any other
    /// expensive work, because one expression can contain two thousand names.
    fn get(&self, path: &[Segment]) -> Value<'_>;
}

/// One step of a name such as `payload.items[0]`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Segment {
    Key(Box<str>),
    Index(usize),
}

#[derive(Clone, PartialEq, Debug)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    /// Wide enough for both `i64` and `u64`.
    Integer(i128),
    Float(f64),
    Text(Cow<'a, str>),
    /// A JSON object or array. It is not NULL, and every comparison with it is NULL.
    Composite,
}

impl Number {
    pub(super) fn into_value(self) -> Value<'static> {
        match self {
            Number::Integer(integer) => Value::Integer(integer),
            Number::Float(float) => Value::Float(float),
        }
    }
}

impl Value<'_> {
    pub(super) fn borrowed(&self) -> Value<'_> {
        match self {
            Value::Text(text) => Value::Text(Cow::Borrowed(text)),
            other => other.clone(),
        }
    }

    /// Returns the truth value, or `None` for unknown. Text counts because user properties have no other type.
    pub(super) fn truth(&self) -> Option<bool> {
        match self {
            Value::Bool(truth) => Some(*truth),
            Value::Text(text) if text.eq_ignore_ascii_case("true") => Some(true),
            Value::Text(text) if text.eq_ignore_ascii_case("false") => Some(false),
            _ => None,
        }
    }

    pub(super) fn number(&self, budget: &mut Budget) -> Result<Option<Number>, OverBudget> {
        Ok(match self {
            Value::Integer(integer) => Some(Number::Integer(*integer)),
            Value::Float(float) => Some(Number::Float(*float)),
            Value::Text(text) => {
                budget.spend(text.len())?;
                Number::parse(text)
            }
            _ => None,
        })
    }

    /// Returns `None` if the values are not comparable, which makes the comparison NULL.
    pub(super) fn compare(&self, other: &Value<'_>, budget: &mut Budget) -> Result<Option<Ordering>, OverBudget> {
        Ok(match (self, other) {
            (Value::Text(left), Value::Text(right)) => {
                budget.spend(left.len().min(right.len()))?;
                Some(str::cmp(left, right))
            }
            (Value::Null | Value::Composite, _) | (_, Value::Null | Value::Composite) => None,
            (Value::Bool(_), _) | (_, Value::Bool(_)) => self.truth().zip(other.truth()).map(|(a, b)| a.cmp(&b)),
            _ => self.number(budget)?.zip(other.number(budget)?).and_then(|(left, right)| left.compare(right)),
        })
    }
}
