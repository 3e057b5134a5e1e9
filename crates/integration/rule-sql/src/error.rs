//! Why a statement is rejected, and why it fails for a message.

use rollcall_expression::OverBudget;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("at position {position}: {problem}")]
pub struct SyntaxError {
    /// The position in characters, starting at 1.
    pub position: usize,
    pub problem: String,
}

impl SyntaxError {
    pub(crate) fn at(text: &str, offset: usize, problem: impl Into<String>) -> Self {
        let position = text.char_indices().take_while(|(at, _)| *at < offset).count() + 1;
        SyntaxError { position, problem: problem.into() }
    }
}

/// The texts name types but never values, because they are logged.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RuleError {
    #[error("the statement exceeded the work limit for this message")]
    OverWorkLimit,
    /// An operand has the wrong type or value. A dialect may turn this into a missing value.
    #[error("{0}")]
    Invalid(String),
    /// Fails the statement in every dialect.
    #[error("{0}")]
    Failed(String),
}

impl From<OverBudget> for RuleError {
    fn from(_: OverBudget) -> Self {
        RuleError::OverWorkLimit
    }
}

pub(crate) type Evaluated<T> = Result<T, RuleError>;

pub(crate) fn invalid(problem: impl Into<String>) -> RuleError {
    RuleError::Invalid(problem.into())
}
