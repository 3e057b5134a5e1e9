//! Generates and serves the management API's OpenAPI 3.1 document, and serves its viewer page.

use crate::{
    resources,
    routes::{
        ROUTES,
        route::{Flag, Route},
        table::Operations,
    },
    sign_in,
};
use actix_http::{Method, Response, StatusCode};
use bytes::Bytes;
use rollcall_http_gateway::{
    error_response::{Problem, READ_METHODS},
    response::uncached_response,
};
use rollcall_resources::RESOURCE_KINDS;
use std::sync::LazyLock;
use utoipa::{
    Modify, OpenApi,
    openapi::{
        Content, Ref, RefOr, ResponseBuilder,
        path::{Operation, ParameterIn, PathItem},
        security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme},
    },
};

/// The document's path, relative to [`crate::path::PREFIX`].
const DOCUMENT_PATH: &str = "openapi.json";
const VIEWER_HTML: &str = include_str!("openapi.html");

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Rollcall management",
        description = "Any node can serve a request. A write is forwarded to the leader of the cluster group and returns \
         once a quorum has committed it. Times are Unix times in milliseconds, unless stated otherwise.",
        license(name = "MIT OR Apache-2.0", identifier = "MIT OR Apache-2.0"),
    ),
    components(schemas(
        rollcall_api_model::Problem,
        rollcall_api_model::DryRun,
        rollcall_api_model::PacketLine,
        rollcall_api_model::MessageLine,
        rollcall_api_model::Notice,
        rollcall_api_model::OnlineStatus,
        rollcall_api_model::StatusBatchRequest,
        rollcall_api_model::StatusBatch,
        rollcall_api_model::StatusBatchEntry,
        rollcall_api_model::KeepAliveChanged,
        rollcall_api_model::Readiness,
        rollcall_api_model::PresenceEventData,
        rollcall_api_model::AlertEventData,
        rollcall_api_model::PositionEventData,
        rollcall_api_model::StalledEventData,
        rollcall_api_model::GapEventData,
        rollcall_api_model::EndEventData,
    )),
    modifiers(&RoutePaths, &CommonFields),
)]
struct Description;

/// Adds the operations of the route table and of every kind of resource.
struct RoutePaths;

impl Modify for RoutePaths {
    fn modify(&self, document: &mut utoipa::openapi::OpenApi) {
        document.merge(Operations::openapi());
        document.merge(sign_in::public::Operations::openapi());
        RESOURCE_KINDS.iter().for_each(|kind| resources::openapi::describe(document, kind));
    }
}

/// Adds the parts common to all operations: security schemes, operation ids, tags, required roles and error responses.
struct CommonFields;

impl Modify for CommonFields {
    fn modify(&self, document: &mut utoipa::openapi::OpenApi) {
        let components = document.components.get_or_insert_default();
        let scheme = |scheme| SecurityScheme::Http(Http::new(scheme));
        components.add_security_scheme("basic", scheme(HttpAuthScheme::Basic));
        components.add_security_scheme("token", scheme(HttpAuthScheme::Bearer));

        let none: [&str; 0] = [];
        document.security =
            Some(vec![SecurityRequirement::new("basic", none), SecurityRequirement::new("token", none)]);

        for (path, item) in &mut document.paths.paths {
            let below = path.strip_prefix(crate::path::PREFIX).unwrap_or_default().to_owned();
            for (method, operation) in operations(item) {
                let name = below.replace(['/', '-'], "_").replace(['{', '}'], "");
                operation.operation_id = Some(format!("{}_{name}", method.as_str().to_ascii_lowercase()));
                operation.tags = below.split('/').next().map(|tag| vec![tag.to_owned()]);

                if let Some(route) = ROUTES.iter().find(|route| route.path == below && route.method == method) {
                    operation.description = Some(describe_access(route));
                } else {
                    operation.description = Some("Needs no credentials.".to_owned());
                    operation.security = Some(Vec::new());
                }

                // A search needs all members to be upgraded.
                let conflict =
                    (below.starts_with("search/") || below == "slow-subscribers").then_some(StatusCode::CONFLICT);
                for status in error_statuses(&method, operation).into_iter().chain(conflict) {
                    let problem = Content::new(Some(Ref::from_schema_name("Problem")));
                    let refused = ResponseBuilder::new()
                        .description(status.canonical_reason().unwrap_or("refused"))
                        .content("application/problem+json", problem);
                    operation.responses.responses.insert(status.as_str().to_owned(), refused.build().into());
                }
            }
        }
    }
}

fn describe_access(route: &Route) -> String {
    let names: Vec<String> = route.scopes.iter().map(|scope| format!("`{}`", scope.name())).collect();
    let is_own = route.has(Flag::OwnCredential);
    let scopes = match names.is_empty() {
        _ if is_own => "Any scope".to_owned(),
        true => "Denies scoped tokens".to_owned(),
        false => format!("A scoped token needs {}", names.join(" or ")),
    };

    let fleets = if is_own || route.has(Flag::Fleets) { " Serves credentials that are limited to fleets." } else { "" };
    format!("Role `{}` or above. {scopes}.{fleets}", resources::role_name(route.role))
}

