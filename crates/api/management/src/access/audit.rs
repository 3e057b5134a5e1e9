//! The audit log endpoint.

use super::audit_filter::AuditFilter;
use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::AuditRecord;
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};

/// The default and the maximum page size.
const PAGE_SIZES: (u64, u64) = (100, 1_000);
const PARAMETERS: &[&str] = &["by", "action", "object", "since", "until", "after", "before", "limit"];
const UNKNOWN_PARAMETER_ERROR: &str =
    "unknown query parameter; valid parameters are by, action, object, since, until, after, before and limit";
const UNKNOWN_ACTION: Problem = Problem::new(StatusCode::BAD_REQUEST, "bad_parameter", "unknown action");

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

/// Lists the audit log, newest first, or oldest first with `after`.
#[utoipa::path(
    get,
    path = "/api/v1/audit",
    params(
        ("by" = Option<String>, Query, description = "only records of the author with exactly this name"),
        ("action" = Option<String>, Query, description = "only these comma-separated actions, such as put_user"),
        ("object" = Option<String>, Query, description = "only objects that contain this text, ignoring case"),
        ("since" = Option<u64>, Query, description = "only records at or after this Unix time in milliseconds"),
        ("until" = Option<u64>, Query, description = "only records before this Unix time in milliseconds"),
        ("after" = Option<u64>, Query, description = "only records with a higher number, oldest first"),
        ("before" = Option<u64>, Query, description = "only records with a lower number"),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000),
    ),
    responses((status = 200, description = "success", body = api::AuditPage)),
)]
pub(crate) fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let limit = parameters
        .number("limit", 1..=PAGE_SIZES.1, "limit must be an integer from 1 to 1000")?
        .unwrap_or(PAGE_SIZES.0);
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let filter = AuditFilter::parse(&parameters)?;
    let page = call.read_state(|state| -> Result<api::AuditPage, String> {
        let records = state.access().audit();
        filter.check_actions(records)?;

        let mut matching: Vec<&AuditRecord> = records.iter().filter(|record| filter.matches(record)).collect();
        if filter.after.is_none() {
            matching.reverse();
        }

        let audit: Vec<api::AuditRecord> = matching.iter().copied().take(limit).map(view).collect();
        let next = audit.last().filter(|_| matching.len() > limit).map(|last| last.number);
        Ok(api::AuditPage { audit, next, incomplete: filter.spans_dropped_records(records, next) })
    })?;

    Ok(match page {
        Ok(page) => json(StatusCode::OK, &page),
        Err(detail) => UNKNOWN_ACTION.response_with_detail(&detail),
    })
}
