//! The endpoint that lists the active alarms of all nodes.

use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_contracts::{ActiveAlarm, ClusterAlarms};
use rollcall_http_gateway::{error_response::Problem, response::json};
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
struct Alarms {
    #[schema(value_type = Vec<AlarmShape>)]
    alarms: Vec<ActiveAlarm>,
    /// Members that did not respond. Their alarms are missing from the result.
    unanswered: Vec<String>,
}

#[derive(ToSchema)]
#[schema(as = Alarm)]
#[allow(dead_code, reason = "this type exists only for its OpenAPI schema")]
struct AlarmShape {
    /// The condition, such as `sink_lagging`.
    name: String,
    /// The sink, source, rule, partition, limit, node or certificate concerned; may be empty.
    subject: String,
    /// The node that has the condition; null for an alarm about the cluster.
    node: Option<String>,
    /// `info`, `warning` or `critical`.
    severity: String,
    /// True if the alarm makes `/readyz` of its node fail.
    not_ready: bool,
    message: String,
    since: u64,
}

/// Lists the active alarms of all nodes, oldest first.
#[utoipa::path(
    get,
    path = "/api/v1/alarms",
    responses((status = 200, description = "success", body = Alarms)),
)]
pub(super) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let ClusterAlarms { alarms, unanswered } = call.in_runtime(call.deps.alarms.list()).await;
    Ok(json(StatusCode::OK, &Alarms { alarms, unanswered }))
}
