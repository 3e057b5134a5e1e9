//! Checks the bounds and defaults in the schemas against the validation, because `#[schema]` cannot name a constant.

use rollcall_resources::{DynResourceKind, RESOURCE_KINDS};
use serde_json::{Value, json};

/// Returns a valid body for one type of sink or source, with an item in each array.
fn body_of_type(path: &str, name: &str) -> Value {
    let servers = json!(["127.0.0.1:1"]);
    let prefixes = json!([{"filter": "a"}]);
    let mut body = match (path, name) {
        ("sinks", "http") => json!({"url": "http://127.0.0.1"}),
        ("sinks", "kafka") => json!({"bootstrap_servers": servers, "topic": "a"}),
        ("sinks", "mqtt") => json!({"url": "mqtt://127.0.0.1", "prefixes": prefixes}),
        ("sinks", "postgres") => json!({"url": "postgres://a@127.0.0.1", "table": "a"}),
        ("sinks", "republish") => json!({"topic": "a"}),
        ("sinks", "rocketmq") => json!({"endpoint": "127.0.0.1:1", "topic": "a"}),
        ("sources", "kafka") => json!({"bootstrap_servers": servers, "topics": ["a"]}),
        ("sources", "mqtt") => {
            json!({"url": "mqtt://127.0.0.1", "prefixes": prefixes, "filters": ["a"], "notification": {"topic": "a"}})
        }
        ("sources", "rocketmq") => json!({"endpoint": "127.0.0.1:1", "topics": ["a"], "consumer_group": "a"}),
        _ => panic!("add a body for {path} of type {name}"),
    };

    body["type"] = json!(name);
    body
}

/// Checks the fields of the object at `pointer`, and those of the objects in it.
fn check_fields(kind: &DynResourceKind, body: &Value, pointer: &str, schema: &Value) {
    let Some(object) = body.pointer(pointer) else { return };
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let at = format!("{pointer}/{name}");
        let validate_with = |value: Option<Value>| {
            let mut body = body.clone();
            let fields = body.pointer_mut(pointer).unwrap().as_object_mut().unwrap();
            fields.remove(name);
            fields.extend(value.map(|value| (name.clone(), value)));
            kind.validate(&body)
        };

        if let Some(default) = field.get("default") {
            assert_eq!(validate_with(Some(default.clone())), validate_with(None), "default of {at} in {body}");
        }

        for keyword in ["minimum", "maximum", "minLength", "maxLength", "minItems", "maxItems"] {
            let Some(bound) = field[keyword].as_i64() else { continue };
            let of_size = |size: i64| match keyword {
                "minLength" | "maxLength" => Value::String("a".repeat(size as usize)),
                "minItems" | "maxItems" => Value::Array(vec![object[name][0].clone(); size as usize]),
                _ => json!(size),
            };

            let beyond = if keyword.starts_with("min") { bound - 1 } else { bound + 1 };
            assert_eq!(validate_with(Some(of_size(bound))).err(), None, "{keyword} of {at} in {body}");
            assert!(validate_with(Some(of_size(beyond))).is_err(), "beyond {keyword} of {at} in {body}");
        }

        check_fields(kind, body, &at, field);
        check_fields(kind, body, &format!("{at}/0"), &field["items"]);
    }
}

#[test]
fn the_bounds_and_defaults_in_every_schema_match_the_validation() {
    for kind in RESOURCE_KINDS {
        let schema = (kind.schema)();
        check_fields(kind, &(kind.example)(), "", &schema);

        let Some(alternatives) = schema["oneOf"].as_array() else { continue };
        let names: Vec<&str> = alternatives.iter().map(|one| one["title"].as_str().unwrap()).collect();
        assert_eq!(json!(names), schema["properties"]["type"]["enum"]);

        for (name, alternative) in names.into_iter().zip(alternatives) {
            check_fields(kind, &body_of_type(kind.path, name), "", alternative);
        }
    }
}
