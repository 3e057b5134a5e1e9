//! Translates the OpenAPI document into the TypeScript declarations of the console.

use serde_json::Value;
use std::collections::BTreeMap;

const HEADER: &str = "// Generated from the management API's OpenAPI document by `cargo xtask fix`. Do not edit.";
const INDENT: &str = "  ";

/// Declares every schema, and every operation by its path below `prefix`.
pub(crate) fn declarations(document: &Value, prefix: &str) -> String {
    let schemas =
        entries(&document["components"]["schemas"]).map(|(name, schema)| format!("type {name} = {};", type_of(schema)));
    let paths = entries(&document["paths"]).map(|(path, item)| {
        let operations = entries(item).map(|(method, operation)| operation_member(method, operation));
        format!("{:?}: {};", path.strip_prefix(prefix).unwrap_or(path), block(operations))
    });
    format!("{HEADER}\n\ndeclare namespace Api {}\n\ninterface ApiPaths {}\n", block(schemas), block(paths))
}

fn operation_member(method: &str, operation: &Value) -> String {
    let successes = entries(&operation["responses"]).filter(|(status, _)| status.starts_with('2'));
    let response = union(successes.filter_map(|(_, response)| json_content(response)));
    format!(
        "{}: {{ body: {}; response: {} }};",
        method.to_uppercase(),
        json_content(&operation["requestBody"]).as_deref().unwrap_or("never"),
        response.as_deref().unwrap_or("null"),
    )
}

/// Returns the type of a JSON body, or of one line of JSON Lines.
fn json_content(body: &Value) -> Option<String> {
    let json = entries(&body["content"]).filter(|(media_type, _)| media_type.contains("json"));
    union(json.map(|(_, content)| type_of(&content["schema"])))
}

fn type_of(schema: &Value) -> String {
    if let Some(reference) = schema["$ref"].as_str() {
        return reference.replace("#/components/schemas/", "Api.");
    }

    if let Some(literals) = union(elements(&schema["enum"]).chain(schema.get("const")).map(Value::to_string)) {
        return literals;
    }

    let names = elements(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
    let own = union(names.map(|name| named_type(name, schema)));
    let variants = union(elements(&schema["oneOf"]).chain(elements(&schema["anyOf"])).map(type_of));
    let parts: Vec<String> = own.into_iter().chain(elements(&schema["allOf"]).map(type_of)).chain(variants).collect();
    match parts.as_slice() {
        [] => "unknown".to_owned(),
        [only] => only.clone(),
        _ => format!("({})", parts.join(") & (")),
    }
}

fn named_type(name: &str, schema: &Value) -> String {
    match name {
        "integer" => "number".to_owned(),
        "array" => format!("Array<{}>", type_of(&schema["items"])),
        "object" => object_type(schema),
        _ => name.to_owned(),
    }
}

/// An object with named fields gets no index signature, which would accept a renamed field.
fn object_type(schema: &Value) -> String {
    if !schema["properties"].is_object() {
        return format!("{{ [key: string]: {} }}", type_of(&schema["additionalProperties"]));
    }
    block(entries(&schema["properties"]).map(|(name, property)| {
        let is_required = elements(&schema["required"]).any(|required| required == name);
        format!("{name:?}{}: {};", if is_required { "" } else { "?" }, type_of(property))
    }))
}

fn union(types: impl Iterator<Item = String>) -> Option<String> {
    let mut types: Vec<String> = types.collect();
    types.dedup();
    (!types.is_empty()).then(|| types.join(" | "))
}

fn block(members: impl Iterator<Item = String>) -> String {
    let lines = members.fold(String::new(), |lines, member| lines + "\n" + member.as_str());
    format!("{{{}\n}}", lines.replace('\n', &format!("\n{INDENT}")))
}

/// Sorts by key, so that the output does not depend on serde_json's `preserve_order` feature.
fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let sorted: BTreeMap<_, _> = object.as_object().into_iter().flatten().collect();
    sorted.into_iter()
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

#[test]
fn schemas_translate_to_typescript_types() {
    use serde_json::json;

    let user = json!({"$ref": "#/components/schemas/User"});
    for (schema, expected) in [
        (json!({}), "unknown"),
        (json!({"type": "array", "items": {"type": ["integer", "null"]}}), "Array<number | null>"),
        (json!({"type": "string", "enum": ["in", "out"]}), r#""in" | "out""#),
        (json!({"allOf": [user, {"oneOf": [{"type": "null"}, user]}]}), "(Api.User) & (null | Api.User)"),
        (json!({"type": "object", "additionalProperties": user}), "{ [key: string]: Api.User }"),
        (
            json!({"type": "object", "required": ["a"], "properties": {"b": {"type": "string"}, "a": user}}),
            "{\n  \"a\": Api.User;\n  \"b\"?: string;\n}",
        ),
    ] {
        assert_eq!(type_of(&schema), expected);
    }
}
