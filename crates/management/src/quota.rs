//! The endpoint that reports the instance's quota and each node's current share.

use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_contracts::{LimitView, NodeQuotaShare};
use rollcall_http_gateway::response::json;
use rollcall_types::NodeId;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
struct Quota {
    burst_percent: u32,
    limits: Vec<Limit>,
}

/// One limit and its usage. Values are per second for rates, and concurrent counts for connections and subscriptions.
#[derive(Serialize, ToSchema)]
struct Limit {
    /// The key in the configuration section `[limits]`.
    name: &'static str,
    /// The configured limit; 0 means unlimited.
    limit: u32,
    /// The sum of all nodes' shares of this limit.
    granted: u64,
    /// For a rate limit, the requested rate; otherwise the current count. A rate that has no limit is not measured and
    /// shows 0.
    demand: u64,
    nodes: Vec<Part>,
}

#[derive(Serialize, ToSchema)]
struct Part {
    node: Option<String>,
    id: u64,
    granted: u32,
    demand: u32,
}

/// Returns the instance's limits, their usage and each node's share.
#[utoipa::path(
    get,
    path = "/api/v1/quota",
    responses((status = 200, description = "success", body = Quota)),
)]
pub(super) fn quota(call: &Call<'_>) -> Response<Bytes> {
    let view = call.deps.quota.view();
    let members = call.deps.membership.members();
    let name = |id: NodeId| members.iter().find(|member| member.id == id).map(|member| member.name.0.clone());
    let part = |part: &NodeQuotaShare| Part {
        node: name(part.node),
        id: part.node.0,
        granted: part.granted,
        demand: part.demand,
    };
    let limit = |LimitView { name, limit, shares }: &LimitView| Limit {
        name,
        limit: *limit,
        granted: shares.iter().map(|part| u64::from(part.granted)).sum(),
        demand: shares.iter().map(|part| u64::from(part.demand)).sum(),
        nodes: shares.iter().map(part).collect(),
    };
    let limits = view.limits.iter().map(limit).collect();
    json(StatusCode::OK, &Quota { burst_percent: view.burst_percent, limits })
}
