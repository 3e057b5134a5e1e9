//! Endpoints to read and change this node's log level at run time. After a restart, the configured level applies again.

use crate::{call::Call, json_body::body};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::Level;
use rollcall_cluster::AuditAction;
use rollcall_http_gateway::{error_response::Problem, response::json};

const DIRECTIVES_BYTES_MAX: usize = 1024;
const LEVEL_ERROR: &str =
    "the log level must be error, warn, info, debug, trace or off, or directives such as info,rollcall_raft=debug";
const BODY_ERROR: &str = "the body must be {\"directives\":\"info\"}, with a log level or a list of directives such as info,rollcall_raft=debug";

/// Returns the log level of the responding node.
#[utoipa::path(
    get,
    path = "/api/v1/log-level",
    responses((status = 200, description = "success", body = Level)),
)]
pub(super) fn get(call: &Call<'_>) -> Response<Bytes> {
    json(StatusCode::OK, &Level { directives: call.deps.log_level.directives() })
}

/// Sets the log level of the responding node until it restarts.
#[utoipa::path(
    put,
    path = "/api/v1/log-level",
    request_body = Level,
    responses((status = 200, description = "success", body = Level)),
)]
pub(super) async fn put(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let wanted: Level = body(request, BODY_ERROR).await?;
    let level = &call.deps.log_level;
    if wanted.directives.len() > DIRECTIVES_BYTES_MAX || level.set(&wanted.directives).is_err() {
        return Err(Problem::invalid("bad_log_level", LEVEL_ERROR));
    }

    // Apply the change even if the audit record fails: an operator needs more logs most when there is no quorum.
    let node = call.deps.membership.local_node_name();
    let recorded = call.record_audit(AuditAction::SetLogLevel, &node.0, &wanted.directives).await.is_ok();
    let by = call.caller.name();
    let source = call.caller.source();
    tracing::warn!(by, source, recorded, directives = wanted.directives, "log level changed");
    Ok(get(call))
}
