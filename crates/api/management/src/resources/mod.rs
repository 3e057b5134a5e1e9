//! The HTTP endpoints of replicated resources. One set of handlers serves every kind; `operations` has the rules.

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "in a test, a failure is the failure of the test")]
mod new_kind_test;
pub(super) mod openapi;
pub(crate) mod operations;
pub(crate) mod problems;
mod unique_keys;
pub(super) mod warning;

use crate::{
    call::Call,
    condition,
    detailed_problem::DetailedProblem,
    fleets::{self, mute_expiry},
    undelivered::await_last_records,
};
use actix_http::{Method, Request, Response, StatusCode};
use bytes::Bytes;
use operations::ResourceOperations;
use rollcall_api_model::{ResourceKindInfo, ResourceKinds, Resources};
use rollcall_contracts::Role;
use rollcall_http_gateway::{error_response::Problem, in_runtime::InRuntime, request::body, response::json};
use rollcall_resources::{
    AlertMuteKind, AlertRuleKind, DynResourceKind, FleetKind, RESOURCE_KINDS, ResourceKind as _, SinkKind,
};
use serde_json::Value;
use std::pin::pin;
use unique_keys::UniqueKeys;

/// A request may be this many times the size of a stored body, which leaves space for indentation and escapes.
const REQUEST_SIZE_FACTOR: usize = 2;

/// Lists the kinds of resources with their limits.
#[utoipa::path(
    get,
    path = "/api/v1/resource-kinds",
    responses((status = 200, description = "success", body = ResourceKinds)),
)]
pub(super) fn kinds(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let resources = call.read_state(|state| state.resources().clone())?;
    let info = |kind: &DynResourceKind| ResourceKindInfo {
        kind: kind.path.to_owned(),
        singular: kind.singular.to_owned(),
        description: kind.description.to_owned(),
        read_role: role_name(kind.read_role),
        write_role: role_name(kind.write_role),
        count: resources.count(kind.path),
        count_max: kind.count_max,
        body_bytes_max: kind.body_bytes_max,
        secret_fields: kind.secret_fields.iter().map(|field| (*field).to_owned()).collect(),
        example: (kind.example)(),
    };

    Ok(json(StatusCode::OK, &ResourceKinds { kinds: RESOURCE_KINDS.iter().map(info).collect() }))
}

pub(crate) fn role_name(role: Role) -> String {
    format!("{role:?}").to_lowercase()
}

/// Handles a request for the list of a kind, or for the resource with this name.
pub(super) async fn respond(
    call: &Call<'_>,
    request: &mut Request,
    kind: &DynResourceKind,
    name: Option<&str>,
) -> Response<Bytes> {
    match handle(call, request, kind, name).await {
        Ok(response) => response,
        Err(problem) => {
            // Drain a small body, so that the client can read the error before the connection closes.
            let _unread = body::ignore(request).await;
            problem.response()
        }
    }
}

async fn handle(
    call: &Call<'_>,
    request: &mut Request,
    kind: &DynResourceKind,
    name: Option<&str>,
) -> Result<Response<Bytes>, DetailedProblem> {
    let runtime = &call.deps.runtime;
    let operations = ResourceOperations::new(call, kind);
    let failed = |error| DetailedProblem::of(error, kind, name.unwrap_or_default());
    let is_mute = kind.path == AlertMuteKind::PATH;
    let Some(name) = name else {
        let mut all = operations.list().map_err(failed)?;
        if is_mute {
            all.retain(|view| !mute_expiry::is_expired(call, &view.body.fields, view.tag));
            all.iter_mut().for_each(|view| mute_expiry::show_end(call, &mut view.body.fields, view.tag));
        }

        let items = all.into_iter().map(|view| view.body).collect();
        return Ok(json(StatusCode::OK, &Resources { items }));
    };

    let (status, mut resource) = match *request.method() {
        Method::PUT => {
            let only_if = condition::from_request(request)?;
            let mut body = read_json(request, kind).await?;

            if is_mute {
                mute_expiry::resolve(call, &mut body)?;
            }

            if take_dry_run(&mut body) {
                call.review.preview(&operations.validate_put(name, body, only_if).map_err(failed)?).await;
                return Ok(condition::no_content());
            }

            if is_mute {
                mute_expiry::delete_expired(call).await?;
            }

            let sinks = (kind.path == SinkKind::PATH).then_some(&*call.deps.integration);
            let future = pin!(operations.put(name, body, only_if, sinks));
            let written = InRuntime { runtime, future }.await.map_err(failed)?;
            (if written.is_new { StatusCode::CREATED } else { StatusCode::OK }, written.resource)
        }
        Method::DELETE => {
            if [FleetKind::PATH, AlertRuleKind::PATH].contains(&kind.path) {
                mute_expiry::delete_expired(call).await?;
            }

            if kind.path == SinkKind::PATH && call.caller.account().role >= kind.write_role {
                await_last_records(call, name).await;
            }

            let future = pin!(operations.delete(name, condition::from_request(request)?));
            InRuntime { runtime, future }.await.map_err(failed)?;

            let future = pin!(call.deps.integration.wait_until_removed(kind.path, name));
            InRuntime { runtime, future }.await;
            return Ok(condition::no_content());
        }
        _ => (StatusCode::OK, operations.get(name).map_err(failed)?),
    };

    if kind.path == FleetKind::PATH {
        let is_written = *request.method() == Method::PUT;
        resource.body.warnings.extend(fleets::warnings::of_fleet(call, name, is_written).await);
    } else if is_mute {
        mute_expiry::show_end(call, &mut resource.body.fields, resource.tag);
        let warning = fleets::warnings::of_mute(call, &resource.body.fields).await;
        resource.body.warnings.extend(warning);
    }

    Ok(condition::json_with_etag(request, status, resource.tag, &resource))
}

/// Removes a boolean `dry_run` from the body and returns it. Any other value stays, and is rejected as an unknown field.
fn take_dry_run(body: &mut Value) -> bool {
    let Some(dry_run) = body["dry_run"].as_bool() else { return false };
    body.as_object_mut().map(|fields| fields.remove("dry_run"));
    dry_run
}

pub(crate) async fn read_json(request: &mut Request, kind: &DynResourceKind) -> Result<Value, DetailedProblem> {
    let bytes_max = kind.body_bytes_max.saturating_mul(REQUEST_SIZE_FACTOR);
    let bytes = body::read(request, bytes_max, Problem::JSON_BODY_TOO_LARGE).await.map_err(|problem| {
        match problem == Problem::JSON_BODY_TOO_LARGE {
            true => DetailedProblem::new(
                problem,
                format!("the request body is larger than {bytes_max} bytes{}", kind.size_advice),
            ),
            false => problem.into(),
        }
    })?;

    // A syntax error has a line and a column, and does not quote the text.
    let text = body::strip_bom(&bytes);
    serde_json::from_slice::<UniqueKeys>(text)
        .and_then(|_| serde_json::from_slice(text))
        .map_err(|error| DetailedProblem::new(Problem::BAD_JSON, format!("the body is not valid JSON: {error}")))
}
