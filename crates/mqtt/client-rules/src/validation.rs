//! The error of an invalid rule, and the checks that both kinds of rules share.

use rollcall_expression::{MOSQUITTO_VARIABLE_HINT, Template, TemplateError, has_mosquitto_variable};
use rollcall_types::is_disallowed_in_mqtt;
use std::fmt::Display;

pub const REMARK_CHARACTERS_MAX: usize = 128;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct RuleError {
    /// The JSON path of the invalid field, such as `actions.response_topic`.
    pub field: String,
    pub problem: String,
}

impl RuleError {
    pub(crate) fn new(field: &str, problem: impl Display) -> Self {
        RuleError { field: field.to_owned(), problem: problem.to_string() }
    }
}

pub(crate) fn check_max(field: &str, actual: usize, max: usize, unit: &str) -> Result<(), RuleError> {
    if actual > max {
        return Err(RuleError::new(field, format_args!("has {actual} {unit}; the limit is {max}")));
    }
    Ok(())
}

pub(crate) fn check_remark(remark: &str) -> Result<(), RuleError> {
    check_max("remark", remark.chars().count(), REMARK_CHARACTERS_MAX, "characters")
}

pub(crate) fn check_mqtt_string(field: &str, text: &str) -> Result<(), RuleError> {
    let Some((character, position)) = text.chars().zip(1_usize..).find(|(found, _)| is_disallowed_in_mqtt(*found))
    else {
        return Ok(());
    };
    let code = u32::from(character);
    Err(RuleError::new(field, format_args!("at position {position}: U+{code:04X} is not allowed in an MQTT string")))
}

pub(crate) fn check_no_mosquitto_variable(field: &str, text: &str) -> Result<(), RuleError> {
    if has_mosquitto_variable(text) { Err(RuleError::new(field, MOSQUITTO_VARIABLE_HINT)) } else { Ok(()) }
}

/// Parses a template. `names` lists the valid variables for the error message.
pub(crate) fn parse_template<V>(
    field: &str,
    text: &str,
    variable: impl Fn(&str) -> Option<V>,
    names: &str,
) -> Result<Template<V>, RuleError> {
    Template::parse(text, variable).map_err(|error| match error {
        TemplateError::Unclosed { .. } => RuleError::new(field, error),
        TemplateError::Unknown { .. } => RuleError::new(field, format_args!("{error}; the variables are {names}")),
    })
}
