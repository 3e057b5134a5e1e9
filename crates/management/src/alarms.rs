//! The endpoint that lists the active alarms of all nodes.

use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{Alarm, Alarms};
use rollcall_contracts::{ActiveAlarm, ClusterAlarms};
use rollcall_http_gateway::{error_response::Problem, response::json};

/// Lists the active alarms of all nodes, oldest first.
#[utoipa::path(
    get,
    path = "/api/v1/alarms",
    responses((status = 200, description = "success", body = Alarms)),
)]
pub(super) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let ClusterAlarms { alarms, unanswered } = call.in_runtime(call.deps.alarms.list()).await;
    let alarms = alarms.into_iter().map(alarm_response).collect();
    Ok(json(StatusCode::OK, &Alarms { alarms, unanswered }))
}

fn alarm_response(alarm: ActiveAlarm) -> Alarm {
    Alarm {
        name: alarm.name,
        subject: alarm.subject,
        node: alarm.node,
        severity: alarm.severity,
        not_ready: alarm.not_ready,
        message: alarm.message,
        since: alarm.since,
    }
}
