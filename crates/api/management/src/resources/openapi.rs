//! Generates the OpenAPI paths and schemas of a kind of resource.

use crate::consent::ConsentParameter;
use crate::path::PREFIX;
use rollcall_http_gateway::response::JSON;
use rollcall_resources::{DynResourceKind, RESOURCE_NAME_CHARS_MAX, ResourceKind as _, SinkKind, SourceKind};
use serde_json::{Map, Value, json};
use utoipa::IntoParams as _;
use utoipa::openapi::{
    Content, ObjectBuilder, OpenApi, Ref, RefOr, Required, Response, ResponseBuilder, Schema,
    path::{HttpMethod, OperationBuilder, Parameter, ParameterBuilder, ParameterIn},
    request_body::RequestBodyBuilder,
    schema::SchemaType,
};

pub(crate) fn describe(document: &mut OpenApi, kind: &DynResourceKind) {
    let DynResourceKind { path, singular, description, .. } = kind;
    let schema_name = pascal_case(singular);
    for (name, schema) in named_schemas(&schema_name, resource_schema(kind)) {
        document.components.get_or_insert_default().schemas.insert(name, verbatim(schema));
    }
    let reference = Ref::from_schema_name(&schema_name);
    let one = || Content::new(Some(reference.clone()));
    let items = json!({"type": "array", "items": {"$ref": reference.ref_location}});
    let list = verbatim(json!({"type": "object", "required": ["items"], "properties": {"items": items}}));
    let operation = |summary: String| OperationBuilder::new().summary(Some(summary));
    let if_match = || header("If-Match", "apply only if the object has this ETag; * matches any existing object");

    let list = operation(format!("Lists every {singular}, sorted by name."))
        .response("200", response("success", Content::new(Some(list))));
    document.paths.add_path_operation(format!("{PREFIX}{path}"), vec![HttpMethod::Get], list);

    let get =
        operation(format!("Returns one {singular}.")).parameter(name()).response("200", response("success", one()));
    let put = operation(format!("Creates or replaces one {singular}. {description}"))
        .parameter(name())
        .parameter(if_match())
        .parameter(header("If-None-Match", "* to apply only if the object does not exist yet"))
        .request_body(Some(RequestBodyBuilder::new().required(Some(Required::True)).content(JSON, one()).build()))
        .response("200", response("replaced", one()))
        .response("201", response("created", one()))
        .response("204", Response::new("valid, if the body has `\"dry_run\": true`"));

    let mut delete = operation(format!("Deletes one {singular}."))
        .parameter(name())
        .parameter(if_match())
        .response("204", Response::new("success"));
    if [SinkKind::PATH, SourceKind::PATH].contains(path) {
        delete = delete.parameters(Some(ConsentParameter::into_params(|| None)));
    }

    for (method, operation) in [(HttpMethod::Get, get), (HttpMethod::Put, put), (HttpMethod::Delete, delete)] {
        document.paths.add_path_operation(format!("{PREFIX}{path}/{{name}}"), vec![method], operation);
    }
}

/// Returns the schema of both requests and responses: the kind's own, with the fields that the API adds or hides.
fn resource_schema(kind: &DynResourceKind) -> Value {
    let mut schema = (kind.schema)();
    for path in kind.secret_fields {
        mark_write_only(&mut schema, path);
    }

    if let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) {
        let revision = "Orders the resources of this kind by their last change. Ignored in a request.";
        let name = "The name in the path. Optional in a request.";
        properties.insert("name".to_owned(), json!({"type": "string", "description": name}));
        properties.insert("revision".to_owned(), json!({"type": "integer", "readOnly": true, "description": revision}));

        let warnings = json!({
            "description": "Absent if there are none. Ignored in a request.",
            "type": "array", "readOnly": true, "items": {"$ref": "#/components/schemas/ChangeFinding"},
        });
        properties.insert("warnings".to_owned(), warnings);
    }

    if let Some(schema) = schema.as_object_mut() {
        schema.insert("description".to_owned(), kind.description.into());
        schema.insert("examples".to_owned(), json!([(kind.example)()]));
    }

    schema
}

