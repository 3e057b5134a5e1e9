//! The arguments of a call, converted as its dialect does.

use super::{Context, Prepared, options};
use crate::dialect::Dialect;
use crate::error::{Evaluated, RuleError, invalid};
use crate::value::{Object, Value, to_float};
use rollcall_expression::Number;
use std::{borrow::Cow, sync::Arc};

pub(super) struct Call<'a> {
    pub(super) name: &'static str,
    pub(super) context: &'a Context<'a>,
    pub(super) prepared: &'a Prepared,
    pub(super) arguments: &'a [Value],
}

impl<'a> Call<'a> {
    pub(super) fn dialect(&self) -> Dialect {
        self.context.dialect
    }

    pub(super) fn has(&self, index: usize) -> bool {
        index < self.arguments.len()
    }

    pub(super) fn value(&self, index: usize) -> &'a Value {
        self.arguments.get(index).unwrap_or(&Value::Undefined)
    }

    pub(super) fn wrong(&self, index: usize, expected: &str) -> RuleError {
        invalid(format!("argument {} is {}, but must be {expected}", index + 1, self.value(index).type_name()))
    }

    pub(super) fn text(&self, index: usize) -> Evaluated<Cow<'a, str>> {
        match (self.value(index), self.dialect()) {
            (value @ (Value::Text(_) | Value::Bool(_)), _) | (value, Dialect::Rollcall | Dialect::Aws) => {
                value.to_text(self.dialect())
            }
            _ => Err(self.wrong(index, "a string")),
        }
    }

    pub(super) fn bytes(&self, index: usize) -> Evaluated<Cow<'a, [u8]>> {
        match self.value(index).as_bytes() {
            Some(bytes) => Ok(bytes.into()),
            None => Ok(self.text(index)?.into_owned().into_bytes().into()),
        }
    }

    pub(super) fn number(&self, index: usize) -> Evaluated<Number> {
        let convert = if self.dialect() == Dialect::Emqx { Value::as_number } else { Value::to_number };
        convert(self.value(index)).ok_or_else(|| self.wrong(index, "a number"))
    }

    pub(super) fn float(&self, index: usize) -> Evaluated<f64> {
        self.number(index).map(to_float)
    }

    pub(super) fn integer(&self, index: usize) -> Evaluated<i128> {
        match self.number(index)? {
            Number::Integer(integer) => Ok(integer),
            Number::Float(_) if self.dialect() == Dialect::Emqx => Err(self.wrong(index, "an integer")),
            Number::Float(float) => Ok(float.floor() as i128),
        }
    }

    pub(super) fn count(&self, index: usize) -> Evaluated<usize> {
        self.integer(index)?.try_into().map_err(|_| self.wrong(index, "0 or more"))
    }

    pub(super) fn clamped(&self, index: usize, max: usize) -> Evaluated<usize> {
        Ok(self.integer(index)?.clamp(0, max as i128) as usize)
    }

    /// Converts a position that starts at 1 to an offset.
    pub(super) fn position(&self, index: usize) -> Evaluated<usize> {
        self.clamped(index, usize::MAX)?.checked_sub(1).ok_or_else(|| self.wrong(index, "1 or more"))
    }

    pub(super) fn array(&self, index: usize) -> Evaluated<&'a [Value]> {
        if let Value::Array(items) = self.value(index) { Ok(items) } else { Err(self.wrong(index, "an array")) }
    }

    /// Also accepts a string that holds a JSON object.
    pub(super) fn object(&self, index: usize) -> Evaluated<Arc<Object>> {
        match self.context.decoded(self.value(index))? {
            Value::Object(fields) => Ok(fields),
            _ => Err(self.wrong(index, "an object")),
        }
    }

    /// Returns the first option if the argument is absent.
    pub(super) fn option(&self, index: usize) -> Evaluated<&'static str> {
        let options = options::of(self.name, index);
        let found = options.iter().find(|option| !self.has(index) || self.value(index).as_str() == Some(option));
        found.copied().ok_or_else(|| self.wrong(index, &format!("one of '{}'", options.join("', '"))))
    }

    /// The result for a position beyond the end, which only EMQX treats as an error.
    pub(super) fn found(&self, element: Option<impl Into<Value>>) -> Evaluated<Value> {
        match element {
            None if self.dialect() == Dialect::Emqx => Err(invalid("there is no element at that position")),
            element => Ok(element.into()),
        }
    }

    /// Collects an array, and charges for each element.
    pub(super) fn collect(&self, items: impl Iterator<Item = impl Into<Value>>) -> Evaluated<Value> {
        let charged = items.map(|item| self.context.work.spend(size_of::<Value>()).map(|()| item.into()));
        charged.collect::<Evaluated<_>>().map(|items| Value::Array(Arc::new(items)))
    }
}
