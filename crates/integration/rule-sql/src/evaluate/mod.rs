//! Evaluates the clauses of a statement for one message.

mod expression;
mod names;

use crate::dialect::Dialect;
use crate::error::{Evaluated, RuleError};
use crate::functions::Context;
use crate::input::{Input, aws, emqx, native};
use crate::tree::{ForEach, Item, Node, Tree, first_key};
use crate::value::{Object, Value};
use rollcall_expression::Segment;
use serde_json::Value as Json;
use std::sync::Arc;

/// The records that `FOREACH` may make of one message.
const RECORDS_MAX: usize = 10_000;
static NO_FIELDS: Object = Object::new();

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    Rejected(Clause),
    /// The payload as it is.
    Unchanged,
    /// At least one.
    Records(Vec<Json>),
    /// The records of `FOREACH`, at least one, and the error of the first element that failed.
    Partial(Vec<Json>, RuleError),
}

/// Selects elements of the array of `FOREACH`, and receives their results. All indexes are ascending.
#[derive(Debug, Default)]
pub struct Iteration<'a> {
    /// `None` selects all elements.
    pub only: Option<&'a [usize]>,
    /// The length of the array, or 0 if the evaluation has reached none.
    pub length: usize,
    /// The element of each record.
    pub succeeded: Vec<usize>,
    pub failed: Vec<usize>,
}

/// The clause that left a message without a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Clause {
    From,
    Where,
    /// The array is missing or empty.
    ForEach,
    InCase,
    /// `SELECT VALUE` is undefined.
    Select,
}

impl Clause {
    #[must_use]
    pub fn name(self) -> &'static str {
        ["from", "where", "foreach", "incase", "select"][self as usize]
    }
}

/// What names can refer to, in addition to the message.
#[derive(Clone, Copy)]
struct Scope<'a> {
    outputs: &'a Object,
    variables: &'a Object,
    /// The current element of a nested query, and its alias.
    element: Option<(&'a Value, Option<&'a str>)>,
}

impl<'a> Scope<'a> {
    fn of(variables: &'a Object) -> Self {
        Scope { outputs: &NO_FIELDS, variables, element: None }
    }
}

struct Evaluator<'a> {
    tree: &'a Tree,
    context: Context<'a>,
    is_where: bool,
}

pub(crate) fn evaluate(
    tree: &Tree,
    rule: &str,
    input: &Input<'_>,
    iteration: &mut Iteration<'_>,
) -> Evaluated<Outcome> {
    // `WHERE` has a work limit of its own.
    let [main, filter] = [false, true].map(|is_where| Evaluator {
        tree,
        context: Context::new(input, rule, tree.dialect, u64::from(is_where) << 32),
        is_where,
    });

    let mut variables = Object::new();
    for item in &tree.bindings {
        if let Item::Output { target, node, .. } = item {
            let value = main.output(node, Scope::of(&variables))?;
            main.context.put(&mut variables, target, value)?;
        }
    }

    if let Some(each) = &tree.for_each {
        return main.for_each(each, &filter, variables, iteration);
    }

    let scope = Scope::of(&variables);
    let mut outputs = Object::new();
    let (before, after) = tree.select.split_at(tree.names.outputs_before_where);
    main.extend(before, scope, &mut outputs)?;

    if !filter.passes(tree.condition.as_ref(), Scope { outputs: &outputs, ..scope })? {
        return Ok(Outcome::Rejected(Clause::Where));
    }

    if main.keeps_payload()? {
        return Ok(Outcome::Unchanged);
    }

    Ok(match main.select(after, scope, outputs)? {
        Value::Undefined => Outcome::Rejected(Clause::Select),
        output => Outcome::Records(vec![output.to_json(tree.dialect)]),
    })
}

