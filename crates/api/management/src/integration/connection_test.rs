//! The endpoints that test the connection of a sink or source before it is saved.

use crate::{
    call::Call,
    detailed_problem::DetailedProblem,
    integration,
    resources::{operations::ResourceOperations, problems::INVALID_RESOURCE, read_json},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{ConnectionTest, NodeConnectionTest};
use rollcall_cluster::AuditAction;
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_resources::{
    DynResourceKind, ResourceKind, SinkKind, SourceKind,
    integration::{ConnectorSettings, NodeTest, TestOutcome},
};

/// Connects from every node with a sink's settings, without storing them or sending a record. The body is that of a PUT.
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

/// Connects from every node with a source's settings, without storing them or consuming a record. The body is that of a PUT.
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

    let tests = integration::run(call, call.deps.integration.test_connection(name, settings, &content.body.0)).await?;
    let mut response = summarize(endpoint, tests);

    if let Some(error) = &mut response.error
        && let Some(warning) = warning
    {
        *error = format!("{error}; {}", warning.message);
    }

    Ok(json(StatusCode::OK, &response))
}

/// The error and the warnings are those of the first node that has failed or connected.
fn summarize(endpoint: String, tests: Vec<NodeTest>) -> ConnectionTest {
    let mut nodes = Vec::new();
    let mut first_error = None;
    let mut first_warnings = None;

    for NodeTest { node, outcome } in tests {
        let (connected, error) = match outcome {
            TestOutcome::Connected(warnings) => {
                first_warnings.get_or_insert(warnings);
                (Some(true), None)
            }
            TestOutcome::Failed(error) => {
                first_error.get_or_insert_with(|| error.clone());
                (Some(false), Some(error))
            }
            TestOutcome::NotTested(reason) => (None, Some(reason)),
        };
        nodes.push(NodeConnectionTest { node, connected, error });
    }
    nodes.sort_by(|one, other| one.node.cmp(&other.node));

    let failed: Vec<&str> = nodes.iter().filter(|one| one.connected == Some(false)).map(|one| &*one.node).collect();
    let has_any_connected = first_warnings.is_some();
    let error = match first_error {
        Some(error) if has_any_connected => {
            let noun = if failed.len() == 1 { "node" } else { "nodes" };
            Some(format!("on {noun} {}: {error}", failed.join(", ")))
        }
        error => error,
    };

    ConnectionTest { connected: error.is_none(), endpoint, error, warnings: first_warnings.unwrap_or_default(), nodes }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first outcome is that of `n2`, which has received the request.
    fn summary_of(outcomes: [TestOutcome; 3]) -> ConnectionTest {
        let named = ["n2", "n1", "n3"].into_iter().zip(outcomes);
        summarize(String::new(), named.map(|(node, outcome)| NodeTest { node: node.to_owned(), outcome }).collect())
    }

    fn connected() -> TestOutcome {
        TestOutcome::Connected(vec!["a warning".to_owned()])
    }

    fn failed(error: &str) -> TestOutcome {
        TestOutcome::Failed(error.to_owned())
    }

    fn not_tested() -> TestOutcome {
        TestOutcome::NotTested("down".to_owned())
    }

    #[test]
    fn a_failure_on_some_nodes_fails_the_test_and_names_them() {
        let test = summary_of([connected(), connected(), failed("timed out")]);

        assert!(!test.connected);
        assert_eq!(test.error.as_deref(), Some("on node n3: timed out"));
        assert_eq!(test.warnings, ["a warning"]);
    }

    #[test]
    fn a_failure_on_all_nodes_has_the_error_of_the_node_that_was_called() {
        let test = summary_of([failed("wrong password"), failed("refused"), not_tested()]);

        assert_eq!(test.error.as_deref(), Some("wrong password"));
    }

    #[test]
    fn a_node_that_did_not_run_the_test_is_listed_but_does_not_fail_it() {
        let test = summary_of([connected(), not_tested(), connected()]);

        let results: Vec<_> = test.nodes.iter().map(|one| (&*one.node, one.connected)).collect();
        assert_eq!(results, [("n1", None), ("n2", Some(true)), ("n3", Some(true))]);
        assert!(test.connected);
    }
}
