//! The templates for a record's topic, key and value.

use super::record_fields::{NAMES, RecordFields, USER_PROPERTIES};
use crate::InvalidResource;
use rollcall_expression::{Fields as _, Segment, Template, TemplatePart, Value, parse_name};
use serde_json::Value as Json;

const TEMPLATE_BYTES_MAX: usize = 4_096;

#[derive(Clone, PartialEq, Eq, Debug)]
struct Variable {
    name: Box<str>,
    path: Vec<Segment>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RecordTemplate(Template<Variable>);

impl RecordTemplate {
    pub(super) fn parse(field: &str, text: &str) -> Result<Self, InvalidResource> {
        if text.len() > TEMPLATE_BYTES_MAX {
            return Err(InvalidResource::new(field, format_args!("must be at most {TEMPLATE_BYTES_MAX} bytes long")));
        }
        let invalid = |error| InvalidResource::new(field, format_args!("{error}; {}", known_variables()));
        Template::parse(text, parse_variable).map(RecordTemplate).map_err(invalid)
    }

    /// Substitutes the variables. One without a value is empty, and the name of the first such variable is returned too.
    pub(super) fn render(&self, fields: &RecordFields<'_>) -> (Vec<u8>, Option<&str>) {
        let mut bytes = Vec::new();
        let mut missing = None;
        for part in self.0.parts() {
            match part {
                TemplatePart::Text(text) => bytes.extend_from_slice(text.as_bytes()),
                TemplatePart::Variable(Variable { name, .. }) if &**name == "payload" => {
                    bytes.extend_from_slice(fields.payload())
                }
                TemplatePart::Variable(Variable { name, path }) => match fields.get(path) {
                    Value::Null => missing = missing.or(Some(&**name)),
                    Value::Text(text) => bytes.extend_from_slice(text.as_bytes()),
                    _ => match fields.json(path) {
                        Json::String(digits) => bytes.extend_from_slice(digits.as_bytes()),
                        json => bytes.extend_from_slice(json.to_string().as_bytes()),
                    },
                },
            }
        }

        (bytes, missing)
    }

    /// Renders a record's value. If the template is a JSON object or array, variables cannot change its structure: they
    /// are escaped within a string, and JSON values elsewhere.
    pub(super) fn render_value(&self, fields: &RecordFields<'_>) -> Vec<u8> {
        if !self.is_json() {
            return self.render(fields).0;
        }
        self.render_json(|path, _| fields.json(path))
    }

    /// `value` gets a variable's path, and whether the variable is within a string.
    pub(super) fn render_json(&self, value: impl Fn(&[Segment], bool) -> Json) -> Vec<u8> {
        let mut json = String::new();
        let mut is_in_string = false;
        let mut is_escaped = false;
        for part in self.0.parts() {
            match part {
                TemplatePart::Text(text) => {
                    for byte in text.bytes() {
                        is_in_string ^= byte == b'"' && !is_escaped;
                        is_escaped = byte == b'\\' && !is_escaped;
                    }
                    json += text;
                }
                TemplatePart::Variable(Variable { path, .. }) if is_in_string => {
                    let quoted = match value(path, true) {
                        Json::Null => continue,
                        text @ Json::String(_) => text.to_string(),
                        other => Json::String(other.to_string()).to_string(),
                    };
                    json += &quoted[1..quoted.len() - 1];
                }
                TemplatePart::Variable(Variable { path, .. }) => json += &value(path, false).to_string(),
            }
        }

        json.into_bytes()
    }

    /// Fails with the name of the first variable without a value.
    pub(super) fn try_render(&self, value: impl Fn(&[Segment]) -> Option<Vec<u8>>) -> Result<Vec<u8>, &str> {
        let mut bytes = Vec::new();
        for part in self.0.parts() {
            match part {
                TemplatePart::Text(text) => bytes.extend_from_slice(text.as_bytes()),
                TemplatePart::Variable(Variable { name, path }) => bytes.extend(value(path).ok_or(&**name)?),
            }
        }

        Ok(bytes)
    }

    /// Returns the text with `text` in place of each variable.
    pub(super) fn with_variables_as(&self, text: &str) -> String {
        self.0.render(|_| Some(text)).unwrap_or_default()
    }

    pub(super) fn is_json(&self) -> bool {
        self.0.literal_prefix().trim_start().starts_with(['{', '['])
    }

    /// Returns true for a text such as `[${clientid}] is hot`, which only starts like a JSON array.
    pub(super) fn is_bracketed_text(&self) -> bool {
        let sample = self.with_variables_as("1");
        self.is_json() && !sample.contains(['{', '"']) && serde_json::from_str::<Json>(&sample).is_err()
    }

    /// Returns the name and the path of each variable.
    pub(super) fn variables(&self) -> impl Iterator<Item = (&str, &[Segment])> {
        self.0.variables().map(|variable| (&*variable.name, variable.path.as_slice()))
    }

    /// Returns the text before and after `${topic}`, if that is the only variable.
    pub(super) fn around_topic(&self) -> Option<(&str, &str)> {
        let suffix: &str = match self.0.parts().last() {
            Some(TemplatePart::Text(text)) => text,
            _ => "",
        };
        self.variables().map(|(name, _)| name).eq(["topic"]).then_some((self.0.literal_prefix(), suffix))
    }

    /// Returns the text with a valid name in place of each variable.
    pub(super) fn sample(&self) -> String {
        self.with_variables_as("x")
    }
}

pub(super) fn known_variables() -> String {
    format!("the variables are {}, payload.FIELD and {USER_PROPERTIES}.NAME", NAMES.join(", "))
}

fn parse_variable(name: &str) -> Option<Variable> {
    let path = parse_name(name)?;
    let is_known = match &path[..] {
        [Segment::Key(first), ..] if ["payload", USER_PROPERTIES].contains(&&**first) => true,
        [Segment::Key(only)] => NAMES.contains(&&**only),
        _ => false,
    };
    is_known.then(|| Variable { name: name.trim().into(), path })
}
