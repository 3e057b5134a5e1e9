//! EMQX's `jq()`, for the common part of the jq language. Everything else is rejected when the rule is saved.

mod builtins;
mod parse;
mod run;

use super::{Call, Function, Prepared, define};
use crate::dialect::Dialect;
use crate::error::{Evaluated, RuleError};
use crate::value::Value;
use std::sync::LazyLock;

/// The third argument is a timeout, for which the work limit stands.
pub(super) const FUNCTIONS: &[Function] = &[define("jq", 2..=3, jq)];

/// The functions that are written in jq.
static LIBRARY: LazyLock<Vec<Definition>> = LazyLock::new(|| parse::library(include_str!("library.jq")));

pub(crate) struct Program(Filter);

/// Maps one input to any number of outputs.
enum Filter {
    Literal(Value),
    /// Without stages, it is `.`.
    Pipe(Vec<Filter>),
    Comma(Vec<Filter>),
    Iterate,
    /// A value and its key.
    Index(Box<[Filter; 2]>),
    Collect(Box<Filter>),
    /// The body and its handler.
    Try(Box<[Filter; 2]>),
    If(Box<[Filter; 3]>),
    /// `SOURCE as $NAME | BODY`
    Bind(String, Box<[Filter; 2]>),
    /// `reduce SOURCE as $NAME (START; STEP)`
    Reduce(String, Box<[Filter; 3]>),
    Define(Box<(Definition, Filter)>),
    /// A variable, a parameter, or a function of the program.
    Local(String, Vec<Filter>),
    /// A function of [`LIBRARY`], by its index.
    Library(usize, Vec<Filter>),
    Builtin(builtins::Builtin, Vec<Filter>),
    Path(Box<Filter>),
}

struct Definition {
    name: String,
    parameters: Vec<String>,
    body: Filter,
}

impl Program {
    pub(super) fn compile(text: &str) -> Result<Self, String> {
        parse::program(text, &LIBRARY).map(Program)
    }
}

fn jq(call: &Call<'_>) -> Evaluated<Value> {
    let Prepared::Jq(program) = call.prepared else { return Err(call.wrong(0, "a literal")) };
    let input = call.context.decoded(call.value(1))?;
    if input.is_undefined() {
        return Err(call.wrong(1, "JSON"));
    }

    let outputs = Value::array(run::run(&program.0, input, call.context)?);
    call.context.work.copy(&outputs)?;
    Ok(to_json(&outputs).into())
}

/// Like AWS, jq writes a whole number without a fraction.
fn to_json(value: &Value) -> serde_json::Value {
    value.to_json(Dialect::Aws)
}

fn unsupported(what: &str) -> RuleError {
    RuleError::Failed(format!("{what} is not supported"))
}
