//! Runs a jq filter. Each filter appends all its outputs before the next one runs.

use super::{Definition, Filter, LIBRARY, builtins, unsupported};
use crate::error::{Evaluated, RuleError, invalid};
use crate::functions::Context;
use crate::value::Value;

/// Bounds the stack, also for recursive functions.
const DEPTH_MAX: usize = 160;
/// The cost of running a filter once, and of each element that it visits.
const FILTER_COST: usize = 16;

/// A value, and within `path(…)` the keys that lead to it.
#[derive(Clone)]
struct Item {
    value: Value,
    path: Option<Vec<Value>>,
}

enum Binding<'a> {
    Variable(&'a str, Value),
    Function(&'a Definition),
    /// The function that is running, its arguments, and the scope of its caller.
    Call(&'a Definition, &'a [Filter], Option<&'a Scope<'a>>),
}

struct Scope<'a> {
    binding: Binding<'a>,
    outer: Option<&'a Scope<'a>>,
}

#[derive(Clone, Copy)]
struct Runner<'a> {
    context: &'a Context<'a>,
    scope: Option<&'a Scope<'a>>,
    depth: usize,
}

fn item(value: Value) -> Item {
    Item { value, path: None }
}

pub(super) fn run(filter: &Filter, input: Value, context: &Context<'_>) -> Evaluated<Vec<Value>> {
    Runner { context, scope: None, depth: 0 }.values(filter, &item(input))
}

