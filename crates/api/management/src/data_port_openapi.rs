//! Generates the data port's OpenAPI document from the gateway's routes. The schemas, and the operations that both
//! ports serve, come from the management API's document.

use crate::{openapi, path::PREFIX};
use actix_http::{Method, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{
    CALL_TIMEOUT_MS_MAX, CallIdFormat, CallResult, CallUntil, ClientPresence, KeepAliveChanged, OnlineStatus, Problem,
    StatusBatch, StatusBatchRequest,
};
use rollcall_http_gateway::route::{FLEET_VIEWS, FleetView, ROUTES, Route};
use serde_json::{Map, Value, json};
use std::sync::LazyLock;
use utoipa::ToSchema;

const SCHEMA_PREFIX: &str = "#/components/schemas/";
/// The error statuses that the endpoints share.
const ERRORS: [StatusCode; 8] = [
    StatusCode::BAD_REQUEST,
    StatusCode::UNAUTHORIZED,
    StatusCode::FORBIDDEN,
    StatusCode::NOT_FOUND,
    StatusCode::REQUEST_TIMEOUT,
    StatusCode::PAYLOAD_TOO_LARGE,
    StatusCode::TOO_MANY_REQUESTS,
    StatusCode::SERVICE_UNAVAILABLE,
];

/// The path, the operation id without the method, and the operation.
type Endpoint = (&'static str, &'static str, Value);

pub(crate) fn document() -> Bytes {
    static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| Bytes::from(build().to_string()));
    DOCUMENT.clone()
}

fn build() -> Value {
    let management: Value = serde_json::from_slice(&openapi::DOCUMENT_JSON).unwrap_or_default();
    let mut paths = json!({});
    for route in ROUTES {
        for (path, name, mut operation) in endpoints(route, &management) {
            operation["tags"] = json!(["data"]);
            for status in ERRORS {
                operation["responses"][status.as_str()] = problem(status.canonical_reason().unwrap_or_default());
            }

            if route.scopes().is_empty() {
                operation["security"] = json!([{"basic": []}]);
            }

            for method in [Method::GET, Method::POST].iter().filter(|method| route.handles_method(method)) {
                let method = method.as_str().to_ascii_lowercase();
                operation["operationId"] = json!(format!("{method}_{name}"));
                paths[path][method] = operation.clone();
            }
        }
    }

    let mut schemas = Map::new();
    collect_schemas(&paths, &management["components"]["schemas"], &mut schemas);

    let mut info = management["info"].clone();
    info["title"] = json!("Rollcall data");
    info["description"] = json!("Any node can serve a request. A query is linearizable, or fails with 503.");
    json!({
        "openapi": management["openapi"], "info": info, "security": management["security"], "paths": paths,
        "components": {"schemas": schemas, "securitySchemes": management["components"]["securitySchemes"]},
    })
}

/// Copies the schemas to which the value refers, directly or through other schemas.
fn collect_schemas(value: &Value, all: &Value, used: &mut Map<String, Value>) {
    if let Some(name) = value["$ref"].as_str().and_then(|location| location.strip_prefix(SCHEMA_PREFIX))
        && used.insert(name.to_owned(), all[name].clone()).is_none()
    {
        collect_schemas(&all[name], all, used);
    }

    match value {
        Value::Object(fields) => fields.values().for_each(|field| collect_schemas(field, all, used)),
        Value::Array(items) => items.iter().for_each(|item| collect_schemas(item, all, used)),
        _ => {}
    }
}

