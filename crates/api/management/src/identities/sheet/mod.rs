//! Endpoints that read, check and import a device sheet.
//!
//! An import is a series of short steps, each of which gets the whole file. A node keeps nothing between them, so any
//! step can be repeated on any node.

mod check;
mod fleet;
mod request;
mod users;

use super::bulk::Import;
use crate::{call::Call, consent::ConsentParameter, detailed_problem::DetailedProblem, manifests::context::catch_up};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use request::{INVALID_SHEET, SheetRequest};
use rollcall_api_model as api;
use rollcall_cluster::AuditAction;
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_import::sheet::{Sheet, describe_error};
use std::time::Duration;
use tokio::time::Instant;

/// A step starts no further batch after this time, so that its caller can show progress and no proxy times out.
const STEP_TIME: Duration = Duration::from_secs(4);
/// The users of a batch become one log entry.
const BATCH_ROWS_MAX: usize = 2000;
/// A rejection quotes this many errors. A check lists all.
const QUOTED_ERRORS_MAX: usize = 5;

/// Reads a sheet, and returns its columns, client ids and errors. It uses no data of the cluster.
#[utoipa::path(
    post,
    path = "/api/v1/device-sheets/preview",
    params(request::SheetParameters),
    request_body(content = api::SheetFile, content_type = "text/csv"),
    responses((status = 200, description = "success, also for a sheet with errors", body = api::SheetPreview)),
)]
pub(crate) async fn preview(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let Sheet { columns, client_ids, errors, warnings, .. } = SheetRequest::read(call, request).await?.sheet;
    Ok(json(StatusCode::OK, &api::SheetPreview { columns, client_ids, errors: errors.to_errors(), warnings }))
}

/// Compares a sheet with the stored users, identities and fleets, and returns what an import would do.
#[utoipa::path(
    post,
    path = "/api/v1/device-sheets/check",
    params(request::SheetParameters),
    request_body(content = api::SheetFile, content_type = "text/csv"),
    responses((status = 200, description = "success, also for a sheet with errors", body = api::SheetCheck)),
)]
pub(crate) async fn check(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let given = SheetRequest::read(call, request).await?;
    catch_up_before_check(call).await?;

    let mut report = check::run(call, &given, given.from).await?;
    if report.errors.is_empty() {
        compare_passwords(call, &given, &mut report).await?;
    }

    Ok(json(StatusCode::OK, &report))
}

/// Adds the passwords that the next rows would replace to the plan.
async fn compare_passwords(call: &Call<'_>, given: &SheetRequest, report: &mut api::SheetCheck) -> Result<(), Problem> {
    if report.existing_users == 0 {
        return Ok(());
    }

    let rows = given.sheet.rows.get(given.from..).unwrap_or_default();
    let (covered, replaced) = users::find_replaced(call, rows, Instant::now() + STEP_TIME).await?;

    report.plan.extend(api::DryRun::of(Vec::from_iter(replaced)));
    report.next = (covered < rows.len()).then_some((given.from + covered) as u64);
    Ok(())
}

/// Imports the next devices of a sheet with their users. Repeat it with `from` set to `next`, until that is null.
#[utoipa::path(
    post,
    path = "/api/v1/device-sheets",
    params(request::SheetParameters, ConsentParameter),
    request_body(content = api::SheetFile, content_type = "text/csv"),
    responses((status = 200, description = "success", body = api::SheetImported)),
)]
pub(crate) async fn import(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, DetailedProblem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let given = SheetRequest::read(call, request).await?;
    let mut identities = Import::new(call, request);
    let rows = &given.sheet.rows;

    catch_up_before_check(call).await?;
    let mut report = check::run(call, &given, given.from).await?;
    ensure_importable(&given, &report)?;

    // Each batch is compared with the plan again. This rejects a sheet before its first rows are stored.
    let mut consent = call.review.consent();
    if consent.is_absent() {
        compare_passwords(call, &given, &mut report).await?;
    }

    consent
        .spend(&report.plan.findings)
        .map_err(|it| DetailedProblem::from(it).followed_by("this request changed nothing"))?;

    let summary = format!("a sheet of {} devices, from device {}", rows.len(), given.from + 1);
    let fleet = given.options.fleet.as_deref();
    call.record_audit(AuditAction::ImportDeviceIdentities, fleet.unwrap_or_default(), &summary).await?;
    if let Some(name) = fleet {
        fleet::create_if_absent(call, name).await?;
    }

    let deadline = Instant::now() + STEP_TIME;
    let use_fast_hash = given.sheet.needs_fast_hash();
    let mut user_totals = api::Imported::default();
    let mut next = given.from;
    while next < rows.len() && (next == given.from || Instant::now() < deadline) {
        let offered = &rows[next..rows.len().min(next + BATCH_ROWS_MAX)];
        let batch = users::prepare(call, offered, use_fast_hash, deadline).await?;
        call.review.spend(batch.finding().as_slice())?;
        next += batch.rows;

        // The identities come first, so that a disabled device is never able to log in.
        let changes: Result<Vec<_>, String> =
            offered[..batch.rows].iter().map(|row| check::change_of(call, row)).collect();
        identities.commit_batch(changes.map_err(|cause| DetailedProblem::new(INVALID_SHEET, cause))?).await?;
        batch.commit(call, &mut user_totals).await?;
    }

    let confirm = Some(call.review.consent()).filter(|rest| !rest.is_absent()).map(|rest| rest.to_string());
    let mut identities = identities.into_totals();
    if given.from == 0 {
        identities.warnings.extend(report.warnings);
    }

    let next = (next < rows.len()).then_some(next as u64);
    Ok(json(StatusCode::OK, &api::SheetImported { next, confirm, identities, users: user_totals }))
}

/// The usual error says that a change may have been applied.
async fn catch_up_before_check(call: &Call<'_>) -> Result<(), Problem> {
    match catch_up(call).await {
        Err(problem) if problem == Problem::NO_QUORUM => {
            Err(problem.with_detail("timed out waiting for a quorum; this request changed nothing"))
        }
        result => result,
    }
}

fn ensure_importable(given: &SheetRequest, report: &api::SheetCheck) -> Result<(), DetailedProblem> {
    let mut causes: Vec<String> = report.errors.iter().take(QUOTED_ERRORS_MAX).map(describe_error).collect();
    if let Some(column) = given.sheet.unknown_columns().next() {
        causes.push(format!("the column {:?} is unknown; name it in the parameter labels or skip", column.name));
    }

    if causes.is_empty() && given.from > given.sheet.rows.len() {
        causes.push(format!("from is {}, but the sheet has {} devices", given.from, given.sheet.rows.len()));
    }

    if causes.is_empty() {
        return Ok(());
    }

    let detail =
        format!("{}; this request changed nothing, and device-sheets/check lists all errors", causes.join("; "));
    Err(DetailedProblem::new(INVALID_SHEET, detail))
}
