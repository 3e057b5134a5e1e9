//! The endpoints that list the active and the past alarms of all nodes.

use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{Alarm, AlarmHistory, AlarmRecord, Alarms};
use rollcall_contracts::{ActiveAlarm, AlarmState, ClusterAlarms};
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};

const HISTORY_PARAMETERS: &[&str] = &["search", "limit", "after"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are search, limit and after";
const LIMIT_DEFAULT: u64 = 100;
const LIMIT_MAX: u64 = 10_000;

/// Lists the active alarms of all nodes, oldest first.
#[utoipa::path(
    get,
    path = "/api/v1/alarms",
    responses((status = 200, description = "success", body = Alarms)),
)]
pub(super) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let ClusterAlarms { mut alarms, unanswered } = call.in_runtime(call.deps.alarms.list()).await;
    alarms.iter_mut().for_each(|alarm| redact(call, alarm));
    let alarms = alarms.into_iter().map(alarm_response).collect();
    Ok(json(StatusCode::OK, &Alarms { alarms, unanswered }))
}

/// Lists the alarms of the last 30 days, newest first, including those of nodes that are gone.
#[utoipa::path(
    get,
    path = "/api/v1/alarms/history",
    params(
        ("search" = Option<String>, Query, description = "only alarms whose name, subject, node, severity or message contains this text, in any case"),
        ("limit" = Option<u64>, Query, description = "the page size, from 1 to 10000; by default 100"),
        ("after" = Option<String>, Query, description = "the `next` field of the previous page"),
    ),
    responses((status = 200, description = "success", body = AlarmHistory)),
)]
pub(super) async fn history(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), HISTORY_PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let limit = parameters.number("limit", 1..=LIMIT_MAX, "limit must be from 1 to 10000")?.unwrap_or(LIMIT_DEFAULT);
    let after = parameters.number("after", 0..=u64::MAX, "after must be the next field of the previous page")?;
    let search = searchable(parameters.get("search").unwrap_or_default());
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let mut records = call.in_runtime(call.deps.alarms.history()).await;

    // A search of the hidden text would reveal it.
    records.iter_mut().for_each(|record| redact(call, &mut record.alarm));
    records.retain(|record| contains(&record.alarm, &search));

    // The cursor counts the older alarms, so that new ones do not shift the pages.
    let total = records.len() as u64;
    let remaining = after.unwrap_or(total).min(total);
    let alarms =
        records.into_iter().skip((total - remaining) as usize).take(limit as usize).map(record_response).collect();
    let next = (remaining > limit).then(|| (remaining - limit).to_string());
    Ok(json(StatusCode::OK, &AlarmHistory { alarms, total, next }))
}

fn redact(call: &Call<'_>, alarm: &mut ActiveAlarm) {
    if alarm.may_quote_payload() {
        alarm.message = call.payloads().show_error(std::mem::take(&mut alarm.message));
    }
}

/// The console shows `node_down` as "Node down". Both spellings match.
fn searchable(text: &str) -> String {
    text.to_lowercase().replace('_', " ")
}

fn contains(alarm: &ActiveAlarm, search: &str) -> bool {
    let fields = [&alarm.name, &alarm.subject, &alarm.severity, &alarm.message];
    fields.into_iter().chain(&alarm.node).any(|field| searchable(field).contains(search))
}

fn record_response(record: rollcall_contracts::AlarmRecord) -> AlarmRecord {
    let state = match record.state {
        AlarmState::Active => "active",
        AlarmState::Cleared => "cleared",
        AlarmState::Interrupted => "interrupted",
    };
    AlarmRecord { alarm: alarm_response(record.alarm), state: state.to_owned(), until: record.until }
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