impl Runner<'_> {
    fn items(self, filter: &Filter, input: &Item) -> Evaluated<Vec<Item>> {
        let mut outputs = Vec::new();
        self.run(filter, input, &mut outputs).map(|()| outputs)
    }

    fn values(self, filter: &Filter, input: &Item) -> Evaluated<Vec<Value>> {
        Ok(self.items(filter, &item(input.value.clone()))?.into_iter().map(|item| item.value).collect())
    }

    fn run_with(self, binding: Binding<'_>, filter: &Filter, input: &Item, out: &mut Vec<Item>) -> Evaluated<()> {
        Runner { scope: Some(&Scope { binding, outer: self.scope }), ..self }.run(filter, input, out)
    }

    fn run(mut self, filter: &Filter, input: &Item, out: &mut Vec<Item>) -> Evaluated<()> {
        self.depth += 1;
        self.charge(input)?;

        match filter {
            _ if self.depth > DEPTH_MAX => Err(RuleError::OverWorkLimit),
            Filter::Literal(value) => self.emit(value.clone(), out),
            Filter::Pipe(stages) => self.pipe(stages, input, out),
            Filter::Comma(filters) => filters.iter().try_for_each(|filter| self.run(filter, input, out)),
            Filter::Iterate => builtins::keys(&input.value)?.iter().try_for_each(|key| self.index(input, key, out)),
            Filter::Index(parts) => self.values(&parts[1], input)?.iter().try_for_each(|key| {
                self.items(&parts[0], input)?.iter().try_for_each(|container| self.index(container, key, out))
            }),
            Filter::Collect(inner) => self.emit(Value::array(self.values(inner, input)?), out),
            Filter::Try(parts) => match self.run(&parts[0], input, out) {
                Err(RuleError::Invalid(problem)) => self.run(&parts[1], &item(problem.into()), out),
                result => result,
            },
            Filter::If(parts) => self.values(&parts[0], input)?.iter().try_for_each(|condition| {
                self.run(&parts[if matches!(condition, Value::Null | Value::Bool(false)) { 2 } else { 1 }], input, out)
            }),
            Filter::Bind(name, parts) => (self.values(&parts[0], input)?.into_iter())
                .try_for_each(|value| self.run_with(Binding::Variable(name, value), &parts[1], input, out)),
            Filter::Reduce(name, parts) => self.reduce(name, parts, input, out),
            Filter::Define(parts) => self.run_with(Binding::Function(&parts.0), &parts.1, input, out),
            Filter::Local(name, arguments) => self.local(name, arguments, input, out),
            Filter::Library(index, arguments) => {
                let function = &LIBRARY[*index];
                let own = Runner { scope: Some(&Scope { binding: Binding::Function(function), outer: None }), ..self };
                own.run_with(Binding::Call(function, arguments, self.scope), &function.body, input, out)
            }
            Filter::Builtin(builtin, arguments) => self.builtin(*builtin, arguments, input, out),
            Filter::Path(inner) => {
                let found = self.items(inner, &Item { value: input.value.clone(), path: Some(Vec::new()) })?;
                found.into_iter().try_for_each(|one| {
                    self.emit(
                        Value::array(one.path.ok_or_else(|| unsupported("changing a slice or a computed value"))?),
                        out,
                    )
                })
            }
        }
    }

    fn charge(self, item: &Item) -> Evaluated<()> {
        self.context.work.spend_each(1 + item.path.as_ref().map_or(0, Vec::len), FILTER_COST)
    }

    /// Outputs a new value.
    fn emit(self, value: Value, out: &mut Vec<Item>) -> Evaluated<()> {
        self.context.work.copy(&value).map(|()| out.push(item(value)))
    }

    fn index(self, container: &Item, key: &Value, out: &mut Vec<Item>) -> Evaluated<()> {
        self.charge(container)?;
        self.context.work.read(key)?;
        let path = container.path.as_ref().map(|path| path.iter().chain([key]).cloned().collect());
        builtins::index(&container.value, key).map(|value| out.push(Item { value, path }))
    }

    /// The outputs before an error still pass through the later stages, because `try` keeps them.
    fn pipe(self, stages: &[Filter], input: &Item, out: &mut Vec<Item>) -> Evaluated<()> {
        self.context.work.spend(stages.len())?;

        let mut items = vec![input.clone()];
        let mut result = Ok(());
        for stage in stages {
            match std::mem::take(&mut items).iter().try_for_each(|one| self.run(stage, one, &mut items)) {
                error @ Err(RuleError::Invalid(_)) => result = error,
                other => other?,
            }
        }

        out.extend(items);
        result
    }

    fn reduce(
        self,
        name: &str,
        [source, start, step]: &[Filter; 3],
        input: &Item,
        out: &mut Vec<Item>,
    ) -> Evaluated<()> {
        for mut state in self.items(start, input)? {
            for value in self.values(source, input)? {
                let mut results = Vec::new();
                self.run_with(Binding::Variable(name, value), step, &state, &mut results)?;
                state = results.pop().unwrap_or(item(Value::Null));
            }
            out.push(state);
        }

        Ok(())
    }

    fn local(self, name: &str, arguments: &[Filter], input: &Item, out: &mut Vec<Item>) -> Evaluated<()> {
        for scope in std::iter::successors(self.scope, |scope| scope.outer) {
            self.context.work.spend(1)?;
            match &scope.binding {
                Binding::Variable(variable, value) if *variable == name => {
                    out.push(item(value.clone()));
                    return Ok(());
                }
                Binding::Function(function)
                    if function.name == name && function.parameters.len() == arguments.len() =>
                {
                    let call = Binding::Call(function, arguments, self.scope);
                    return Runner { scope: Some(scope), ..self }.run_with(call, &function.body, input, out);
                }
                Binding::Call(function, given, caller) if arguments.is_empty() => {
                    if let Some(index) = function.parameters.iter().position(|parameter| parameter == name) {
                        return Runner { scope: *caller, ..self }.run(&given[index], input, out);
                    }
                }
                _ => {}
            }
        }

        Err(invalid(format!("{name} is not defined")))
    }

    /// Calls the function for every combination of its arguments' outputs. The last argument changes fastest.
    fn builtin(
        self,
        builtin: builtins::Builtin,
        arguments: &[Filter],
        input: &Item,
        out: &mut Vec<Item>,
    ) -> Evaluated<()> {
        let choices = arguments.iter().map(|argument| self.values(argument, input)).collect::<Evaluated<Vec<_>>>()?;
        for mut combination in 0..choices.iter().map(Vec::len).fold(1, usize::saturating_mul) {
            self.context.work.spend_each(choices.len(), FILTER_COST)?;
            let mut values = vec![Value::Null; choices.len()];
            for (value, choice) in values.iter_mut().zip(&choices).rev() {
                *value = choice[combination % choice.len()].clone();
                combination /= choice.len();
                self.context.work.read(value)?;
            }

            self.context.work.read(&input.value)?;
            self.emit(builtin(self.context, &input.value, &values)?, out)?;
        }

        Ok(())
    }
}
