//! The steps of a sign-in. They have no caller yet, so they are not in the route table, whose rows all need a role.

use super::problem;
use crate::{
    caller::{Caller, refusal_problem},
    condition,
    detailed_problem::DetailedProblem,
    json_body::body,
    path::PREFIX,
};
use actix_http::{Request, Response, StatusCode, header::AUTHORIZATION};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{ApiToken, ClusterOutcome, Condition, ManagedChange};
use rollcall_contracts::{AccessChangeRequest, SourceAddress};
use rollcall_http_gateway::{
    Dependencies,
    error_response::Problem,
    in_runtime::InRuntime,
    request::{authentication::source_address, bearer},
    response::json,
};
use rollcall_resources::sso::{Callback, CodeFlow, DeviceFlow, DevicePoll, Grant, SignInAttempt};
use std::{pin::pin, sync::Arc};

type StepResult = Result<Response<Bytes>, DetailedProblem>;

#[derive(Clone, Copy)]
pub(crate) enum Step {
    Options,
    StartCodeFlow,
    RedeemCode,
    StartDeviceFlow,
    PollDeviceFlow,
}

pub(crate) const STEPS: [(&str, &str, Step); 5] = [
    ("GET", "sign-in", Step::Options),
    ("POST", "sign-in/code-flow", Step::StartCodeFlow),
    ("POST", "sign-in/code", Step::RedeemCode),
    ("POST", "sign-in/device-flow", Step::StartDeviceFlow),
    ("POST", "sign-in/device-code", Step::PollDeviceFlow),
];

#[derive(utoipa::OpenApi)]
#[openapi(paths(list_options, start_code_flow, redeem_code, start_device_flow, poll_device_flow))]
pub(crate) struct Operations;

pub(crate) fn find(request: &Request) -> Option<Step> {
    let wanted = (request.method().as_str(), request.path().strip_prefix(PREFIX)?);
    STEPS.into_iter().find(|(method, path, _)| (*method, *path) == wanted).map(|(.., step)| step)
}

pub(crate) async fn respond(
    deps: &Dependencies,
    request: &mut Request,
    step: Step,
) -> Result<Response<Bytes>, Problem> {
    condition::reject_preconditions(request)?;
    let source = source_address(request);
    Ok(match step {
        Step::Options => run(deps, list_options(deps, request)).await,
        Step::StartCodeFlow => {
            let given = body(request, "the body must have provider and redirect_uri").await?;
            run(deps, start_code_flow(deps, source, given)).await
        }
        Step::RedeemCode => {
            let given = body(request, "the body must have provider, redirect_uri, code and verifier").await?;
            run(deps, redeem_code(deps, source, given)).await
        }
        Step::StartDeviceFlow => {
            let given = body(request, "the body must have provider").await?;
            run(deps, start_device_flow(deps, source, given)).await
        }
        Step::PollDeviceFlow => {
            let given = body(request, "the body must have provider and device_code").await?;
            run(deps, poll_device_flow(deps, source, given)).await
        }
    })
}

async fn run(deps: &Dependencies, step: impl Future<Output = StepResult>) -> Response<Bytes> {
    let future = pin!(step);
    let result = InRuntime { runtime: &deps.runtime, future }.await;
    result.unwrap_or_else(|problem| problem.response())
}

/// Lists the ways to sign in with an identity provider.
#[utoipa::path(
    get,
    path = "/api/v1/sign-in",
    responses((status = 200, description = "success", body = api::SignInOptions)),
)]
async fn list_options(deps: &Dependencies, request: &Request) -> StepResult {
    let caller = match request.head().headers().get(AUTHORIZATION).and_then(|value| bearer::jwt(value.as_bytes())) {
        Some(jwt) => deps.sso.verify_bearer(jwt, source_address(request)).await.ok().as_ref().map(user),
        None => None,
    };
    Ok(json(StatusCode::OK, &api::SignInOptions { providers: deps.sso.interactive_providers(), caller }))
}

/// Starts a sign-in in a browser.
#[utoipa::path(
    post,
    path = "/api/v1/sign-in/code-flow",
    request_body = api::GivenCodeFlow,
    responses((status = 200, description = "success", body = api::CodeFlow), (status = 404, description = "no provider")),
)]
async fn start_code_flow(deps: &Dependencies, source: SourceAddress, given: api::GivenCodeFlow) -> StepResult {
    let attempt = SignInAttempt { provider: &given.provider, source };
    let CodeFlow { url, state, verifier } =
        deps.sso.start_code_flow(attempt, &given.redirect_uri).await.map_err(problem)?;
    Ok(json(StatusCode::OK, &api::CodeFlow { url, state, verifier }))
}

