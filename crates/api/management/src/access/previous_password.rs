//! Endpoints for the overlap of a password rotation.

use crate::{call::Call, condition, node_names::NodeNames};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{ClusterState, Condition, ManagedChange};
use rollcall_contracts::OverlapLogin;
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};
use rollcall_types::{ClusterTime, WallTime};

/// The default and the maximum page size.
const PAGE_SIZES: (u16, u16) = (100, 1_000);
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are after and limit";
const NO_OVERLAP: Problem =
    Problem::new(StatusCode::NOT_FOUND, "no_overlap", "the user has no valid previous password");

/// Returns the end of the user's overlap in Unix milliseconds, unless there is none.
pub(super) fn overlap_end(state: &ClusterState, username: &str, now: ClusterTime) -> Option<u64> {
    let (previous, _) = state.passwords(username)?.valid_at(|| now).previous?;

    state.wall_time_of(Some(previous.end())).map(WallTime::unix_ms)
}

/// Returns when a user's previous password ends, and which clients still use it.
#[utoipa::path(
    get,
    path = "/api/v1/users/{username}/previous-password",
    params(("username" = String, Path, description = "the user name", min_length = 1), ("after" = Option<String>, Query, description = "the `next` value from the previous page"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000)),
    responses((status = 200, description = "success", body = api::PreviousPassword)),
)]
pub(crate) async fn get(call: &Call<'_>, username: &str) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), &["after", "limit"], UNKNOWN_PARAMETER_ERROR)?;
    let limit = parameters.number("limit", 1..=PAGE_SIZES.1.into(), "limit must be an integer from 1 to 1000")?;
    let limit = limit.and_then(|limit| u16::try_from(limit).ok()).unwrap_or(PAGE_SIZES.0);
    let after = parameters.get("after").unwrap_or_default();

    let now = call.deps.access.now();
    let found = call.read_state(|state| state.user(username).map(|_| overlap_end(state, username, now)))?;
    let ends_at = found.ok_or(Problem::NO_SUCH_USER)?.ok_or(NO_OVERLAP)?;

    // One further id shows whether there is another page.
    let usage = call.in_runtime(call.deps.diagnostics.overlap_usage(username, after, limit + 1)).await;
    let has_more = usage.total.client_ids.len() > usize::from(limit);
    let client_ids = usage.total.client_ids.iter().take(limit.into());
    let client_ids: Vec<String> = client_ids.map(|client_id| client_id.as_str().to_owned()).collect();

    let view = |OverlapLogin { client_id, address, at_ms }| api::PreviousPasswordLogin {
        client_id,
        address: address.to_string(),
        at: at_ms,
    };
    let previous = api::PreviousPassword {
        ends_at,
        connections: usage.total.connections,
        next: client_ids.last().filter(|_| has_more).cloned(),
        client_ids,
        logins: usage.total.logins.into_iter().map(view).collect(),
        missing_nodes: NodeNames::new(call).missing(&usage.unresponsive_nodes),
    };

    Ok(json(StatusCode::OK, &previous))
}

/// Ends the overlap of a user's previous password, and closes the connections that use it.
#[utoipa::path(
    delete,
    path = "/api/v1/users/{username}/previous-password",
    params(("username" = String, Path, description = "the user name", min_length = 1)),
    responses((status = 204, description = "success, also if there was no overlap")),
)]
pub(crate) async fn end(call: &Call<'_>, username: String) -> Result<Response<Bytes>, Problem> {
    call.submit_change(Condition::Always, ManagedChange::EndPasswordOverlap { username }).await?;
    Ok(condition::no_content())
}
