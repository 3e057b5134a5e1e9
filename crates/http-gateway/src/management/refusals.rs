//! The endpoint that lists recently rejected connections and the reasons.

use super::Call;
use crate::{error_response::Problem, in_runtime::InRuntime, request::parameters::Parameters, response::json};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_contracts::{REFUSAL_HISTORY_MAX, Refusal};
use rollcall_types::NodeId;
use serde::Serialize;
use std::{collections::BTreeMap, pin::pin};
use utoipa::ToSchema;

const LIMIT_DEFAULT: u64 = 100;
const PARAMETERS: &[&str] = &["text", "limit"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are text and limit";

#[derive(Serialize, ToSchema)]
#[schema(as = Refusals)]
struct RefusalsResponse {
    refusals: Vec<RefusalResponse>,
    /// Nodes that did not respond. The connections that they rejected are missing from the result.
    unanswered: Vec<String>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Refusal)]
struct RefusalResponse {
    /// When the most recent connection in this entry was rejected, as Unix time in milliseconds on the rejecting node.
    at: u64,
    /// The number of consecutive identical rejections merged into this entry.
    times: u32,
    node: String,
    address: String,
    /// The client id from the CONNECT packet; null if no CONNECT was received.
    client_id: Option<String>,
    username: Option<String>,
    /// Why the connection was rejected: `refused` (by the broker), `tls`, `invalid`, `connect_timeout`, `proxy_header`
    /// or `wait_for_eviction`.
    cause: String,
    why: String,
}

/// Lists recently rejected connections on all nodes, newest first.
#[utoipa::path(
    get,
    path = "/api/v1/refusals",
    params(("text" = Option<String>, Query, description = "only entries whose client id, user name or address contains this text"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000)),
    responses((status = 200, description = "success", body = RefusalsResponse)),
)]
pub(super) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let limit = parameters
        .number("limit", 1..=REFUSAL_HISTORY_MAX as u64, "limit must be an integer from 1 to 1000")?
        .unwrap_or(LIMIT_DEFAULT);
    let text = parameters.get("text").unwrap_or_default();
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let future = pin!(call.deps.refusals.refusals(text, usize::try_from(limit).unwrap_or(usize::MAX)));
    let found = InRuntime { runtime: &call.deps.runtime, future }.await;
    let membership = &call.deps.membership;
    let names: BTreeMap<NodeId, String> =
        membership.members().into_iter().map(|member| (member.id, member.name.0)).collect();
    let name = |node: NodeId| names.get(&node).cloned().unwrap_or_else(|| node.to_string());
    let shown = |(node, refusal): (Option<NodeId>, Refusal)| RefusalResponse {
        at: refusal.at_ms,
        times: refusal.times,
        node: node.map_or_else(|| membership.local_node_name().0, name),
        address: refusal.address,
        client_id: refusal.client_id,
        username: refusal.username,
        cause: refusal.cause,
        why: refusal.why,
    };
    let refusals = found.refusals.into_iter().map(shown).collect();
    Ok(json(
        StatusCode::OK,
        &RefusalsResponse { refusals, unanswered: found.unresponsive_nodes.into_iter().map(name).collect() },
    ))
}