fn endpoints(route: Route, management: &Value) -> Vec<Endpoint> {
    let shared = |path: &'static str, name: &'static str| (path, name, shared_operation(management, path));
    let of_fleets = |view: FleetView| match view {
        FleetView::AllCounts => shared("/fleet-counts", "all_fleet_counts"),
        FleetView::Counts => shared("/fleets/{name}/counts", "fleet_counts"),
        FleetView::Devices => shared("/fleets/{name}/devices", "fleet_devices"),
        FleetView::Flapping => shared("/fleets/{name}/flapping", "fleet_flapping"),
        FleetView::Alerts => shared("/alerts", "alerts"),
    };

    match route {
        Route::Status => vec![("/client-id/{id}/status", "status", status())],
        Route::Batch => vec![("/client-ids/status", "status_batch", batch())],
        Route::Presence => vec![("/clients/{id}/presence", "presence", presence())],
        Route::Clients => vec![shared("/clients", "clients")],
        Route::Events => {
            let (path, name, mut operation) = shared("/presence/events", "events");
            operation["responses"]["410"] = problem("the stream cannot resume from that event");
            vec![(path, name, operation)]
        }
        Route::Publish => vec![("/topics/{topic}", "message", publish())],
        Route::Call => vec![("/clients/{id}/call", "call", call())],
        Route::KeepAlive => vec![("/keep-alive", "keep_alive", keep_alive())],
        Route::Fleets => FLEET_VIEWS.into_iter().map(of_fleets).collect(),
    }
}

fn shared_operation(management: &Value, path: &str) -> Value {
    let original = &management["paths"][format!("{PREFIX}{}", path.trim_start_matches('/'))]["get"];
    let mut parameters = original["parameters"].as_array().cloned().unwrap_or_default();
    if parameters.iter().all(|parameter| parameter["name"] != "client_id") {
        parameters.push(caller());
    }
    json!({"summary": original["summary"], "parameters": parameters, "responses": {"200": original["responses"]["200"]}})
}

fn status() -> Value {
    let mut success = body::<OnlineStatus>("success, also for a client that never connected");
    success["headers"] = json!({
        "Rollcall-Partition": header("integer", "the client's partition"),
        "Rollcall-Index": header("integer", "the read position in that partition's log"),
        "Rollcall-Epoch": header("integer", "the epoch of the last claim, if one is recorded"),
        "Rollcall-Node": header("string", "the node that has the connection, if the client is online"),
    });

    let parameters = [
        device(),
        query("wait", integer(0, 60), "wait up to this many seconds for the state in `for`"),
        query("for", json!({"type": "string", "enum": ["online", "offline"]}), "needs `wait`"),
        caller(),
    ];

    json!({"summary": "Returns whether a client is online.", "parameters": parameters, "responses": {"200": success}})
}

fn batch() -> Value {
    json!({
        "summary": "Returns the status of many clients, in the order of the request.",
        "parameters": [caller()],
        "requestBody": required(body::<StatusBatchRequest>("1 to 1000 client ids")),
        "responses": {"200": body::<StatusBatch>("success")},
    })
}

fn presence() -> Value {
    json!({
        "summary": "Returns the presence details of one client.",
        "parameters": [device(), caller()],
        "responses": {"200": body::<ClientPresence>("success, also for a client that never connected")},
    })
}

fn publish() -> Value {
    let parameters = vec![
        segment("topic", "a topic without wildcards, URL-encoded as one path segment"),
        query("qos", integer(0, 2), "1 by default"),
        query("retained", of_type("boolean"), "false by default"),
        query("username", of_type("string"), "ignored, because the credentials determine the user"),
        query("ResponseTopic", of_type("string"), "MQTT 5 Response Topic"),
        query("CorrelationData", of_type("string"), "MQTT 5 Correlation Data"),
        query("MessageExpiryInterval", integer(0, u64::from(u32::MAX)), "the message's lifetime in seconds"),
    ];

    let headers = json!({
        "X-Message-Id": header("string", "the message's unique id"),
        "Rollcall-Matched": header("boolean", "false if the message has no recipient"),
    });
    let responses = json!({"200": {"description": "accepted, as by a PUBACK", "headers": headers}});
    message_operation("Publishes a message.", parameters, responses)
}

fn call() -> Value {
    let parameters = vec![
        device(),
        required(query("topic", of_type("string"), "a level `:id` becomes the call's id")),
        query("until", schema::<CallUntil>(), "`reply` by default"),
        query("reply_topic", of_type("string"), "by default the topic plus `/reply`, and `/:id` if it has no id"),
        query("id_format", schema::<CallIdFormat>(), "`hex` by default"),
        query("timeout_ms", integer(1, CALL_TIMEOUT_MS_MAX), "the deadline of the whole call; 10000 by default"),
        query("wait", of_type("boolean"), "wait for the device to connect and subscribe"),
    ];

    let responses = json!({
        "200": body::<CallResult>("answered, or acknowledged with `until=ack`"),
        "409": body::<CallResult>("not sent, so a retry is safe"),
        "504": body::<CallResult>("not completed, but the device may have run the command"),
    });

    message_operation("Sends a message to one client, and waits for its PUBACK or reply.", parameters, responses)
}