/// Gives each alternative a complete schema with its own name, such as `KafkaSink`, from which generators make a class.
fn named_schemas(name: &str, schema: Value) -> Vec<(String, Value)> {
    let Some(alternatives) = schema["oneOf"].as_array() else { return vec![(name.to_owned(), schema)] };

    let mut named = Vec::new();
    let mut references = Vec::new();
    let mut mapping = Map::new();
    for alternative in alternatives {
        let type_name = alternative["title"].as_str().unwrap_or_default();
        let variant = format!("{}{name}", pascal_case(type_name));
        let location = Ref::from_schema_name(&variant).ref_location;
        references.push(json!({"$ref": location}));
        mapping.insert(type_name.to_owned(), Value::String(location));

        let mut properties = schema["properties"].as_object().cloned().unwrap_or_default();
        properties.extend(alternative["properties"].as_object().cloned().unwrap_or_default());
        named.push((variant, json!({"type": "object", "required": schema["required"], "properties": properties})));
    }

    let union = json!({
        "description": schema["description"], "examples": schema["examples"],
        "oneOf": references, "discriminator": {"propertyName": "type", "mapping": mapping},
    });
    named.push((name.to_owned(), union));
    named
}

/// A secret is never required, because responses omit it and a request may keep the stored one.
fn mark_write_only(schema: &mut Value, path: &str) {
    for alternative in schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten() {
        mark_write_only(alternative, path);
    }

    let (field, rest) = path.split_once('.').map_or((path, None), |(field, rest)| (field, Some(rest)));
    let Some(property) = schema.get_mut("properties").and_then(|properties| properties.get_mut(field)) else { return };
    if let Some(rest) = rest {
        return mark_write_only(property, rest);
    }

    if let Some(property) = property.as_object_mut() {
        property.insert("writeOnly".to_owned(), true.into());
    }

    if let Some(required) = schema.get_mut("required").and_then(Value::as_array_mut) {
        required.retain(|name| name != field);
    }
}

/// Wraps a JSON Schema without converting it, because utoipa's types would drop the keywords that they do not model.
/// Extensions are serialized as fields of the schema.
fn verbatim(schema: Value) -> RefOr<Schema> {
    let keywords = if let Value::Object(keywords) = schema { keywords } else { Map::new() };
    ObjectBuilder::new().schema_type(SchemaType::AnyValue).extensions(Some(keywords.into_iter().collect())).into()
}

fn name() -> Parameter {
    ParameterBuilder::new()
        .name("name")
        .parameter_in(ParameterIn::Path)
        .required(Required::True)
        .description(Some("letters, digits, -, _ and ., but not only dots"))
        .schema(Some(verbatim(json!({"type": "string", "minLength": 1, "maxLength": RESOURCE_NAME_CHARS_MAX}))))
        .build()
}

fn header(name: &str, description: &str) -> Parameter {
    ParameterBuilder::new()
        .name(name)
        .parameter_in(ParameterIn::Header)
        .required(Required::False)
        .description(Some(description))
        .schema(Some(verbatim(json!({"type": "string"}))))
        .build()
}

fn response(description: &str, content: Content) -> Response {
    ResponseBuilder::new().description(description).content(JSON, content).build()
}

fn pascal_case(words: &str) -> String {
    let letters = words.split([' ', '-']).flat_map(|word| word.char_indices());
    letters.map(|(at, letter)| if at == 0 { letter.to_ascii_uppercase() } else { letter }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_resources::RESOURCE_KINDS;

    #[test]
    fn each_type_of_sink_and_source_has_a_complete_named_schema() {
        let mut document = utoipa::openapi::OpenApiBuilder::new().build();
        RESOURCE_KINDS.iter().for_each(|kind| describe(&mut document, kind));

        let document = json!(document);
        let schemas = &document["components"]["schemas"];
        for name in ["Sink", "Source"] {
            assert!(schemas[name]["oneOf"].as_array().unwrap().iter().all(|one| one["$ref"].is_string()));
            let variant = &schemas[format!("Kafka{name}")];
            assert_eq!(variant["required"], json!(["type"]));
            assert_eq!(variant["properties"]["type"]["enum"], json!(["kafka"]));
            assert!(variant["properties"]["revision"].is_object());
        }
    }

    #[test]
    fn every_secret_is_write_only_in_each_alternative_that_has_it() {
        for kind in RESOURCE_KINDS {
            let schema = resource_schema(kind);
            for path in kind.secret_fields {
                let pointer = format!("/properties/{}", path.replace('.', "/properties/"));
                let alternatives = schema["oneOf"].as_array().into_iter().flatten().chain([&schema]);
                let fields: Vec<_> = alternatives.filter_map(|one| one.pointer(&pointer)).collect();
                assert!(!fields.is_empty(), "{}: {path}", kind.path);

                for field in fields {
                    assert_eq!(field["writeOnly"], json!(true), "{}: {path}", kind.path);
                }
            }
        }
    }
}
