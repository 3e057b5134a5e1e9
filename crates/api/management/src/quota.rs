//! The endpoint that reports the instance's quota and each node's current share.

use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{Limit, Part, Quota};
use rollcall_contracts::{LimitView, NodeQuotaShare};
use rollcall_http_gateway::response::json;
use rollcall_types::NodeId;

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
        name: (*name).to_owned(),
        limit: *limit,
        granted: shares.iter().map(|part| u64::from(part.granted)).sum(),
        demand: shares.iter().map(|part| u64::from(part.demand)).sum(),
        nodes: shares.iter().map(part).collect(),
    };

    let limits = view.limits.iter().map(limit).collect();
    json(StatusCode::OK, &Quota { burst_percent: view.burst_percent, limits })
}
