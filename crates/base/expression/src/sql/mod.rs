//! Conditions in a subset of SQL.

pub(crate) mod budget;
pub(crate) mod condition;
mod evaluate;
mod lexer;
pub(crate) mod like;
pub(crate) mod number;
pub(crate) mod parser;
pub(crate) mod tree;
pub(crate) mod value;

/// The maximum length of a condition.
pub const TEXT_BYTES_MAX: usize = 4_096;
/// The maximum nesting of parentheses, `NOT` and `CASE`. It limits the recursion of parsing, evaluation and drop.
pub const DEPTH_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("at position {position}: {problem}")]
pub struct SyntaxError {
    /// The position in characters, starting at 1.
    pub position: u32,
    pub problem: &'static str,
}

impl SyntaxError {
    fn at(text: &str, offset: usize, problem: &'static str) -> Self {
        SyntaxError { position: crate::position_of(text, offset), problem }
    }
}