/// Returns the error statuses that an operation can produce, derived from its method, parameters and body.
fn error_statuses(method: &Method, operation: &Operation) -> Vec<StatusCode> {
    let parameters = || {
        operation.parameters.iter().flatten().filter_map(|parameter| match parameter {
            RefOr::T(parameter) => Some(parameter),
            RefOr::Ref(_) => None,
        })
    };

    let names_something = parameters().any(|parameter| parameter.parameter_in == ParameterIn::Path);
    let changes = *method != Method::GET;
    let mut statuses = vec![
        StatusCode::UNAUTHORIZED,
        StatusCode::FORBIDDEN,
        StatusCode::TOO_MANY_REQUESTS,
        StatusCode::SERVICE_UNAVAILABLE,
    ];

    if changes || parameters().next().is_some() {
        statuses.push(StatusCode::BAD_REQUEST);
    }

    // The history may be off, and a time range may be invalid.
    let searches_history = parameters().any(|parameter| parameter.name == "to");
    if names_something || searches_history || operation.responses.responses.contains_key("404") {
        statuses.push(StatusCode::NOT_FOUND);
    }

    if changes {
        statuses.push(StatusCode::CONFLICT);
    }

    if changes || searches_history {
        statuses.push(StatusCode::UNPROCESSABLE_ENTITY);
    }

    if parameters().any(|parameter| parameter.name == "If-Match") {
        statuses.push(StatusCode::PRECONDITION_FAILED);
    }

    if operation.request_body.is_some() {
        statuses.extend([StatusCode::REQUEST_TIMEOUT, StatusCode::PAYLOAD_TOO_LARGE]);
    }

    statuses
}

fn operations(item: &mut PathItem) -> impl Iterator<Item = (Method, &mut Operation)> {
    let PathItem { get, put, post, delete, .. } = item;
    let all = [(Method::GET, get), (Method::PUT, put), (Method::POST, post), (Method::DELETE, delete)];
    all.into_iter().filter_map(|(method, operation)| Some((method, operation.as_mut()?)))
}

pub(crate) static DOCUMENT_JSON: LazyLock<Bytes> =
    LazyLock::new(|| Bytes::from(Description::openapi().to_json().unwrap_or_default()));

/// Serves the OpenAPI document or its viewer, which need no authentication. Returns `None` for any other path.
pub(super) fn respond(method: &Method, path: &str) -> Option<Response<Bytes>> {
    let (content_type, body) = match path.strip_prefix(crate::path::PREFIX)? {
        "" => ("text/html; charset=utf-8", Bytes::from_static(VIEWER_HTML.as_bytes())),
        DOCUMENT_PATH => ("application/json", DOCUMENT_JSON.clone()),
        _ => return None,
    };

    Some(match *method {
        Method::GET | Method::HEAD => uncached_response(StatusCode::OK, content_type, body),
        _ => Problem::method_not_allowed(READ_METHODS).response(),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn console_types_match_the_openapi_document() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../console/console_api.d.ts");
        let document: serde_json::Value = serde_json::from_slice(&DOCUMENT_JSON).unwrap();
        let expected = crate::typescript::declarations(&document, crate::path::PREFIX);
        if std::env::var("ROLLCALL_TEST_REWRITE").is_ok_and(|value| value == "1") {
            std::fs::write(path, &expected).unwrap();
        }

        let found = std::fs::read_to_string(path).unwrap();
        assert!(found == expected, "{path} is out of date; run the tests once with ROLLCALL_TEST_REWRITE=1");
    }

    #[test]
    fn every_path_that_is_served_is_described_and_every_path_described_is_served() {
        let mut described = BTreeSet::new();
        let mut document = Description::openapi();
        for (path, item) in &mut document.paths.paths {
            let below = path.strip_prefix(crate::path::PREFIX).unwrap().to_owned();
            for (method, _) in operations(item) {
                described.insert((below.clone(), method.to_string()));
            }
        }

        let mut served =
            BTreeSet::from(sign_in::public::STEPS.map(|(method, path, _)| (path.to_owned(), method.to_owned())));
        for route in ROUTES.iter() {
            assert!(served.insert((route.path.clone(), route.method.to_string())), "{} is there twice", route.path);
        }
        assert_eq!(described, served);
    }

    #[test]
    fn the_description_names_its_version_and_every_operation_once() {
        let document: serde_json::Value = serde_json::from_slice(&DOCUMENT_JSON).unwrap();
        assert_eq!(document["openapi"], "3.1.0");
        assert_eq!(document["info"]["version"], env!("CARGO_PKG_VERSION"));

        let mut ids = BTreeSet::new();
        for item in document["paths"].as_object().unwrap().values() {
            for operation in item.as_object().unwrap().values() {
                let id = operation["operationId"].as_str().unwrap().to_owned();
                assert!(operation["responses"]["503"].is_object() && !operation["summary"].is_null(), "{id}");
                let is_public = id == "get_sign_in" || id.starts_with("post_sign_in_");
                assert_eq!(operation["description"].as_str().unwrap().starts_with("Role `"), !is_public, "{id}");
                assert!(ids.insert(id.clone()), "{id} is there twice");
            }
        }

        // What is referred to is there.
        let text = String::from_utf8(DOCUMENT_JSON.to_vec()).unwrap();
        for part in text.split("\"#/components/schemas/").skip(1) {
            let name = part.split('"').next().unwrap();
            assert!(document["components"]["schemas"][name].is_object(), "no schema {name}");
        }
    }

    #[test]
    fn the_api_page_is_self_contained() {
        for outside in ["http://", "https://", "src=", "@import"] {
            assert!(!VIEWER_HTML.contains(outside), "{outside}");
        }
        assert!(respond(&Method::GET, "/api/v1/").is_some() && respond(&Method::GET, "/api/v1/nodes").is_none());
        assert_eq!(respond(&Method::PUT, "/api/v1/openapi.json").unwrap().status(), StatusCode::METHOD_NOT_ALLOWED);
    }
}
