//! The SQL of data rules, in Rollcall's own dialect and in those of EMQX and AWS IoT.
//!
//! One parser and one evaluator serve all dialects. Evaluation is pure: time and random values derive from the message
//! id. `docs/reference/rule-sql.md` describes the language. Start with `statement.rs`.

#![forbid(unsafe_code)]

mod check;
mod dialect;
mod error;
mod evaluate;
mod functions;
mod input;
mod inspect;
mod json;
mod operators;
mod parse;
mod statement;
mod topics;
mod tree;
mod value;
mod work;

pub use check::Warning;
pub use dialect::Dialect;
pub use error::{RuleError, SyntaxError};
pub use evaluate::{Clause, Iteration, Outcome};
pub use input::Input;
pub use input::native::{NAMES, USER_PROPERTIES, is_built_in, own_reason};
pub use inspect::Operand;
pub use json::parse_exact_json;
pub use statement::{Options, Statement};
pub use topics::translate_event_topic;
pub use tree::{Node as Expression, first_key};
