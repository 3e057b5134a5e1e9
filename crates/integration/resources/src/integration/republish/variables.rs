//! Reads the variables of a republish sink. Unlike other sinks, it restores what a rule's JSON output has wrapped: bytes
//! in Base64, and JSON in a string.

use crate::integration::RecordFields;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_expression::Segment;
use rollcall_rule_sql::parse_exact_json;
use serde_json::Value as Json;

fn is_payload(segment: &Segment) -> bool {
    matches!(segment, Segment::Key(key) if &**key == "payload")
}

/// Continues a path into an output that is JSON text, as `payload` is in EMQX's dialect.
fn embedded(fields: &RecordFields<'_>, path: &[Segment]) -> Option<Json> {
    let (output, rest) = path.split_at_checked(2).filter(|(output, _)| is_payload(&output[0]))?;
    let parsed = parse_exact_json(fields.json(output).as_str()?)?;
    let mut value = &parsed;
    for segment in rest {
        value = match segment {
            Segment::Key(key) => value.get(&**key)?,
            Segment::Index(index) => value.get(*index)?,
        };
    }

    Some(value.clone())
}

pub(super) fn json(fields: &RecordFields<'_>, path: &[Segment], is_text: bool) -> Json {
    let value = fields.json(path);
    if value.is_null() || (!is_text && path.iter().all(is_payload)) {
        return embedded(fields, path).unwrap_or(value);
    }
    value
}

pub(super) fn bytes(fields: &RecordFields<'_>, path: &[Segment]) -> Option<Vec<u8>> {
    if matches!(path, [only] if is_payload(only)) {
        return Some(fields.payload().to_vec());
    }

    match json(fields, path, true) {
        Json::Null => None,
        Json::String(text) => Some(decoded(fields, path, &text).unwrap_or_else(|| text.into_bytes())),
        other => Some(other.to_string().into_bytes()),
    }
}

fn decoded(fields: &RecordFields<'_>, path: &[Segment], text: &str) -> Option<Vec<u8>> {
    let [parent @ .., Segment::Key(name)] = path else { return None };
    parent.first().filter(|first| is_payload(first))?;
    let mut encoding = parent.to_vec();
    encoding.push(Segment::Key(format!("{name}_encoding").into()));
    if fields.json(&encoding) == "base64" { STANDARD.decode(text).ok() } else { None }
}
