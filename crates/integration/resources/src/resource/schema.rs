//! Converts the schema that utoipa derives into the self-contained form from which the console builds its forms.

use serde_json::{Map, Value, json};
use utoipa::{ToSchema, openapi::Ref};

type Keywords = Map<String, Value>;

/// Returns the JSON Schema of a type, without references. The type must not be recursive.
pub(crate) fn derived_schema<T: ToSchema>() -> Value {
    let mut named = Vec::new();
    T::schemas(&mut named);
    let types: Map<String, Value> =
        named.into_iter().map(|(name, schema)| (Ref::from_schema_name(name).ref_location, json!(schema))).collect();
    Value::Object(inline_type(&json!(T::schema()), &types))
}

/// Drops the type's doc comment, which is written for developers. A string newtype keeps it, to describe its syntax.
fn inline_type(schema: &Value, types: &Map<String, Value>) -> Keywords {
    let mut keywords = inline(schema, types);
    if schema["type"] != "string" || schema["enum"].is_array() {
        keywords.remove("description");
    }
    keywords
}

fn inline(schema: &Value, types: &Map<String, Value>) -> Keywords {
    let optional = optional_type(schema);
    let mut keywords = if let Some(inner) = optional {
        let mut keywords = inline(inner, types);
        keywords.entry("type").and_modify(|name| *name = json!([name.take(), "null"]));
        keywords
    } else {
        let referenced = schema["$ref"].as_str().and_then(|location| types.get(location));
        referenced.map(|referenced| inline_type(referenced, types)).unwrap_or_default()
    };

    for (keyword, value) in schema.as_object().into_iter().flatten() {
        let value = match (keyword.as_str(), value) {
            // utoipa's formats are signed, so `int32` would understate the range of a `u32`.
            ("$ref" | "format", _) => continue,
            // The API adds fields, such as `name`, and later releases add more.
            ("additionalProperties", Value::Bool(false)) => continue,
            ("default", _) if value.is_null() || value.as_array().is_some_and(Vec::is_empty) => continue,
            ("oneOf", _) if optional.is_some() => continue,
            ("oneOf" | "allOf", Value::Array(parts)) => {
                Value::Array(parts.iter().map(|part| Value::Object(inline(part, types))).collect())
            }
            ("items" | "additionalProperties", Value::Object(_)) => Value::Object(inline(value, types)),
            ("properties", Value::Object(fields)) => {
                let fields = fields.iter().map(|(name, field)| (name.clone(), Value::Object(inline(field, types))));
                Value::Object(fields.collect())
            }
            ("description", Value::String(text)) => {
                let of_type = keywords.get("description").and_then(Value::as_str);
                Value::String(text.lines().chain(of_type).collect::<Vec<_>>().join(" "))
            }
            _ => value.clone(),
        };
        keywords.insert(keyword.clone(), value);
    }

    keywords
}

/// Returns the schema of `T` if this is the schema of `Option<T>` for a named type.
fn optional_type(schema: &Value) -> Option<&Value> {
    match schema["oneOf"].as_array()?.as_slice() {
        [inner, null] if null["type"] == "null" => Some(inner),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Serialize;

    /// In PEM.
    #[derive(Serialize, ToSchema)]
    struct Pem(String);

    /// For developers.
    #[derive(Serialize, ToSchema)]
    struct Server {
        port: u16,
    }

    /// For developers.
    #[derive(Default, Serialize, ToSchema)]
    #[serde(default, deny_unknown_fields)]
    struct Settings {
        /// The private
        /// key.
        key: Option<Pem>,
        servers: Vec<Server>,
        #[serde(rename = "format")]
        formatted: bool,
    }

    #[test]
    fn named_types_are_inlined_with_the_descriptions_of_their_fields() {
        let settings = Settings { key: Some(Pem(String::new())), servers: vec![Server { port: 1 }], formatted: true };
        assert_eq!(json!(settings), json!({"key": "", "servers": [{"port": 1}], "format": true}));

        let port = json!({"type": "integer", "minimum": 0});
        let server = json!({"type": "object", "required": ["port"], "properties": {"port": port}});
        let properties = json!({
            "key": {"description": "The private key. In PEM.", "type": ["string", "null"]},
            "servers": {"type": "array", "items": server},
            "format": {"type": "boolean", "default": false},
        });
        assert_eq!(derived_schema::<Settings>(), json!({"type": "object", "properties": properties}));
    }
}
