//! The steps that all manifest endpoints share: reading a body, catching up, and committing.

use crate::{call::Call, detailed_problem::DetailedProblem};
use actix_http::{Request, StatusCode};
use rollcall_cluster::{Condition, ManagedChange};
use rollcall_http_gateway::{error_response::Problem, request::body};
use serde::de::DeserializeOwned;

/// Holds the maximum number of users.
const BODY_BYTES_MAX: usize = 48 << 20;
pub(super) const BUSY: Problem = Problem::unavailable("busy", "this node is busy with other manifests; retry later");
const CONCURRENT_CHANGE: Problem =
    Problem::new(StatusCode::CONFLICT, "concurrent_change", "the cluster was changed after the plan was made");
const CHANGED_BEFORE_COMMIT: Problem =
    Problem::unavailable("change_pending", "another change was committed first; retry the request");

pub(super) async fn read_body<T: DeserializeOwned + Send + 'static>(
    call: &Call<'_>,
    request: &mut Request,
) -> Result<T, DetailedProblem> {
    let too_large = Problem::JSON_BODY_TOO_LARGE.with_detail("the request is larger than 48 MiB");
    let bytes = body::read(request, BODY_BYTES_MAX, too_large).await?;
    offload(call, move || serde_json::from_slice::<T>(body::strip_bom(&bytes))).await?.map_err(|error| {
        // The error's own message may quote a secret.
        let line = error.line();
        let column = error.column();
        let detail = format!("the body does not match its schema in openapi.json at line {line}, column {column}");
        DetailedProblem::new(Problem::BAD_JSON, detail)
    })
}

/// Runs long computations on another thread, because this one also answers probes.
pub(super) async fn offload<T: Send + 'static>(
    call: &Call<'_>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    call.deps.runtime.spawn_blocking(work).await.map_err(|_| BUSY)
}

/// Waits for the changes that were made through other nodes.
pub(crate) async fn catch_up(call: &Call<'_>) -> Result<(), Problem> {
    call.in_runtime(call.deps.access.catch_up()).await.map_err(|_| Problem::NO_QUORUM)?;
    if call.read_state(|state| state.is_restoring())? { Err(Problem::RESTORING) } else { Ok(()) }
}

/// A refusal may be due to an earlier attempt of the same request. A retry finds out, and names any real conflict.
pub(super) async fn commit(call: &Call<'_>, only_if: Condition, change: ManagedChange) -> Result<(), Problem> {
    call.submit_change(only_if, change).await.map_err(|problem| {
        let is_stale = problem == Problem::PRECONDITION_FAILED || problem == Problem::CHANGE_REFUSED;
        if is_stale { CHANGED_BEFORE_COMMIT } else { problem }
    })
}

pub(super) fn concurrent_change(subject: &str) -> DetailedProblem {
    let detail = format!("{subject} was changed by another request after the plan was made, and is kept");
    DetailedProblem::new(CONCURRENT_CHANGE, detail)
}
