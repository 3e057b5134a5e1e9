//! The state of one evaluation, and how its dialect reads and writes nested values.

use crate::dialect::Dialect;
use crate::error::Evaluated;
use crate::input::Input;
use crate::value::{Object, Value};
use crate::work::{STEP_COST, Work};
use rollcall_expression::Segment;
use sha2::{Digest as _, Sha256};
use std::{cell::Cell, sync::Arc};

const RANDOM_COST: usize = 256;

pub(crate) struct Context<'a> {
    pub(crate) input: &'a Input<'a>,
    pub(crate) rule: &'a str,
    pub(crate) dialect: Dialect,
    pub(crate) work: Work,
    random_counter: Cell<u64>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(input: &'a Input<'a>, rule: &'a str, dialect: Dialect, random_counter: u64) -> Self {
        Context { input, rule, dialect, work: Work::new(), random_counter: Cell::new(random_counter) }
    }

    /// Derives the bits from the message id, so that a leader that repeats an event gives it the same UUID.
    pub(super) fn random(&self) -> Evaluated<u128> {
        self.work.spend(RANDOM_COST)?;
        let counter = self.random_counter.replace(self.random_counter.get() + 1);
        let digest = Sha256::digest(format!("{} {} {counter}", self.input.record.id, self.rule));
        Ok(digest.iter().fold(0, |bits, byte| bits << 8 | u128::from(*byte)))
    }

    /// Parses a string as JSON, and returns other values as they are. Invalid JSON is undefined.
    pub(super) fn decoded(&self, value: &Value) -> Evaluated<Value> {
        match value.as_bytes() {
            Some(bytes) if self.input.is_payload(bytes) => self.input.checked_json().cloned(),
            Some(bytes) => self.work.parse_json(bytes).map(Value::from),
            None => Ok(value.clone()),
        }
    }

    /// EMQX follows a path into a string that holds JSON.
    pub(crate) fn container(&self, value: &Value) -> Evaluated<Value> {
        if self.dialect == Dialect::Emqx { self.decoded(value) } else { Ok(value.clone()) }
    }

    /// Converts an index to one that starts at 0. A negative index counts from the end.
    pub(crate) fn offset(&self, index: i128, length: usize) -> Option<usize> {
        let offset = match (self.dialect, index) {
            (Dialect::Aws, _) | (Dialect::Rollcall, 0..) => index,
            (Dialect::Emqx, 0..) => index - 1,
            _ => length as i128 + index,
        };
        offset.try_into().ok()
    }

    pub(crate) fn index(&self, array: &Value, index: i128) -> Value {
        let Value::Array(items) = array else { return Value::Undefined };
        self.offset(index, items.len()).map(|offset| array.element(offset)).into()
    }

    pub(crate) fn follow(&self, value: &Value, path: &[Segment]) -> Evaluated<Value> {
        path.iter().try_fold(value.clone(), |value, segment| {
            let container = self.container(&value)?;
            Ok(match segment {
                Segment::Key(key) => container.field(key),
                Segment::Index(index) => self.index(&container, *index as i128),
            })
        })
    }

    /// Stores a value at a path that starts with a key, and creates the objects on the way.
    pub(crate) fn put(&self, object: &mut Object, path: &[Segment], value: Value) -> Evaluated<()> {
        let [Segment::Key(key), rest @ ..] = path else { return Ok(()) };
        self.work.spend(STEP_COST + key.len())?;
        self.replace(object.entry(key.to_string()).or_default(), rest, value)
    }

    fn replace(&self, slot: &mut Value, path: &[Segment], value: Value) -> Evaluated<()> {
        let [first, rest @ ..] = path else {
            *slot = value;
            return Ok(());
        };

        let container = self.container(&std::mem::take(slot))?;
        self.work.copy(&container)?;
        *slot = match (first, container) {
            (Segment::Key(_), container) => {
                let mut fields = if let Value::Object(fields) = container { fields } else { Arc::default() };
                self.put(Arc::make_mut(&mut fields), path, value)?;
                Value::Object(fields)
            }
            (Segment::Index(index @ 1..), Value::Array(mut items)) => {
                if let Some(item) = Arc::make_mut(&mut items).get_mut(index - 1) {
                    self.replace(item, rest, value)?;
                }
                Value::Array(items)
            }
            // In EMQX, index 0 prepends, and any index starts a new array.
            (Segment::Index(_), container) => {
                let mut item = Value::Undefined;
                let others = if let Value::Array(items) = container { items } else { Arc::default() };
                self.replace(&mut item, rest, value)?;
                Value::array([item].into_iter().chain(others.iter().cloned()))
            }
        };

        Ok(())
    }
}
