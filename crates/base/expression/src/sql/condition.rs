//! A parsed condition, such as that of a `$where` subscription.

use super::SyntaxError;
use super::evaluate::Evaluator;
use super::lexer::Token;
use super::parser::Parser;
use super::tree::Node;
use super::value::{Fields, Value};

#[derive(Clone, Debug)]
pub struct Condition {
    text: Box<str>,
    root: Node,
}

impl Condition {
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        let mut parser = Parser::new(text)?;
        if parser.offset() == text.len() {
            return Err(SyntaxError::at(text, 0, "the condition is empty"));
        }

        let start = parser.offset();
        let root = parser.expression()?;
        parser.expect(&Token::End, "expected an operator or the end of the condition")?;

        // Usually a condition that was quoted twice. It would silently match nothing.
        if matches!(root, Node::Literal(Value::Text(_) | Value::Integer(_) | Value::Float(_))) {
            return Err(SyntaxError::at(text, start, "expected a condition, not only a string or a number"));
        }

        Ok(Condition { text: text.into(), root })
    }

    /// Returns the text exactly as it was parsed.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns false if the condition is FALSE or NULL, or if it exceeds [`WORK_BYTES_MAX`](crate::WORK_BYTES_MAX).
    /// Only `UPPER` and `LOWER` allocate.
    #[must_use]
    pub fn is_true(&self, fields: &dyn Fields) -> bool {
        self.evaluate(fields) == Some(true)
    }

    /// Like [`is_true`](Self::is_true), but returns `None` if the evaluation exceeds its limit.
    #[must_use]
    pub fn evaluate(&self, fields: &dyn Fields) -> Option<bool> {
        Evaluator::new(fields).truth(&self.root).ok().map(|truth| truth == Some(true))
    }

    /// Evaluates with a lower limit, and returns the result and the part of the limit that was not used. Returns `None`
    /// if the limit does not suffice.
    #[must_use]
    pub fn evaluate_within(&self, fields: &dyn Fields, work_bytes: usize) -> Option<(bool, usize)> {
        let mut evaluator = Evaluator::with_limit(fields, work_bytes);
        let truth = evaluator.truth(&self.root).ok()?;
        Some((truth == Some(true), evaluator.remaining_work()))
    }
}
