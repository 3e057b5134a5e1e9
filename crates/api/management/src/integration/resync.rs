//! The endpoint that exports the current status of clients and the open alerts to a sink again.

use super::run;
use crate::{
    call::Call,
    check::{self, Report},
    condition,
    json_body::{IMPORT_BODY_BYTES_MAX, parse_body},
};
use actix_http::{Request, Response};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::AuditAction;
use rollcall_http_gateway::{
    error_response::Problem,
    request::{body, client_id_path::parse_client_id},
};

const CLIENT_IDS_MAX: usize = 1_000;
const BODY_ERROR: &str = "the body must be empty, or {\"client_ids\":[\"…\"]} with at most 1000 ids";

/// Starts exporting the current status of clients and the open alerts to a sink again.
#[utoipa::path(
    post,
    path = "/api/v1/sinks/{name}/resync",
    params(("name" = String, Path)),
    request_body = api::Resync,
    responses((status = 204, description = "started")),
)]
pub(crate) async fn start(call: &Call<'_>, request: &mut Request, name: &str) -> Result<Response<Bytes>, Problem> {
    let bytes = body::read(request, IMPORT_BODY_BYTES_MAX, Problem::IMPORT_BODY_TOO_LARGE).await?;
    let resync: api::Resync =
        if bytes.is_empty() { api::Resync::default() } else { parse_body(request, &bytes, BODY_ERROR)? };
    if resync.client_ids.len() > CLIENT_IDS_MAX {
        return Err(Problem::bad_json(BODY_ERROR));
    }

    let client_ids = resync.client_ids.iter().map(|id| parse_client_id(id, call.worker.client_id_bytes_max));
    let client_ids = client_ids.collect::<Result<Vec<_>, _>>()?;

    // Keeps a request for an unknown sink out of the audit log.
    run(call, call.deps.integration.sink_status(name)).await?;

    let detail = if client_ids.is_empty() { "clients=all".to_owned() } else { format!("clients={}", client_ids.len()) };
    call.record_audit(AuditAction::ResyncSink, name, &detail).await?;
    run(call, call.deps.integration.resync(name, client_ids)).await?;

    let findings = call.read_state(|state| check::of_resync(state.resources(), name))?;
    call.review.set_report(Report { findings, ..Report::default() });
    Ok(condition::no_content())
}
