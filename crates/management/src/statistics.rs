//! The endpoint that returns the load of the cluster and its history.

use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{Load, LoadPoint, NodeLoad, Statistics};
use rollcall_contracts::{ClusterStatistics, StatisticsQuery};
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};

const PARAMETERS: &[&str] = &["node", "since"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are node and since";

/// Returns the load of the cluster and of each node, and the history of the last hour.
#[utoipa::path(
    get,
    path = "/api/v1/stats",
    params(("node" = Option<String>, Query, description = "only the history of the node with this name"), ("since" = Option<u64>, Query, description = "only points after this Unix time in milliseconds")),
    responses((status = 200, description = "success", body = Statistics)),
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
    let nodes = nodes.into_iter().map(|(node, load)| NodeLoad { node, load: load_response(load) }).collect();
    let history = history.into_iter().map(|(at, load)| LoadPoint { at, load: load_response(load) }).collect();
    let totals = load_response(totals);
    Ok(json(StatusCode::OK, &Statistics { interval_ms, totals, nodes, history, unanswered }))
}

fn load_response(load: rollcall_contracts::Load) -> Load {
    Load {
        online: load.online,
        sessions: load.sessions,
        subscriptions: load.subscriptions,
        queued_messages: load.queued_messages,
        received_per_second: load.received_per_second,
        sent_per_second: load.sent_per_second,
        dropped_per_second: load.dropped_per_second,
        connects_per_second: load.connects_per_second,
        refused_per_second: load.refused_per_second,
        queries_per_second: load.queries_per_second,
    }
}
