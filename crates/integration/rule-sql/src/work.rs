//! Charges the work of an evaluation against its limit, in bytes.

use crate::error::{Evaluated, RuleError};
use crate::json;
use crate::value::Value;
use rollcall_expression::{Budget, WORK_BYTES_MAX, like_matches};
use std::cell::RefCell;

/// The cost of evaluating one node, or of handling one element of an array or object.
pub(crate) const STEP_COST: usize = 8;
const JSON_BYTE_COST: usize = 3;
/// Above the 128 levels of a JSON payload. It bounds the recursion of comparing, serializing and dropping values.
const VALUE_DEPTH_MAX: usize = 160;

pub(crate) struct Work(RefCell<Budget>);

impl Work {
    pub(crate) fn new() -> Self {
        Work(RefCell::new(Budget::new(WORK_BYTES_MAX)))
    }

    pub(crate) fn remaining(&self) -> usize {
        self.0.borrow().remaining()
    }

    pub(crate) fn spend(&self, bytes: usize) -> Evaluated<()> {
        Ok(self.0.borrow_mut().spend(bytes)?)
    }

    pub(crate) fn spend_each(&self, count: usize, bytes: usize) -> Evaluated<()> {
        self.spend(count.saturating_mul(bytes))
    }

    /// Charges the length of a string, and nothing for other values.
    pub(crate) fn read(&self, value: &Value) -> Evaluated<()> {
        self.spend(value.as_str().map_or(0, str::len))
    }

    /// Charges the whole size of a value. Shared parts count each time, so sharing cannot hide exponential growth.
    pub(crate) fn copy(&self, value: &Value) -> Evaluated<()> {
        self.copy_nested(value, 0, 0)
    }

    fn copy_nested(&self, value: &Value, overhead: usize, depth: usize) -> Evaluated<()> {
        self.spend(overhead + value.as_bytes().map_or(0, <[u8]>::len))?;
        match value {
            _ if depth > VALUE_DEPTH_MAX => Err(RuleError::OverWorkLimit),
            Value::Array(items) => items.iter().try_for_each(|item| self.copy_nested(item, STEP_COST, depth + 1)),
            Value::Object(fields) => {
                fields.iter().try_for_each(|(key, one)| self.copy_nested(one, STEP_COST + key.len(), depth + 1))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn parse_json(&self, bytes: &[u8]) -> Evaluated<Option<Value>> {
        self.spend_each(bytes.len(), JSON_BYTE_COST)?;
        Ok(json::parse(bytes))
    }

    pub(crate) fn like(&self, text: &str, pattern: &str, escape: Option<char>) -> Evaluated<bool> {
        Ok(like_matches(text, pattern, escape, &mut self.0.borrow_mut())?)
    }
}