impl Evaluator<'_> {
    fn keeps_payload(&self) -> Evaluated<bool> {
        let tree = self.tree;
        let input = self.context.input;
        if tree.dialect != Dialect::Aws {
            return Ok(tree.passes_payload());
        }

        // AWS adds no fields to a payload that is not JSON.
        let has_content = !input.record.message.payload.is_empty();
        Ok(input.event().is_none()
            && (tree.passes_payload() || (tree.has_star() && has_content && input.checked_json()?.is_undefined())))
    }

    fn passes(&self, condition: Option<&Node>, scope: Scope<'_>) -> Evaluated<bool> {
        condition.map_or(Ok(true), |condition| Ok(self.truth(condition, scope)? == Some(true)))
    }

    fn for_each(
        &self,
        each: &ForEach,
        filter: &Self,
        mut variables: Object,
        iteration: &mut Iteration<'_>,
    ) -> Evaluated<Outcome> {
        let array = match each.array.is_payload() && !variables.contains_key("payload") {
            true => self.payload_json().cloned(),
            false => self.value(&each.array, Scope::of(&variables)),
        };
        variables.insert(each.variable.clone(), array.clone().unwrap_or_default());

        if !filter.passes(self.tree.condition.as_ref(), Scope::of(&variables))? {
            return Ok(Outcome::Rejected(Clause::Where));
        }

        let items = match array? {
            Value::Array(items) if !items.is_empty() => items,
            _ => return Ok(Outcome::Rejected(Clause::ForEach)),
        };

        let mut records = Vec::new();
        let envelope_bytes = self.context.input.envelope_bytes();
        let mut rejected_by = Clause::InCase;
        let mut failure = None;
        iteration.length = items.len();

        for (index, item) in items.iter().enumerate() {
            if iteration.only.is_some_and(|only| only.binary_search(&index).is_err()) {
                continue;
            }

            self.context.work.spend(each.variable.len())?;
            variables.insert(each.variable.clone(), item.clone());

            let scope = Scope::of(&variables);
            let select = || self.select(&self.tree.select, scope, Object::new());
            match self.passes(each.incase.as_ref(), scope).and_then(|passes| passes.then(select).transpose()) {
                Ok(None) => {}
                Ok(Some(Value::Undefined)) => rejected_by = Clause::Select,
                Ok(Some(_)) if records.len() == RECORDS_MAX => {
                    let problem = format!("FOREACH makes more than {RECORDS_MAX} records of this message");
                    return Err(RuleError::Failed(problem));
                }
                Ok(Some(output)) => {
                    self.context.work.spend(envelope_bytes)?;
                    records.push(output.to_json(self.tree.dialect));
                    iteration.succeeded.push(index);
                }
                // In EMQX, one element fails the whole message.
                Err(error) if error == RuleError::OverWorkLimit || self.tree.dialect == Dialect::Emqx => {
                    return Err(error);
                }
                Err(error) => {
                    iteration.failed.push(index);
                    failure = failure.or(Some(error));
                }
            }
        }

        match (failure, records.is_empty()) {
            (Some(error), true) => Err(error),
            (Some(error), false) => Ok(Outcome::Partial(records, error)),
            (None, true) => Ok(Outcome::Rejected(rejected_by)),
            (None, false) => Ok(Outcome::Records(records)),
        }
    }

    fn select(&self, items: &[Item], scope: Scope<'_>, mut outputs: Object) -> Evaluated<Value> {
        match (items, scope.element) {
            ([Item::Value(node)], _) => return self.output(node, scope),
            ([Item::Star], Some((element, _))) => return self.charged(element.clone()),
            _ => self.extend(items, scope, &mut outputs)?,
        }

        if self.tree.is_basic {
            restrict_to_basic(&self.tree.select, &mut outputs);
        }

        Ok(outputs.into())
    }

    fn extend(&self, items: &[Item], scope: Scope<'_>, outputs: &mut Object) -> Evaluated<()> {
        for item in items {
            let scope = Scope { outputs, ..scope };
            let value = item.node().map_or_else(|| self.charged(self.star(scope)?), |node| self.output(node, scope))?;
            match (item, value) {
                (Item::Output { .. }, Value::Undefined) if self.tree.dialect == Dialect::Aws => {}
                (Item::Output { target, .. }, value) => self.context.put(outputs, target, value)?,
                (_, Value::Object(fields)) => outputs.extend(Arc::unwrap_or_clone(fields)),
                (_, Value::Undefined | Value::Null) => {}
                (_, other) => {
                    let problem = format!("* needs an object, not {}; give it a name with AS", other.type_name());
                    return Err(RuleError::Failed(problem));
                }
            }
        }

        Ok(())
    }

    fn output(&self, node: &Node, scope: Scope<'_>) -> Evaluated<Value> {
        self.charged(self.element(node, scope)?)
    }

    /// Evaluates a part of the output. In Rollcall's dialect, `payload` is then JSON if it can be.
    fn element(&self, node: &Node, scope: Scope<'_>) -> Evaluated<Value> {
        if self.tree.dialect == Dialect::Rollcall && node.is_payload() && !scope.variables.contains_key("payload") {
            self.context.work.read(self.context.input.payload())?;
            return Ok(self.embedded_payload());
        }
        self.value(node, scope)
    }

    fn embedded_payload(&self) -> Value {
        let input = self.context.input;
        let json = if self.tree.is_basic { Ok(input.json()) } else { input.checked_json() };
        json.cloned().unwrap_or_default().or_else(|| input.payload().clone())
    }

    /// Basic statements pay only for the strings that they read.
    fn charged(&self, value: Value) -> Evaluated<Value> {
        if !self.tree.is_basic {
            self.context.work.copy(&value)?;
        }
        Ok(value)
    }

    fn star(&self, scope: Scope<'_>) -> Evaluated<Value> {
        let Context { input, rule, .. } = self.context;
        let variables = scope.variables.iter().map(|(name, value)| (name.as_str(), value.clone()));
        Ok(match self.tree.dialect {
            Dialect::Aws => scope.element.map_or_else(|| aws::document(input), |(element, _)| Ok(element))?.clone(),
            Dialect::Emqx => {
                let fields =
                    emqx::fields(input.event()).map(|name| -> (&str, _) { (name, emqx::read(input, name, rule)) });
                Value::object(fields.chain(variables))
            }
            Dialect::Rollcall => {
                let fields = native::NAMES.into_iter().chain([native::USER_PROPERTIES]).map(|name| match name {
                    "payload" => (name, self.embedded_payload()),
                    _ => (name, native::read(input, &[Segment::Key(name.into())], self.tree.names.topic_is_filter)),
                });
                Value::object(fields.chain(variables))
            }
        })
    }

    fn nested_query(&self, node: &Node, select: &[Item], alias: Option<&str>, scope: Scope<'_>) -> Evaluated<Value> {
        let row = |element: &Value| {
            self.context.work.spend(size_of::<Value>())?;
            let scope = Scope { element: Some((element, alias)), ..scope };
            match self.passes(node.children.get(1), scope)? {
                true => self.select(select, scope, Object::new()),
                false => Ok(Value::Undefined),
            }
        };

        match self.value(&node.children[0], scope)? {
            Value::Array(items) => {
                let rows = items.iter().map(row).filter(|row| !matches!(row, Ok(Value::Undefined)));
                rows.collect::<Evaluated<Vec<_>>>().map(Value::array)
            }
            object @ Value::Object(_) => row(&object),
            _ => Ok(Value::Undefined),
        }
    }
}

/// In a basic statement, only a plain name selects an object or array, and binary data has one marker for all outputs.
fn restrict_to_basic(select: &[Item], outputs: &mut Object) {
    let is_computed = |name: &str| {
        let last = select.iter().rev().find_map(|item| match item {
            Item::Output { target, node, .. } => (first_key(target) == name).then(|| node.as_path().is_none()),
            _ => native::is_built_in(name).then_some(false),
        });
        last == Some(true)
    };

    let mut has_binary = false;
    for (name, value) in outputs.iter_mut() {
        match value {
            Value::Bytes(_) => (*value, has_binary) = (value.to_json(Dialect::Rollcall).into(), true),
            Value::Array(_) | Value::Object(_) if is_computed(name) => *value = Value::Null,
            Value::Integer(integer) if serde_json::Number::from_i128(*integer).is_none() => *value = Value::Null,
            _ => {}
        }
    }

    if has_binary {
        outputs.insert("payload_encoding".to_owned(), "base64".into());
    }
}
