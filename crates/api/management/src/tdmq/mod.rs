//! The TDMQ-compatible management API: `POST /` with the header `X-TC-Action`, signed with an access key.
//!
//! It is an adapter. Every change runs through the handlers of `/api/v1` as the key's role (`context.rs`), so the same
//! roles, validation and audit records apply.

mod actions;
mod attributes;
mod certificates;
mod clients;
mod context;
mod draft;
mod enrichment;
mod error;
mod identities;
mod instance;
mod messages;
mod parameters;
mod policies;
mod signature;
mod topics;
mod users;

use crate::{call::Call, caller::Caller, review::Review};
use actix_http::{Method, Request, Response, StatusCode};
use bytes::Bytes;
use context::Context;
use error::ApiError;
use parameters::Parameters;
use rollcall_cluster::ResourceKey;
use rollcall_contracts::{Account, AccountOrigin, Role};
use rollcall_http_gateway::{
    Dependencies,
    data_plane::worker::WorkerThread,
    error_response::Problem,
    request::{authentication::source_address, body, route_access::RouteAccess},
    response::json,
};
use rollcall_resources::{AccessKeyKind, ResourceKind};
use serde_json::{Value, json};
use signature::SignedRequest;
use std::time::{SystemTime, UNIX_EPOCH};

const ACTION_HEADER: &str = "x-tc-action";
const VERSION: &str = "2024-05-16";
/// The body is read before its signature can be checked, so this is what a caller without a key can make a node buffer.
const BODY_BYTES_MAX: usize = 2 << 20;

type ActionResult = Result<Value, ApiError>;

/// Returns true for a request to this API, including the forms that it does not support.
pub(crate) fn is_request(request: &Request) -> bool {
    request.path() == "/" && (request.method() == Method::POST || header(request, ACTION_HEADER).is_some())
}

/// Errors have status 200 too, because the SDKs read the error code only from such a response.
pub(crate) async fn respond(thread: &WorkerThread, request: &mut Request) -> Response<Bytes> {
    let mut response = match run(thread, request).await {
        Ok(output) => output,
        Err(ApiError { code, message }) => json!({"Error": {"Code": code, "Message": message}}),
    };
    let id = format!("{:032x}", rand::random::<u128>());
    response["RequestId"] = json!([&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-"));
    json(StatusCode::OK, &json!({ "Response": response }))
}

async fn run(thread: &WorkerThread, request: &mut Request) -> ActionResult {
    let too_large = Problem::JSON_BODY_TOO_LARGE.with_detail("the request body is larger than 2 MiB");
    let body = body::read(request, BODY_BYTES_MAX, too_large).await?;
    if request.method() != Method::POST {
        return Err(ApiError::new("UnsupportedProtocol", "use POST with a JSON body"));
    }

    let worker = thread.worker()?;
    let account = authenticate(&worker.deps, request, &body)?;
    let caller = Caller::from_account(&worker.deps, account.into(), source_address(request))?;

    let required = |name| header(request, name).ok_or_else(|| ApiError::missing(&format!("the header {name}")));
    let action = required(ACTION_HEADER)?;
    if required("x-tc-version")? != VERSION {
        return Err(ApiError::new("NoSuchVersion", format!("only version {VERSION} is supported")));
    }

    let context = Context::new(Call {
        worker,
        deps: &worker.deps,
        caller,
        // Each action replaces this with the rule of its route.
        access: RouteAccess::new(&worker.deps, &Role::Admin),
        received_at: tokio::time::Instant::now(),
        query: None,
        review: Review::new(worker, rollcall_api_model::Consent::default()),
    })?;

    actions::run(&context, action, Parameters::parse(&body)?).await
}

fn header<'r>(request: &'r Request, name: &str) -> Option<&'r str> {
    request.head().headers().get(name)?.to_str().ok()
}

/// Verifies the signature. Failures count toward the source address's limit, like those of API tokens.
fn authenticate(deps: &Dependencies, request: &Request, body: &[u8]) -> Result<Account, ApiError> {
    let source = source_address(request);
    if deps.admission.is_blocked(source, "") {
        return Err(ApiError::new("RequestLimitExceeded", "too many failed authentication attempts from this address"));
    }

    // HTTP/2 has the host in the URI.
    let authority = request.uri().authority().map(|authority| authority.as_str());
    let headers = |name: &str| header(request, name).or(authority.filter(|_| name == "host"));
    let signed = SignedRequest::parse(&headers)?;
    let mut stored = None;

    let key = ResourceKey::new(AccessKeyKind::PATH, signed.secret_id);
    if !deps.access.inspect_state(&mut |state| stored = state.resources().get(&key).map(|one| one.content.body.clone()))
    {
        return Err(Problem::NO_CLUSTER_YET.into());
    }

    let rejected = |error| {
        deps.admission.record_failure(source);
        error
    };

    let key = stored.and_then(|body| serde_json::from_str::<<AccessKeyKind as ResourceKind>::Body>(&body.0).ok());
    let unknown = "there is no access key with this SecretId; create one with `rollcall resources set access-keys`";
    let key = key.ok_or_else(|| rejected(ApiError::new("AuthFailure.SecretIdNotFound", unknown)))?;
    signed.verify(&key.secret_key, &headers, body).map_err(rejected)?;
    signed.check_age(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs())?;

    let role = match key.role {
        rollcall_cluster::Role::Admin => Role::Admin,
        rollcall_cluster::Role::Operator => Role::Operator,
        rollcall_cluster::Role::Viewer => Role::Viewer,
        rollcall_cluster::Role::Client => return Err(Problem::ROLE_TOO_LOW.into()),
    };

    Ok(Account { origin: AccountOrigin::ApiToken, ..Account::new(format!("key:{}", signed.secret_id), role) })
}
