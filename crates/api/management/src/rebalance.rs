//! Endpoints to start, follow and cancel a rebalance of client connections.

use crate::{call::Call, json_body::body};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{self as api, Rebalance, RebalanceNode, RebalanceRequest, RebalanceResponse};
use rollcall_cluster::AuditAction;
use rollcall_contracts::{
    NodeConnections, REBALANCE_RATE_DEFAULT, REBALANCE_RATE_MAX, RebalanceOptions, RebalanceState, RebalanceStatus,
};
use rollcall_http_gateway::{error_response::Problem, response::json};

const BODY_ERROR: &str =
    "the body must be an object with the optional fields rate (1 to 1000) and include_clean_sessions (boolean)";

/// Returns the connections of each node, and the running or latest rebalance.
#[utoipa::path(
    get,
    path = "/api/v1/rebalance",
    responses((status = 200, description = "success", body = RebalanceResponse)),
)]
pub(super) async fn get(call: &Call<'_>) -> Response<Bytes> {
    respond(StatusCode::OK, call.in_runtime(call.deps.rebalancer.status()).await)
}

/// Starts to even out the client connections across the nodes.
#[utoipa::path(
    post,
    path = "/api/v1/rebalance",
    request_body = RebalanceRequest,
    responses((status = 202, description = "accepted", body = RebalanceResponse)),
)]
pub(super) async fn start(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let RebalanceRequest { rate, include_clean_sessions } = body(request, BODY_ERROR).await?;
    let rate = rate.unwrap_or(REBALANCE_RATE_DEFAULT);
    if !(1..=REBALANCE_RATE_MAX).contains(&rate) {
        return Err(Problem::bad_json(BODY_ERROR));
    }

    let detail = format!("rate={rate} include_clean_sessions={include_clean_sessions}");
    call.record_audit(AuditAction::StartRebalance, "connections", &detail).await?;

    let status = call.in_runtime(call.deps.rebalancer.start(RebalanceOptions { rate, include_clean_sessions })).await?;
    Ok(respond(StatusCode::ACCEPTED, status))
}

/// Cancels the running rebalance, if there is one.
#[utoipa::path(
    delete,
    path = "/api/v1/rebalance",
    responses((status = 200, description = "success", body = RebalanceResponse)),
)]
pub(super) async fn cancel(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    // Cancel first: stopping the disconnects must not wait for a quorum.
    let status = call.in_runtime(call.deps.rebalancer.cancel()).await;
    if call.record_audit(AuditAction::CancelRebalance, "connections", "").await.is_err() {
        tracing::warn!(by = call.caller.name(), "cannot write the audit record for cancelling a rebalance");
    }
    Ok(respond(StatusCode::OK, status?))
}

fn respond(code: StatusCode, status: RebalanceStatus) -> Response<Bytes> {
    let rebalance = status.rebalance.map(|progress| Rebalance {
        state: api::OpenEnum::Known(match progress.state {
            RebalanceState::Running => api::RebalanceState::Running,
            RebalanceState::Balanced => api::RebalanceState::Balanced,
            RebalanceState::Cancelled => api::RebalanceState::Cancelled,
            RebalanceState::Incomplete => api::RebalanceState::Incomplete,
        }),
        reason: progress.reason,
        started_at: progress.started_at,
        coordinator: progress.coordinator,
        rate: progress.options.rate,
        include_clean_sessions: progress.options.include_clean_sessions,
        disconnected: progress.disconnected,
        reconnected: progress.reconnected,
    });

    let nodes = status.nodes.into_iter().map(|NodeConnections { node, connections, available }| RebalanceNode {
        node,
        connections,
        available,
    });

    json(code, &RebalanceResponse { rebalance, nodes: nodes.collect(), unanswered: status.unanswered })
}
