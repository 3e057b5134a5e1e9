//! The endpoints that test the connection of a sink or source before it is saved.

use crate::{
    call::Call,
    integration,
    resources::{
        operations::ResourceOperations,
        problems::{DetailedProblem, INVALID_RESOURCE},
        read_json,
    },
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::ConnectionTest;
use rollcall_cluster::AuditAction;
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_resources::{DynResourceKind, ResourceKind, SinkKind, SourceKind, integration::ConnectorSettings};

/// Connects with a sink's settings, without storing them or sending a record. The body is that of a PUT.
#[utoipa::path(
    post,
    path = "/api/v1/sinks/{name}/test",
    params(("name" = String, Path)),
    request_body(content = ref("#/components/schemas/Sink"), content_type = "application/json"),
    responses((status = 200, description = "the result, also if the connection failed", body = ConnectionTest)),
)]
pub(crate) async fn sink(call: &Call<'_>, request: &mut Request, name: &str) -> Response<Bytes> {
    let settings =
        |mut compiled: <SinkKind as ResourceKind>::Compiled| compiled.remove(name).map(ConnectorSettings::Sink);
    test::<SinkKind>(call, request, name, settings).await.unwrap_or_else(|problem| problem.response())
}

/// Connects with a source's settings, without storing them or consuming a record. The body is that of a PUT.
#[utoipa::path(
    post,
    path = "/api/v1/sources/{name}/test",
    params(("name" = String, Path)),
    request_body(content = ref("#/components/schemas/Source"), content_type = "application/json"),
    responses((status = 200, description = "the result, also if the connection failed", body = ConnectionTest)),
)]
pub(crate) async fn source(call: &Call<'_>, request: &mut Request, name: &str) -> Response<Bytes> {
    let settings =
        |mut compiled: <SourceKind as ResourceKind>::Compiled| compiled.remove(name).map(ConnectorSettings::Source);
    test::<SourceKind>(call, request, name, settings).await.unwrap_or_else(|problem| problem.response())
}

async fn test<K: ResourceKind>(
    call: &Call<'_>,
    request: &mut Request,
    name: &str,
    settings_of: impl FnOnce(K::Compiled) -> Option<ConnectorSettings>,
) -> Result<Response<Bytes>, DetailedProblem> {
    let kind = DynResourceKind::find(K::PATH).ok_or(Problem::NO_SUCH_PATH)?;
    let operations = ResourceOperations::new(call, kind);
    let body = read_json(request, kind).await?;

    // This applies the rules of a write, so a test can send a stored secret only where a write could.
    let (content, warning) =
        operations.preview_put(name, body).map_err(|error| DetailedProblem::of(error, kind, name))?;
    let body: K::Body = serde_json::from_str(&content.body.0).map_err(|_| INVALID_RESOURCE)?;
    let settings = settings_of(K::compile(vec![(name.to_owned(), body)])).ok_or(INVALID_RESOURCE)?;
    let endpoint = match &settings {
        ConnectorSettings::Sink(sink) => sink.endpoint.clone(),
        ConnectorSettings::Source(source) => source.endpoint(),
    };
    call.record_audit(AuditAction::TestConnection, &format!("{}/{name}", K::PATH), &endpoint).await?;

    let result = integration::run(call, call.deps.integration.test_connection(name, settings)).await?;
    let hint = warning.map(|warning| format!("; {}", warning.message)).unwrap_or_default();
    let error = result.as_ref().err().map(|error| format!("{error}{hint}"));
    let warnings = result.unwrap_or_default();
    Ok(json(StatusCode::OK, &ConnectionTest { connected: error.is_none(), endpoint, error, warnings }))
}
