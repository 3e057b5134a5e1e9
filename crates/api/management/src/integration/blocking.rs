//! The endpoints that list the records that block a sink, and skip one of them.

use super::{record_response, run};
use crate::{call::Call, condition};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::AuditAction;
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_resources::integration::BlockingRecord;

pub(super) const NOT_BLOCKING: Problem = Problem::new(
    StatusCode::CONFLICT,
    "not_blocking",
    "no blocking record has this position; it may have been delivered or skipped. List the blocking records again",
);

/// Lists the oldest pending record of each inbox group, if it fails or has waited for 5 s.
#[utoipa::path(
    get,
    path = "/api/v1/sinks/{name}/blocking-records",
    params(("name" = String, Path)),
    responses((status = 200, description = "success", body = api::BlockingRecords)),
)]
pub(crate) async fn list(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    let records = run(call, call.deps.integration.blocking_records(name)).await?;
    let payloads = call.payloads();
    let shown = |BlockingRecord { position, error, pending, record }| api::BlockingRecord {
        position,
        error: error.map(|text| payloads.show_error(text)),
        pending,
        record: record.map(|record| record_response(&payloads, record)),
    };

    Ok(json(StatusCode::OK, &api::BlockingRecords { blocking_records: records.into_iter().map(shown).collect() }))
}

/// Moves a blocking record to the dead letters. Repeating the request never moves another record.
#[utoipa::path(
    post,
    path = "/api/v1/sinks/{name}/blocking-records/{position}/skip",
    params(("name" = String, Path), ("position" = String, Path)),
    responses((status = 204, description = "success")),
)]
pub(crate) async fn skip(call: &Call<'_>, name: &str, position: &str) -> Result<Response<Bytes>, Problem> {
    let records = run(call, call.deps.integration.blocking_records(name)).await?;
    let blocking = records.into_iter().find(|one| one.position == position).ok_or(NOT_BLOCKING)?;
    let message = blocking.record.map(|record| format!(" message={}", record.id)).unwrap_or_default();
    call.record_audit(AuditAction::SkipRecord, name, &format!("position={position}{message}")).await?;
    run(call, call.deps.integration.skip_record(name, position)).await?;
    Ok(condition::no_content())
}
