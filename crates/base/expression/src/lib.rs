//! The small languages that users write: SQL conditions, `${…}` templates, and wildcard patterns.
//!
//! `docs/reference/expressions.md` describes them. Conditions come from clients, so their size, depth and evaluation
//! cost are limited.

#![forbid(unsafe_code)]

mod pattern;
mod sql;
mod template;
mod variable;

pub use pattern::text::TextPattern;
pub use pattern::topic::{TopicPattern, TopicPrefix};
pub use pattern::{PATTERN_BYTES_MAX, PatternError};
pub use sql::budget::{Budget, OverBudget, WORK_BYTES_MAX};
pub use sql::condition::Condition;
pub use sql::like::matches as like_matches;
pub use sql::number::Number;
pub use sql::parser::parse_name;
pub use sql::tree::Comparison;
pub use sql::value::{Fields, Segment, Value};
pub use sql::{DEPTH_MAX, SyntaxError, TEXT_BYTES_MAX};
pub use template::{Template, TemplateError, TemplatePart};
pub use variable::{CertificateFields, ClientInfo, MOSQUITTO_VARIABLE_HINT, Variable, has_mosquitto_variable};

/// Converts a byte offset to the 1-based character position that errors report.
fn position_of(text: &str, offset: usize) -> u32 {
    let before = text.char_indices().take_while(|(at, _)| *at < offset).count();
    u32::try_from(before + 1).unwrap_or(u32::MAX)
}