/// Exchanges the code of the provider's callback for a session.
#[utoipa::path(
    post,
    path = "/api/v1/sign-in/code",
    request_body = api::GivenSignInCode,
    responses((status = 200, description = "success", body = api::SignInSession), (status = 404, description = "no provider")),
)]
async fn redeem_code(deps: &Dependencies, source: SourceAddress, given: api::GivenSignInCode) -> StepResult {
    let api::GivenSignInCode { provider, redirect_uri, code, verifier, issuer } = given;
    let callback = Callback { redirect_uri, code, verifier, issuer };
    let grant = deps.sso.redeem_code(SignInAttempt { provider: &provider, source }, callback).await.map_err(problem)?;
    Ok(json(StatusCode::OK, &create_session(deps, source, grant).await?))
}

/// Starts a sign-in for a program without a browser.
#[utoipa::path(
    post,
    path = "/api/v1/sign-in/device-flow",
    request_body = api::GivenDeviceFlow,
    responses((status = 200, description = "success", body = api::DeviceFlow), (status = 404, description = "no provider")),
)]
async fn start_device_flow(deps: &Dependencies, source: SourceAddress, given: api::GivenDeviceFlow) -> StepResult {
    let DeviceFlow { url, user_code, device_code, verifier, interval_s, expires_in_s } =
        deps.sso.start_device_flow(SignInAttempt { provider: &given.provider, source }).await.map_err(problem)?;
    Ok(json(StatusCode::OK, &api::DeviceFlow { url, user_code, device_code, verifier, interval_s, expires_in_s }))
}

/// Returns a session once the person has confirmed the code of a device flow.
#[utoipa::path(
    post,
    path = "/api/v1/sign-in/device-code",
    request_body = api::GivenDeviceCode,
    responses((status = 200, description = "success", body = api::DeviceFlowStatus), (status = 404, description = "no provider")),
)]
async fn poll_device_flow(deps: &Dependencies, source: SourceAddress, given: api::GivenDeviceCode) -> StepResult {
    let attempt = SignInAttempt { provider: &given.provider, source };
    let poll = deps.sso.poll_device_flow(attempt, &given.device_code, given.verifier.as_deref()).await;
    let (session, slow_down) = match poll.map_err(problem)? {
        DevicePoll::Pending { slow_down } => (None, slow_down),
        DevicePoll::Granted(grant) => (Some(create_session(deps, source, grant).await?), false),
    };
    Ok(json(StatusCode::OK, &api::DeviceFlowStatus { session, slow_down }))
}

fn user(grant: &Grant) -> api::SignInUser {
    api::SignInUser { name: grant.person.name.clone(), role: grant.role.into() }
}

async fn create_session(
    deps: &Dependencies,
    source: SourceAddress,
    grant: Grant,
) -> Result<api::SignInSession, Problem> {
    let caller = Caller::from_account(deps, Arc::new(bearer::account(&grant)), source)?;
    let issued = deps.access.issue_token();
    let expires_at = deps.access.wall_time_in(u64::from(grant.session_s) * 1000);
    let session = api::SignInSession { token: issued.plaintext, user: user(&grant), expires_at: expires_at.unix_ms() };
    let token = ApiToken {
        id: issued.id,
        secret_hash: issued.secret_hash,
        role: grant.role,
        remark: grant.rule_id,
        created_by: caller.name().to_owned(),
        created_at: deps.access.wall_time(),
        expires_at: Some(expires_at),
        restriction: grant.restriction,
        sign_in: Some(grant.person),
    };

    let request = AccessChangeRequest {
        requested_by: caller.name().to_owned(),
        source: caller.source().to_owned(),
        only_if: Condition::Absent,
        change: ManagedChange::AddToken(Box::new(token)),
    };

    match deps.access.change(request).await.map_err(|_| Problem::NO_QUORUM)? {
        ClusterOutcome::Refused(refusal) => Err(refusal_problem(&refusal)),
        _ => Ok(session),
    }
}
