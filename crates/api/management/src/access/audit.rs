//! The audit log endpoint.

use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::AuditRecord;
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};

/// The default and the maximum page size.
const PAGE_SIZES: (u64, u64) = (100, 1_000);
const PARAMETERS: &[&str] = &["before", "limit"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are before and limit";

fn view(record: &AuditRecord) -> api::AuditRecord {
    api::AuditRecord {
        number: record.number,
        at: record.at.unix_ms(),
        by: record.by.name.clone(),
        source: record.by.source.clone(),
        node: record.by.node.clone(),
        action: record.action.clone(),
        object: record.object.clone(),
        detail: record.detail.clone(),
    }
}

/// Lists the audit log, newest first.
#[utoipa::path(
    get,
    path = "/api/v1/audit",
    params(("before" = Option<u64>, Query, description = "the `next` value from the previous page"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000)),
    responses((status = 200, description = "success", body = api::AuditPage)),
)]
pub(crate) fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let limit = parameters
        .number("limit", 1..=PAGE_SIZES.1, "limit must be an integer from 1 to 1000")?
        .unwrap_or(PAGE_SIZES.0);
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let before =
        parameters.number("before", 1..=u64::MAX, "before must be the number of an audit record")?.unwrap_or(u64::MAX);
    let page = call.read_state(|state| {
        let mut older = state.access().audit().iter().rev().filter(|record| record.number < before);
        let audit: Vec<api::AuditRecord> = older.by_ref().take(limit).map(view).collect();
        let next = older.next().and_then(|_| audit.last()).map(|last| last.number);
        api::AuditPage { audit, next }
    })?;
    Ok(json(StatusCode::OK, &page))
}
