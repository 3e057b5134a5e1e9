//! Converts the durations of a resource, such as `for = "10m"`, to the numeric fields of the API, such as `for_s`.

use rollcall_manifest::{Input, finding};
use rollcall_terminal::duration;
use serde_json::{Map, Value};

/// The section, the field in a manifest, and the unit that the API adds to its name.
const FIELDS: [(&str, &str, &str); 10] = [
    ("alert-rules", "for", "s"),
    ("alert-rules", "window", "s"),
    ("history", "age", "s"),
    ("sinks", "keep_alive", "s"),
    ("sinks", "message_expiry", "s"),
    ("sinks", "timeout", "ms"),
    ("sources", "keep_alive", "s"),
    ("sources", "session_expiry", "s"),
    ("sources", "timeout", "ms"),
    ("sso-providers", "session", "s"),
];

/// Returns the errors, each with its file and line.
pub(super) fn convert(input: &mut Input) -> Vec<String> {
    let mut errors = Vec::new();
    for entry in &mut input.manifest.entries {
        for (field, problem) in convert_fields(&entry.section, &mut entry.fields) {
            errors.push(finding(&entry.section, &entry.name, &field, problem));
        }
    }
    errors.iter().map(|error| input.describe(error)).collect()
}

/// Returns each invalid field with its problem.
pub(in crate::management) fn convert_fields(kind: &str, fields: &mut Map<String, Value>) -> Vec<(String, String)> {
    let mut errors = Vec::new();
    for (_, field, unit) in FIELDS.into_iter().filter(|(section, ..)| *section == kind) {
        let api_field = format!("{field}_{unit}");
        if fields.get(&api_field).and_then(Value::as_str).is_some_and(|text| text.ends_with(['s', 'm', 'h', 'd'])) {
            errors
                .push((api_field, format!("expected a number; for a duration with a unit, name the field `{field}`")));
            continue;
        }

        let Some(value) = fields.remove(field) else { continue };
        let text = value.as_str().unwrap_or_default();
        let parsed = if unit == "s" { duration::parse_seconds(text) } else { duration::parse_ms(text) };
        match parsed {
            Err(problem) => errors.push((field.to_owned(), problem.to_owned())),
            Ok(_) if fields.contains_key(&api_field) => {
                errors.push((field.to_owned(), format!("{api_field} is also set; remove one")));
            }
            Ok(number) => {
                fields.insert(api_field, Value::from(number));
            }
        }
    }

    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn converted(text: &str) -> Result<Value, String> {
        let mut input = Input::default();
        input.add_file("f", text, &|_| Ok(None)).unwrap();
        convert(&mut input).pop().map_or_else(|| Ok(json!(input.manifest.entries[0].fields)), Err)
    }

    #[test]
    fn a_duration_gets_the_unit_of_its_field_and_other_text_is_unchanged() {
        assert_eq!(converted("[alert-rules.a]\nfor = '10m'"), Ok(json!({"for_s": 600})));
        assert_eq!(converted("[alert-rules.a]\nfor_s = 600"), Ok(json!({"for_s": 600})));
        assert_eq!(
            converted("[sinks.a]\ntimeout = '5s'\nheaders.timeout = '5s'"),
            Ok(json!({"timeout_ms": 5000, "headers": {"timeout": "5s"}}))
        );
    }

    #[test]
    fn an_invalid_or_repeated_duration_is_reported_with_its_line() {
        for (fields, problem) in
            [("for = 600", "a unit"), ("for = '500ms'", "whole seconds"), ("for = '1m'\nfor_s = 1", "also set")]
        {
            let error = converted(&format!("[alert-rules.a]\n{fields}")).unwrap_err();
            assert!(error.starts_with("f:2: alert-rules.a: for: ") && error.contains(problem), "{error}");
        }
    }
}
