//! Routes each request, authorizes the caller and calls the endpoint's handler.

use crate::{
    backup,
    call::Call,
    caller::Caller,
    check, condition, consent,
    json_body::problem_response,
    messaging::device_call,
    openapi,
    path::{PREFIX, PathParameters},
    review::Review,
    routes::{
        self,
        route::{Flag, Route},
    },
    sign_in,
};
use actix_http::{Method, Request, Response, StatusCode};
use rollcall_api_model::{Consent, DRY_RUN_PREFIX, DryRun};
use rollcall_http_gateway::{
    body::Body,
    data_plane::{
        call::authorize_with_timeout,
        worker::{Worker, WorkerThread, into_buffered},
    },
    error_response::Problem,
    request::{
        authentication::{authenticate, explain_rejected_token, source_address},
        body,
        route_access::RouteAccess,
    },
    response::json,
};
use tokio::time::Instant;

const NO_DRY_RUN: Problem =
    Problem::invalid("no_dry_run", "this call has no dry run at this path; nothing was changed");

/// Handles one request under [`PREFIX`].
pub(crate) async fn respond(thread: &WorkerThread, request: &mut Request) -> Response<Body> {
    match handle_request(thread, request).await {
        Ok(response) => response,
        Err(problem) => {
            // Drain a small body, so that the client can read the error before the connection closes.
            let _unread = body::ignore(request).await;
            into_buffered(problem_response(request, explain_rejected_token(problem, request)))
        }
    }
}

async fn handle_request(thread: &WorkerThread, request: &mut Request) -> Result<Response<Body>, Problem> {
    if let Some(description) = openapi::respond(request.method(), request.path()) {
        body::ignore(request).await?;
        return Ok(into_buffered(description));
    }

    if let Some(step) = sign_in::public::find(request) {
        return sign_in::public::respond(&thread.worker()?.deps, request, step).await.map(into_buffered);
    }

    let tried = request.path().strip_prefix(PREFIX).and_then(|path| path.strip_prefix(DRY_RUN_PREFIX));
    let tried = tried.map(|path| format!("{PREFIX}{path}"));
    let (route, parameters) = routes::find(request.method(), tried.as_deref().unwrap_or(request.path()))?;
    let worker = thread.worker()?;
    let received_at = Instant::now();
    let access = RouteAccess::new(&worker.deps, route);
    let caller = authorize(worker, request, route, &parameters, received_at).await?;

    if route.method != Method::GET && !route.has(Flag::Conditional) {
        condition::reject_preconditions(request)?;
    }

    let query = request.uri().query().map(str::to_owned);
    let review = match route.method {
        _ if tried.is_some() => Review::dry_run(worker),
        Method::GET => Review::new(worker, Consent::default()),
        _ => Review::new(worker, consent::from_query(query.as_deref())?),
    };

    let call = Call { worker, deps: &worker.deps, caller, access, received_at, query, review };
    if tried.is_some() {
        return dry_run(&call, request, route, parameters).await;
    }

    let result = (route.handler)(&call, request, parameters).await;
    if let Some(rejection) = call.review.take_rejection() {
        return Ok(into_buffered(rejection.response()));
    }

    let mut response = result?;
    if response.status().is_success() {
        check::header::attach(&mut response, call.review.findings());
    }

    Ok(response)
}

async fn authorize(
    worker: &Worker,
    request: &mut Request,
    route: &Route,
    parameters: &PathParameters,
    received_at: Instant,
) -> Result<Caller, Problem> {
    if route.has(Flag::BackupToken)
        && let Some(caller) = backup::token_caller(worker, request)
    {
        return caller;
    }

    let timeout = if route.has(Flag::CallTimeout) { device_call::read_timeout(request).await? } else { None };
    let checks = async {
        let account = authenticate(&worker.deps, request).await?;
        route.authorize(&account, parameters)?;
        Caller::from_account(&worker.deps, account, source_address(request))
    };

    authorize_with_timeout(received_at, timeout, checks).await
}

/// Runs a handler up to its commit.
async fn dry_run(
    call: &Call<'_>,
    request: &mut Request,
    route: &Route,
    parameters: PathParameters,
) -> Result<Response<Body>, Problem> {
    if !route.has(Flag::DryRun) {
        return Err(NO_DRY_RUN);
    }

    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let result = (route.handler)(call, request, parameters).await;
    let findings = call.review.findings();
    let mut response = match call.review.has_stopped() || result.as_ref().is_ok_and(|one| one.status().is_success()) {
        true => into_buffered(json(StatusCode::OK, &DryRun::of(findings.to_vec()))),
        false => result?,
    };

    // A resource that is still in use has findings too, for a caller that plans to delete its users first.
    check::header::attach(&mut response, findings);
    Ok(response)
}
