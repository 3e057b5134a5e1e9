//! Resolves a name to an output, a variable or a field of the message.

use super::{Evaluator, Scope};
use crate::dialect::Dialect;
use crate::error::{Evaluated, RuleError};
use crate::input::{aws, emqx, native};
use crate::tree::first_key;
use crate::value::Value;
use crate::work::STEP_COST;
use rollcall_expression::Segment;

impl Evaluator<'_> {
    pub(super) fn name(&self, path: &[Segment], scope: Scope<'_>) -> Evaluated<Value> {
        if self.tree.is_basic {
            let value = self.basic_name(path, scope);
            return self.context.work.read(&value).map(|()| value);
        }

        let name = first_key(path);
        let rest = &path[1..];
        let context = &self.context;
        let cost = |segment: &Segment| if let Segment::Key(key) = segment { key.len() + 1 } else { STEP_COST };
        context.work.spend(path.iter().map(cost).sum())?;

        let output = scope.outputs.get(name).filter(|_| self.tree.names.aliases.contains_key(name));
        for defined in output.into_iter().chain(scope.variables.get(name)) {
            let value = context.follow(defined, rest)?;
            // EMQX tries the next scope, so that `1 AS payload.a` does not hide `payload.b`.
            if self.tree.dialect != Dialect::Emqx || !value.is_undefined() {
                return Ok(value);
            }
        }

        let value = match (self.tree.dialect, scope.element) {
            (_, Some((element, alias))) => return Ok(element.at(if alias == Some(name) { rest } else { path })),
            (Dialect::Aws, None) => return Ok(aws::document(context.input)?.at(path)),
            (Dialect::Emqx, None) if name == "payload" && context.input.event().is_some() => Value::Undefined,
            _ if name == "payload" && rest.is_empty() => return Ok(context.input.payload().clone()),
            _ if name == "payload" => return context.follow(self.payload_json()?, rest),
            (Dialect::Emqx, None) => context.follow(&emqx::read(context.input, name, context.rule), rest)?,
            (Dialect::Rollcall, None) => native::read(context.input, path, self.tree.names.topic_is_filter),
        };

        context.work.read(&value).map(|()| value)
    }

    pub(super) fn payload_json(&self) -> Evaluated<&Value> {
        match self.context.input.checked_json()? {
            Value::Undefined if self.tree.dialect == Dialect::Emqx => {
                Err(RuleError::Failed("the statement reads a field of the payload, which is not JSON".to_owned()))
            }
            json => Ok(json),
        }
    }

    /// Only `WHERE` reads aliases, and only if the message has no value for the name. A binary payload is NULL.
    fn basic_name(&self, path: &[Segment], scope: Scope<'_>) -> Value {
        let read = |path: &[Segment]| match native::read(self.context.input, path, self.tree.names.topic_is_filter) {
            Value::Bytes(_) => Value::Null,
            value => value,
        };

        read(path).or_else(|| match self.tree.names.aliases.get(first_key(path)).filter(|_| self.is_where) {
            Some(Some(target)) => read(&[target, &path[1..]].concat()),
            Some(None) if path.len() == 1 => scope.outputs.get(first_key(path)).cloned().into(),
            _ => Value::Null,
        })
    }
}
