//! The endpoints of single sign-on. Those in [`public`] need no credentials.

pub(crate) mod public;

use crate::{
    call::Call,
    condition,
    detailed_problem::DetailedProblem,
    json_body::{BODY_BYTES_MAX, parse_body},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{AuditAction, Condition, ManagedChange};
use rollcall_http_gateway::{error_response::Problem, request::body, response::json};
use rollcall_resources::sso::{JWT_BYTES_MAX, JWT_TOO_LARGE, SignInError};

const UNKNOWN_PROVIDER: Problem =
    Problem::new(StatusCode::NOT_FOUND, "unknown_resource", "there is no such provider, or it has no client_id");
const BUSY: Problem = Problem::unavailable("busy", "this node receives too many sign-in requests; retry later");
const PROVIDER_UNAVAILABLE: Problem = Problem::unavailable("provider_unavailable", "the provider is unavailable");
const DENIED: Problem = Problem::new(StatusCode::FORBIDDEN, "sign_in_denied", "the sign-in was denied");

/// The body of a provider's test may hold the largest JWT.
const TEST_BODY_BYTES_MAX: usize = BODY_BYTES_MAX + JWT_BYTES_MAX;

fn problem(error: SignInError) -> DetailedProblem {
    match error {
        SignInError::UnknownProvider => UNKNOWN_PROVIDER.into(),
        SignInError::Busy => BUSY.into(),
        SignInError::Unavailable(why) => DetailedProblem::new(PROVIDER_UNAVAILABLE, why),
        SignInError::Denied { why, .. } => DetailedProblem::new(DENIED, why),
    }
}

/// Ends the caller's single sign-on session. It has no effect on other credentials.
#[utoipa::path(delete, path = "/api/v1/sign-in", responses((status = 204, description = "success")))]
pub(crate) async fn sign_out(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    if let Some(session) = call.caller.account().api_token.as_ref().filter(|token| token.sign_in.is_some()) {
        call.submit_change(Condition::Always, ManagedChange::DeleteToken { id: session.id.clone() }).await?;
    }
    Ok(condition::no_content())
}

/// Tests the stored settings of an identity provider from this node.
#[utoipa::path(
    post,
    path = "/api/v1/sso-providers/{name}/test",
    params(("name" = String, Path)),
    request_body = api::GivenProviderTest,
    responses((status = 200, description = "the result, also if a check failed", body = api::ProviderTest)),
)]
pub(crate) async fn test_provider(
    call: &Call<'_>,
    request: &mut Request,
    name: &str,
) -> Result<Response<Bytes>, DetailedProblem> {
    let bytes =
        body::read(request, TEST_BODY_BYTES_MAX, Problem::JSON_BODY_TOO_LARGE.with_detail(JWT_TOO_LARGE)).await?;
    let given: api::GivenProviderTest =
        parse_body(request, &bytes, "the body must have redirect_uri, and may have jwt")?;

    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    call.record_audit(AuditAction::TestConnection, &format!("sso-providers/{name}"), "").await?;
    let checks = call.in_runtime(call.deps.sso.test(name, &given.redirect_uri, given.jwt.as_deref())).await;
    let checks = checks.map_err(problem)?.into_iter().map(|(name, result)| api::ProviderCheck {
        name: name.to_owned(),
        passed: result.is_ok(),
        detail: result.unwrap_or_else(|error| error.to_string()),
    });
    Ok(json(StatusCode::OK, &api::ProviderTest { checks: checks.collect() }))
}
