//! The endpoint that returns the load of the cluster and its history.

use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_contracts::{ClusterStatistics, Load, StatisticsQuery};
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};
use serde::Serialize;
use utoipa::ToSchema;

const PARAMETERS: &[&str] = &["node", "since"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are node and since";

#[derive(Serialize, ToSchema)]
#[schema(as = Statistics)]
struct StatisticsResponse {
    /// The time between two points of the history.
    interval_ms: u64,
    #[schema(value_type = LoadShape)]
    totals: Load,
    nodes: Vec<NodeLoad>,
    /// Up to an hour, oldest first. Points can be missing.
    history: Vec<LoadPoint>,
    /// Members that did not respond. Their load is missing from the result.
    unanswered: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct NodeLoad {
    node: String,
    #[serde(flatten)]
    #[schema(value_type = LoadShape)]
    load: Load,
}

#[derive(Serialize, ToSchema)]
struct LoadPoint {
    at: u64,
    #[serde(flatten)]
    #[schema(value_type = LoadShape)]
    load: Load,
}

#[derive(ToSchema)]
#[schema(as = Load)]
#[allow(dead_code, reason = "this type exists only for its OpenAPI schema")]
struct LoadShape {
    online: u64,
    /// Persistent sessions, online or offline.
    sessions: u64,
    subscriptions: u64,
    /// Messages in the queues of persistent sessions.
    queued_messages: u64,
    received_per_second: f64,
    sent_per_second: f64,
    dropped_per_second: f64,
    /// Accepted CONNECT packets.
    connects_per_second: f64,
    /// Rejected CONNECT packets.
    refused_per_second: f64,
    /// Presence queries on the data port. A batch counts as one.
    queries_per_second: f64,
}

/// Returns the load of the cluster and of each node, and the history of the last hour.
#[utoipa::path(
    get,
    path = "/api/v1/stats",
    params(("node" = Option<String>, Query, description = "only the history of the node with this name"), ("since" = Option<u64>, Query, description = "only points after this Unix time in milliseconds")),
    responses((status = 200, description = "success", body = StatisticsResponse)),
)]
pub(super) async fn get(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let since_ms = parameters.number("since", 0..=u64::MAX, "since must be a Unix time in milliseconds")?;
    let node = parameters.get("node");
    if node.is_some_and(|name| !call.deps.membership.members().iter().any(|member| member.name.0 == name)) {
        return Err(Problem::UNKNOWN_NODE_PARAMETER);
    }
    let query = StatisticsQuery { node: node.map(str::to_owned), since_ms: since_ms.unwrap_or_default() };
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let ClusterStatistics { interval_ms, totals, nodes, history, unanswered } =
        call.in_runtime(call.deps.statistics.collect(&query)).await;
    let nodes = nodes.into_iter().map(|(node, load)| NodeLoad { node, load }).collect();
    let history = history.into_iter().map(|(at, load)| LoadPoint { at, load }).collect();
    Ok(json(StatusCode::OK, &StatisticsResponse { interval_ms, totals, nodes, history, unanswered }))
}