/// Leaves `client_id` to the description, because generators would give it the same name as `client-id`.
fn keep_alive() -> Value {
    json!({
        "summary": "Changes the keep-alive of a connected client.",
        "description": "The parameter `client_id` may name the caller, as in the other operations.",
        "parameters": [
            required(query("client-id", of_type("string"), "the client to change")),
            required(query("interval", integer(30, 1200), "the new keep-alive in seconds")),
        ],
        "responses": {"200": body::<KeepAliveChanged>("success"), "409": problem("the client has no keep-alive")},
    })
}

fn message_operation(summary: &str, mut parameters: Vec<Value>, responses: Value) -> Value {
    parameters.extend([
        caller(),
        query("ContentType", of_type("string"), "MQTT 5 Content Type"),
        query("PayloadFormatIndicator", integer(0, 1), "1 for a payload that is UTF-8"),
        query("UserProp.1.Key", of_type("string"), "the name of a user property; other numbers add more"),
        query("UserProp.1.Value", of_type("string"), "the value of that property"),
    ]);

    let content = json!({"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}});
    let payload = json!({"description": "the payload, which may be empty", "content": content});
    json!({"summary": summary, "parameters": parameters, "requestBody": payload, "responses": responses})
}

fn device() -> Value {
    segment("id", "the client id, URL-encoded as one path segment")
}

fn caller() -> Value {
    query("client_id", of_type("string"), "the caller's own client id, for policies")
}

fn segment(name: &str, description: &str) -> Value {
    let schema = json!({"type": "string", "minLength": 1});
    required(json!({"name": name, "in": "path", "description": description, "schema": schema}))
}

fn query(name: &str, schema: Value, description: &str) -> Value {
    json!({"name": name, "in": "query", "description": description, "schema": schema})
}

fn header(type_name: &str, description: &str) -> Value {
    json!({"description": description, "schema": of_type(type_name)})
}

fn required(mut part: Value) -> Value {
    part["required"] = json!(true);
    part
}

fn of_type(name: &str) -> Value {
    json!({"type": name})
}

fn integer(min: u64, max: u64) -> Value {
    json!({"type": "integer", "minimum": min, "maximum": max})
}

fn schema<T: ToSchema>() -> Value {
    json!({"$ref": format!("{SCHEMA_PREFIX}{}", T::name())})
}

fn body<T: ToSchema>(description: &str) -> Value {
    json!({"description": description, "content": {"application/json": {"schema": schema::<T>()}}})
}

fn problem(description: &str) -> Value {
    json!({"description": description, "content": {"application/problem+json": {"schema": schema::<Problem>()}}})
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_http_gateway::route::fleet_path;
    use std::collections::BTreeSet;

    #[test]
    fn the_document_has_exactly_the_routes_and_methods_of_the_data_port() {
        let document = build();
        let mut routes = BTreeSet::new();
        let mut views = Vec::new();
        for (path, item) in document["paths"].as_object().unwrap() {
            let route = Route::from_path(path).unwrap();
            routes.insert(route);
            views.extend(fleet_path(path).map(|(view, _)| view));

            for method in [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
                let success = &item[method.as_str().to_ascii_lowercase()]["responses"]["200"];
                assert_eq!(success.is_object(), route.handles_method(&method), "{method} {path}");
            }
        }

        assert_eq!(routes, BTreeSet::from(ROUTES));
        assert!(FLEET_VIEWS.iter().all(|view| views.contains(view)), "{views:?}");
    }

    #[test]
    fn every_reference_has_its_schema() {
        let document = build();
        for part in document.to_string().split(SCHEMA_PREFIX).skip(1) {
            let name = part.split('"').next().unwrap();
            assert!(document["components"]["schemas"][name].is_object(), "no schema {name}");
        }
    }
}
