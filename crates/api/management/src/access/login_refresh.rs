//! Applies changes in the login database or the authentication service to existing clients.

use crate::{call::Call, clients::path_client_id, json_body::body, node_names::NodeNames};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{GivenLoginRefresh, LoginRefresh};
use rollcall_cluster::AuditAction;
use rollcall_contracts::{ClientControl, LoginSelector, RefreshCounts, RefreshProgress};
use rollcall_http_gateway::{error_response::Problem, response::json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A request waits this long for the refresh to finish.
const WAIT_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const BODY_ERROR: &str = "the body must be {} for all clients, or have client_id, username or both";
const BUSY: Problem = Problem::unavailable("busy", "too many refreshes are in progress; retry later");
const INCOMPLETE: Problem = Problem::unavailable("refresh_incomplete", "start the refresh again");
const UNKNOWN: Problem =
    Problem::new(StatusCode::NOT_FOUND, "unknown_refresh", "this node knows no refresh with this id; start it again");

/// Repeats the PostgreSQL and HTTP logins of existing clients on all nodes, and applies the results.
#[utoipa::path(
    post,
    path = "/api/v1/login-refreshes",
    request_body = GivenLoginRefresh,
    responses(
        (status = 200, description = "finished", body = LoginRefresh),
        (status = 202, description = "still running", body = LoginRefresh),
    ),
)]
pub(crate) async fn start(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let GivenLoginRefresh { client_id, username } = body(request, BODY_ERROR).await?;
    let client_id = client_id.map(|id| path_client_id(call, &id)).transpose()?;
    let detail = username.as_ref().map(|name| format!("user {name:?}")).unwrap_or_default();
    let object = client_id.as_ref().map_or("clients", |id| id.as_str());
    call.record_audit(AuditAction::RefreshLogins, object, &detail).await?;

    let id: u64 = rand::random();
    call.in_runtime(call.deps.clients.start_refresh(id, LoginSelector { client_id, username })).await.ok_or(BUSY)?;
    respond(call, id).await
}

/// Waits up to 5 s for a refresh to finish, and returns its results.
#[utoipa::path(
    get,
    path = "/api/v1/login-refreshes/{id}",
    params(("id" = String, Path, description = "the id of the refresh", min_length = 1)),
    responses(
        (status = 200, description = "finished", body = LoginRefresh),
        (status = 202, description = "still running", body = LoginRefresh),
    ),
)]
pub(crate) async fn get(call: &Call<'_>, id: &str) -> Result<Response<Bytes>, Problem> {
    respond(call, u64::from_str_radix(id, 16).map_err(|_| UNKNOWN)?).await
}

async fn wait(clients: &dyn ClientControl, id: u64) -> Option<RefreshProgress> {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        let progress = clients.refresh_progress(id).await?;
        if (!progress.is_running && progress.unresponsive.is_empty()) || Instant::now() >= deadline {
            return Some(progress);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn respond(call: &Call<'_>, id: u64) -> Result<Response<Bytes>, Problem> {
    let progress = call.in_runtime(wait(&*call.deps.clients, id)).await.ok_or(UNKNOWN)?;
    let RefreshCounts { unchanged, changed, revoked, deferred, failed } = progress.counts;
    let names = NodeNames::new(call);
    let finished = !progress.is_running;

    let silent = progress.unresponsive.iter().map(|node| format!("{} did not respond", names.node_name(Some(*node))));
    let causes: Vec<String> = progress.error.iter().cloned().chain(silent).collect();
    if finished && !causes.is_empty() {
        let causes = causes.join("; ");
        let done = unchanged + changed + revoked;
        let advice = INCOMPLETE.detail();
        return Ok(INCOMPLETE.response_with_detail(&format!("{causes} ({done} refreshed, {failed} failed); {advice}")));
    }

    let status = if finished { StatusCode::OK } else { StatusCode::ACCEPTED };
    Ok(json(status, &LoginRefresh { id: format!("{id:016x}"), finished, unchanged, changed, revoked, deferred }))
}
