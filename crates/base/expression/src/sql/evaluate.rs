//! Evaluates a syntax tree with SQL's three-valued logic.

use super::budget::{Budget, OverBudget, WORK_BYTES_MAX};
use super::like;
use super::tree::{Comparison, Function, Node};
use super::value::{Fields, Value};
use std::borrow::Cow;

/// The cost per byte of changing the case of non-ASCII text, which needs a table lookup for each character.
const UNICODE_CASE_COST: usize = 3;

/// TRUE, FALSE, or `None` for NULL.
type Truth = Result<Option<bool>, OverBudget>;

pub(super) struct Evaluator<'a> {
    fields: &'a dyn Fields,
    budget: Budget,
}

impl<'a> Evaluator<'a> {
    pub(super) fn new(fields: &'a dyn Fields) -> Self {
        Evaluator::with_limit(fields, WORK_BYTES_MAX)
    }

    pub(super) fn with_limit(fields: &'a dyn Fields, work_bytes: usize) -> Self {
        Evaluator { fields, budget: Budget::new(work_bytes.min(WORK_BYTES_MAX)) }
    }

    pub(super) fn remaining_work(&self) -> usize {
        self.budget.remaining()
    }

    pub(super) fn truth(&mut self, node: &'a Node) -> Truth {
        Ok(self.value(node)?.truth())
    }

    pub(super) fn value(&mut self, node: &'a Node) -> Result<Value<'a>, OverBudget> {
        let truth = match node {
            Node::Literal(value) => return Ok(value.borrowed()),
            Node::Name(path) => {
                let value = self.fields.get(path);
                if let Value::Text(text) = &value {
                    self.budget.spend(text.len())?;
                }
                return Ok(value);
            }
            Node::Case { operand, branches, otherwise } => {
                let chosen = self.choose_branch(operand.as_deref(), branches)?;
                return self.value(chosen.unwrap_or(otherwise));
            }
            Node::Call(function, argument) => return self.call(*function, argument),
            Node::Coalesce(arguments) => {
                let mut values = arguments.iter().map(|argument| self.value(argument));
                return values.find(|value| !matches!(value, Ok(Value::Null))).unwrap_or(Ok(Value::Null));
            }
            Node::Not(inner) => self.truth(inner)?.map(|truth| !truth),
            Node::And(terms) => combine(false, terms.iter().map(|term| self.truth(term)))?,
            Node::Or(terms) => combine(true, terms.iter().map(|term| self.truth(term)))?,
            Node::IsNull(inner) => Some(matches!(self.value(inner)?, Value::Null)),
            Node::Compare { left, operator, right } => {
                let left = self.value(left)?;
                self.compare(&left, *operator, right)?
            }
            Node::In { value, list } => {
                let value = self.value(value)?;
                combine(true, list.iter().map(|item| self.compare(&value, Comparison::Equal, item)))?
            }
            Node::Between { value, low, high } => {
                let value = self.value(value)?;
                let bounds = [(Comparison::GreaterOrEqual, low), (Comparison::LessOrEqual, high)];
                combine(false, bounds.into_iter().map(|(operator, bound)| self.compare(&value, operator, bound)))?
            }
            Node::Like { value, pattern, escape } => match (self.value(value)?, self.value(pattern)?) {
                (Value::Text(text), Value::Text(pattern)) => {
                    Some(like::matches(&text, &pattern, *escape, &mut self.budget)?)
                }
                _ => None,
            },
        };

        Ok(truth.map_or(Value::Null, Value::Bool))
    }

    fn compare(&mut self, left: &Value<'_>, operator: Comparison, right: &'a Node) -> Truth {
        let right = self.value(right)?;
        Ok(left.compare(&right, &mut self.budget)?.map(|ordering| operator.holds_for(ordering)))
    }

    fn choose_branch(
        &mut self,
        operand: Option<&'a Node>,
        branches: &'a [(Node, Node)],
    ) -> Result<Option<&'a Node>, OverBudget> {
        let operand = operand.map(|operand| self.value(operand)).transpose()?;
        for (when, then) in branches {
            let truth = match &operand {
                Some(operand) => self.compare(operand, Comparison::Equal, when)?,
                None => self.truth(when)?,
            };
            if truth == Some(true) {
                return Ok(Some(then));
            }
        }

        Ok(None)
    }

    fn call(&mut self, function: Function, argument: &'a Node) -> Result<Value<'a>, OverBudget> {
        Ok(match (function, self.value(argument)?) {
            (Function::Abs, value) => {
                value.number(&mut self.budget)?.map_or(Value::Null, |number| number.abs().into_value())
            }
            (Function::Length, Value::Text(text)) => {
                self.budget.spend(text.len())?;
                Value::Integer(text.chars().count() as i128)
            }
            (Function::Upper, Value::Text(text)) => {
                self.change_case(text, u8::is_ascii_lowercase, str::to_uppercase)?
            }
            (Function::Lower, Value::Text(text)) => {
                self.change_case(text, u8::is_ascii_uppercase, str::to_lowercase)?
            }
            _ => Value::Null,
        })
    }

    fn change_case(
        &mut self,
        text: Cow<'a, str>,
        changes: impl Fn(&u8) -> bool,
        convert: fn(&str) -> String,
    ) -> Result<Value<'a>, OverBudget> {
        let is_ascii = text.is_ascii();
        self.budget.spend(if is_ascii { text.len() } else { text.len().saturating_mul(UNICODE_CASE_COST) })?;
        let unchanged = is_ascii && !text.as_bytes().iter().any(changes);
        Ok(Value::Text(if unchanged { text } else { convert(&text).into() }))
    }
}

/// Computes `OR` if `decisive` is true and `AND` if it is false. Stops at the first term with that value.
fn combine(decisive: bool, terms: impl Iterator<Item = Truth>) -> Truth {
    let mut result = Some(!decisive);
    for term in terms {
        match term? {
            Some(truth) if truth == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => result = None,
        }
    }

    Ok(result)
}
