//! Evaluates expressions.

use super::{Evaluator, Scope};
use crate::dialect::Dialect;
use crate::error::{Evaluated, RuleError, invalid};
use crate::functions::{Function, Prepared};
use crate::input::aws;
use crate::operators::{Operator, compare};
use crate::tree::{Kind, Node};
use crate::value::Value;
use crate::work::STEP_COST;
use rollcall_expression::Comparison;

/// TRUE, FALSE, or `None` for unknown.
type Truth = Evaluated<Option<bool>>;

impl Evaluator<'_> {
    pub(super) fn truth(&self, node: &Node, scope: Scope<'_>) -> Truth {
        Ok(self.value(node, scope)?.truth())
    }

    pub(super) fn value(&self, node: &Node, scope: Scope<'_>) -> Evaluated<Value> {
        if !self.tree.is_basic {
            self.context.work.spend(STEP_COST)?;
        }

        let children = &node.children[..];
        match &node.kind {
            Kind::Literal(value) => Ok(value.clone()),
            Kind::Name(path) => self.name(path, scope),
            Kind::Document => self.document(scope),
            Kind::Access => self.access(children, scope),
            Kind::Range(first, last) => self.range(*first, *last),
            Kind::Array => self.collection(None, children, scope),
            Kind::Object(keys) => self.collection(Some(keys), children, scope),
            Kind::Arithmetic(operators) => self.arithmetic(operators, children, scope),
            Kind::Case { has_operand } => self.case(*has_operand, children, scope),
            Kind::Coalesce => self.coalesce(children, scope),
            Kind::Call(function, prepared) => self.call(function, prepared, children, scope),
            Kind::Query { select, alias } => self.nested_query(node, select, alias.as_deref(), scope),
            Kind::And => self.combine(false, children.iter().map(|term| self.truth(term, scope))).map(Value::from),
            Kind::Or => self.combine(true, children.iter().map(|term| self.truth(term, scope))).map(Value::from),
            kind => self.predicate(kind, &self.value(&children[0], scope)?, &children[1..], scope).map(Value::from),
        }
    }

    fn predicate(&self, kind: &Kind, value: &Value, others: &[Node], scope: Scope<'_>) -> Truth {
        let test = |comparison, other: &Node| {
            compare((value, comparison, &self.value(other, scope)?), self.tree.dialect, &self.context.work)
        };
        match (kind, others) {
            (Kind::Not, _) => Ok(value.truth().map(|truth| !truth)),
            (Kind::IsNull, _) => Ok(Some(value.is_missing())),
            (Kind::Exists, _) => {
                Ok(Some(!value.is_undefined() && !matches!(value, Value::Array(all) if all.is_empty())))
            }
            (Kind::Compare(comparison), [other]) => test(*comparison, other),
            (Kind::Between, _) => {
                let bounds = [Comparison::GreaterOrEqual, Comparison::LessOrEqual].into_iter().zip(others);
                self.combine(false, bounds.map(|(comparison, bound)| test(comparison, bound)))
            }
            (Kind::Like(escape), [pattern]) => match (value, self.value(pattern, scope)?) {
                (Value::Text(text), Value::Text(pattern)) => self.context.work.like(text, &pattern, *escape).map(Some),
                _ => Ok(None),
            },
            (Kind::In, [only]) if self.tree.dialect == Dialect::Aws => match self.charged(self.value(only, scope)?)? {
                Value::Array(items) => self.combine(true, items.iter().map(|item| self.equals(value, item))),
                other => self.equals(value, &other),
            },
            _ => self.combine(true, others.iter().map(|item| self.equals(value, &self.value(item, scope)?))),
        }
    }

    /// The equality of `IN` and `CASE`, for which EMQX converts nothing.
    fn equals(&self, left: &Value, right: &Value) -> Truth {
        match self.tree.dialect {
            Dialect::Emqx => self.context.work.copy(right).map(|()| Some(left == right)),
            dialect => compare((left, Comparison::Equal, right), dialect, &self.context.work),
        }
    }

    /// Computes `OR` if `decisive` is true and `AND` if it is false.
    fn combine(&self, decisive: bool, terms: impl Iterator<Item = Truth>) -> Truth {
        let mut is_known = true;
        for term in terms {
            let term = term?;
            if term == Some(decisive) {
                return Ok(term);
            }
            is_known &= term.is_some();
        }

        Ok(is_known.then_some(!decisive))
    }

    fn document(&self, scope: Scope<'_>) -> Evaluated<Value> {
        Ok(match scope.element {
            Some((element, _)) => element.clone(),
            None => aws::document(self.context.input)?.clone().or_else(|| self.context.input.payload().clone()),
        })
    }

    fn range(&self, first: i64, last: i64) -> Evaluated<Value> {
        let count = usize::try_from(first.abs_diff(last)).unwrap_or(usize::MAX);
        self.context.work.spend_each(count, size_of::<Value>())?;
        Ok(Value::array((first..=last).map(i128::from)))
    }

    fn collection(&self, keys: Option<&[String]>, children: &[Node], scope: Scope<'_>) -> Evaluated<Value> {
        let values = children.iter().map(|child| self.element(child, scope)).collect::<Evaluated<Vec<_>>>()?;
        let Some(keys) = keys else { return Ok(Value::array(values)) };
        self.context.work.spend(keys.iter().map(String::len).sum())?;
        Ok(Value::object(keys.iter().map(String::as_str).zip(values)))
    }

    fn access(&self, steps: &[Node], scope: Scope<'_>) -> Evaluated<Value> {
        steps[1..].iter().try_fold(self.element(&steps[0], scope)?, |value, step| {
            let value = self.context.container(&value)?;
            if let Kind::Range(first, last) = step.kind {
                return self.recover("[..]", self.slice(&value, first, last), value.is_missing());
            }

            Ok(match self.charged(self.value(step, scope)?)? {
                Value::Text(key) => value.field(&key),
                Value::Integer(index) => self.context.index(&value, index),
                _ => Value::Undefined,
            })
        })
    }

    fn slice(&self, value: &Value, first: i64, last: i64) -> Evaluated<Value> {
        let Value::Array(items) = value else { return Err(invalid(format!("{} is not an array", value.type_name()))) };
        let [first, last] = [first, last].map(|index| self.context.offset(index.into(), items.len()));
        let (first, last) = first.zip(last).ok_or_else(|| invalid("an index is before the first element"))?;
        self.charged(Value::array(items.iter().take(last.saturating_add(1)).skip(first).cloned()))
    }

    fn arithmetic(&self, operators: &[Operator], terms: &[Node], scope: Scope<'_>) -> Evaluated<Value> {
        operators.iter().zip(&terms[1..]).try_fold(self.value(&terms[0], scope)?, |left, (operator, right)| {
            let right = self.value(right, scope)?;
            let result = operator.apply(&left, &right, self.tree.dialect, &self.context.work);
            self.recover(operator.symbol(), result, left.is_missing() || right.is_missing())
        })
    }

    fn case(&self, has_operand: bool, children: &[Node], scope: Scope<'_>) -> Evaluated<Value> {
        let (operand, branches) = children.split_at(usize::from(has_operand));
        let operand = operand.first().map(|operand| self.value(operand, scope)).transpose()?;
        if self.tree.dialect == Dialect::Aws && operand == Some(Value::Undefined) {
            return Ok(Value::Undefined);
        }

        let (tests, results) = branches.split_at(branches.len() / 2);
        for (test, result) in tests.iter().zip(results) {
            let test = self.value(test, scope)?;
            if operand.as_ref().map_or(Ok(test.truth()), |operand| self.equals(operand, &test))? == Some(true) {
                return self.value(result, scope);
            }
        }

        self.value(&results[tests.len()], scope)
    }

    fn coalesce(&self, arguments: &[Node], scope: Scope<'_>) -> Evaluated<Value> {
        let mut value = Value::Undefined;
        for argument in arguments {
            value = self.value(argument, scope)?;
            if !value.is_missing() || (self.tree.dialect == Dialect::Emqx && value == Value::Null) {
                break;
            }
        }

        Ok(value)
    }

    fn call(&self, function: &Function, prepared: &Prepared, nodes: &[Node], scope: Scope<'_>) -> Evaluated<Value> {
        let input = self.context.input;
        let argument = |node: &Node| match node.kind {
            // The bytes as published, which parsing and serializing would change.
            Kind::Document if !function.takes_containers() && scope.element.is_none() && input.event().is_none() => {
                Ok(input.payload().clone())
            }
            _ => self.value(node, scope),
        };
        let arguments = nodes.iter().map(argument).collect::<Evaluated<Vec<_>>>()?;

        // As in `$where`, the basic functions give NULL for a value of another type.
        let is_lenient = self.tree.dialect == Dialect::Rollcall && function.is_basic();
        if is_lenient {
            match (function.name, &arguments[0]) {
                (_, Value::Text(_)) | ("abs", Value::Integer(_) | Value::Float(_)) => {}
                ("length", Value::Array(_)) if !self.tree.is_basic => {}
                _ => return Ok(Value::Null),
            }
        }

        let result = function.call(&self.context, prepared, &arguments);
        self.recover(function.name, result, is_lenient || arguments.iter().any(Value::is_missing))
    }

    /// An invalid operand gives no value in AWS, and fails the rule in EMQX. In Rollcall's dialect only NULL propagates.
    fn recover(&self, operation: &str, result: Evaluated<Value>, has_null: bool) -> Evaluated<Value> {
        match (result, self.tree.dialect) {
            (Err(RuleError::Invalid(_)), Dialect::Aws) => Ok(Value::Undefined),
            (Err(RuleError::Invalid(_)), Dialect::Rollcall) if has_null => Ok(Value::Null),
            (Err(RuleError::Invalid(problem) | RuleError::Failed(problem)), _) => {
                Err(RuleError::Failed(format!("`{operation}` failed: {problem}")))
            }
            (result, _) => result,
        }
    }
}
