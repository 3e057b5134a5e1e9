//! The status of sinks and sources, and the dead letters of a sink.

use super::{limit, record_response, run};
use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::AuditAction;
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};
use rollcall_resources::integration::{ClearedDeadLetters, DeadLetter, DeadLetterAction, Health, decode_record};

fn state_of(is_enabled: bool, health: Health) -> (&'static str, Option<String>) {
    match health {
        _ if !is_enabled => ("disabled", None),
        Health::Connecting => ("connecting", None),
        Health::Connected | Health::Compacting(_) => ("connected", None),
        Health::Failing(error) => ("failing", Some(error)),
    }
}

/// The names are part of the error, which is hidden from a caller that may not read all payloads.
fn visible_nodes(call: &Call<'_>, is_enabled: bool, failing_nodes: Vec<String>) -> Vec<String> {
    if is_enabled && call.payloads().allows_all() { failing_nodes } else { Vec::new() }
}

/// Returns a sink's state and counters, for the whole cluster.
#[utoipa::path(
    get,
    path = "/api/v1/sinks/{name}/status",
    params(("name" = String, Path)),
    responses((status = 200, description = "success", body = api::SinkStatus)),
)]
pub(crate) async fn sink(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    let status = run(call, call.deps.integration.sink_status(name)).await?;
    let (state, error) = state_of(status.is_enabled, status.health);
    let response = api::SinkStatus {
        name: name.to_owned(),
        endpoint: status.endpoint,
        state: state.to_owned(),
        error: error.map(|text| call.payloads().show_error(text)),
        failing_nodes: visible_nodes(call, status.is_enabled, status.failing_nodes),
        oldest_pending_age_ms: status.oldest_pending_age_ms,
        accepted: status.accepted,
        delivered: status.delivered,
        dead: status.dead,
        pending: status.pending,
        dropped: api::SinkDrops {
            spool_full: status.dropped_spool_full,
            deleted: status.dropped_deleted,
            expired: status.dropped_expired,
        },
        spool_bytes: status.spool_bytes,
        spool_bytes_max: status.spool_bytes_max,
        spool_full: status.is_full,
        loading: status.is_loading,
        incomplete_rows: status.incomplete_rows,
        repaired_rows: status.repaired_rows,
        problems: status.problems.into_iter().map(|(_, text)| call.payloads().show_error(text)).collect(),
    };

    Ok(json(StatusCode::OK, &response))
}

/// Returns a source's state and counters.
#[utoipa::path(
    get,
    path = "/api/v1/sources/{name}/status",
    params(("name" = String, Path)),
    responses((status = 200, description = "success", body = api::SourceStatus)),
)]
pub(crate) async fn source(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    let status = run(call, call.deps.integration.source_status(name)).await?;
    let (state, error) = state_of(status.is_enabled, status.health);
    let response = api::SourceStatus {
        name: name.to_owned(),
        endpoint: status.endpoint,
        state: state.to_owned(),
        error: error.map(|text| call.payloads().show_error(text)),
        failing_nodes: visible_nodes(call, status.is_enabled, status.failing_nodes),
        published: status.published,
        dropped: status.dropped,
        dead: status.dead,
        retrying: status.retrying,
        not_stored: status.not_stored,
        spool_bytes: status.spool_bytes,
        spool_bytes_max: status.spool_bytes_max,
    };

    Ok(json(StatusCode::OK, &response))
}

/// Lists the records that a sink's target rejected permanently, oldest first.
#[utoipa::path(
    get,
    path = "/api/v1/sinks/{name}/dead-letters",
    params(("name" = String, Path), ("cursor" = Option<String>, Query), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000)),
    responses((status = 200, description = "success", body = api::DeadLetters)),
)]
pub(crate) async fn dead_letters(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    let unknown = "unknown query parameter; valid parameters are cursor and limit";
    let parameters = Parameters::parse_known(call.query.as_deref(), &["cursor", "limit"], unknown)?;
    let page =
        run(call, call.deps.integration.dead_letters(name, parameters.get("cursor"), limit(&parameters)?)).await?;
    let payloads = call.payloads();
    let shown = |DeadLetter { failed_at_ms, reason, record }| api::DeadLetter {
        failed_at: failed_at_ms,
        reason: payloads.show_error(reason),
        record: decode_record(&record).map(|record| record_response(&payloads, record)),
    };

    Ok(json(
        StatusCode::OK,
        &api::DeadLetters { dead_letters: page.items.into_iter().map(shown).collect(), next: page.next },
    ))
}

/// Appends a sink's dead letters to its spool again. Rules that have failed or changed are evaluated again.
#[utoipa::path(
    post,
    path = "/api/v1/sinks/{name}/dead-letters/retry",
    params(("name" = String, Path), ("cursor" = Option<String>, Query)),
    responses((status = 200, description = "success", body = api::ClearedDeadLetters)),
)]
pub(crate) async fn retry_dead_letters(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    clear(call, Owner::Sink, name, DeadLetterAction::Retry).await
}

/// Deletes a sink's dead letters.
#[utoipa::path(
    delete,
    path = "/api/v1/sinks/{name}/dead-letters",
    params(("name" = String, Path)),
    responses((status = 200, description = "success", body = api::ClearedDeadLetters)),
)]
pub(crate) async fn delete_dead_letters(call: &Call<'_>, name: &str) -> Result<Response<Bytes>, Problem> {
    clear(call, Owner::Sink, name, DeadLetterAction::Delete).await
}

/// The kind of resource that has the dead letters.
#[derive(Clone, Copy)]
pub(super) enum Owner {
    Sink,
    Source,
}

pub(super) async fn clear(
    call: &Call<'_>,
    owner: Owner,
    name: &str,
    action: DeadLetterAction,
) -> Result<Response<Bytes>, Problem> {
    // A caller that passes a limit expects fewer than all of them to be affected.
    let (known, unknown): (&[&str], _) = match (owner, action) {
        (Owner::Sink, DeadLetterAction::Retry) => {
            (&["cursor"], "the only parameter is cursor; this call applies to all dead letters")
        }
        _ => (&[], "this call has no parameters; it applies to all dead letters"),
    };

    let parameters = Parameters::parse_known(call.query.as_deref(), known, unknown)?;
    let integration = &call.deps.integration;
    let (dead, object) = match owner {
        Owner::Sink => (run(call, integration.sink_status(name)).await?.dead, name.to_owned()),
        Owner::Source => (run(call, integration.source_status(name)).await?.dead, format!("sources/{name}")),
    };

    if dead == 0 {
        return Ok(json(StatusCode::OK, &api::ClearedDeadLetters::default()));
    }

    let audited = match action {
        DeadLetterAction::Retry => AuditAction::RetryDeadLetters,
        DeadLetterAction::Delete => AuditAction::DeleteDeadLetters,
    };
    call.record_audit(audited, &object, &format!("{dead} dead letters")).await?;

    let ClearedDeadLetters { count, remaining, next, warnings } = match owner {
        Owner::Sink => run(call, integration.clear_dead_letters(name, action, parameters.get("cursor"))).await?,
        Owner::Source => run(call, integration.clear_source_dead_letters(name, action)).await?,
    };
    let warnings = warnings.into_iter().map(|(message, count)| api::RetryWarning { count, message }).collect();
    Ok(json(StatusCode::OK, &api::ClearedDeadLetters { count, remaining, next, warnings }))
}
