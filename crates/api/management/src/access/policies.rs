//! Endpoints for the ordered list of authorization policies.

use crate::{
    call::Call,
    condition,
    consent::ConsentParameter,
    json_body::{body, with_cause},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{MOSQUITTO_VARIABLE_HINT, ManagedChange, Policy, PolicyError};
use rollcall_http_gateway::{error_response::Problem, response::json};

const BODY_ERROR: &str = "the body must be {\"effect\":\"allow|deny\",\"actions\":[\"connect|pub|sub\"],\"resources\":[…],\"client_id\":…,\"username\":…,\"ip\":…,\"qos\":[0,1,2],\"retain\":1|2|3}, of which only effect and actions are required";
const DRY_RUN_ERROR: &str =
    "nothing was changed; for a dry run, POST /api/v1/policy-changes with \"dry_run\":true in the body";
const POSITION_BODY_ERROR: &str =
    "the body must be {\"place\":0} with a zero-based position; a position beyond the end moves the policy to the end";

pub(super) fn find_unreachable(policies: &[Policy]) -> Vec<api::UnreachablePolicy> {
    let found = rollcall_cluster::unreachable_policies(policies);
    found.into_iter().map(|one| api::UnreachablePolicy { name: one.name, shadowed_by: one.shadowed_by }).collect()
}

/// Lists the policies in evaluation order.
#[utoipa::path(
    get,
    path = "/api/v1/policies",
    responses((status = 200, description = "success", body = api::Policies)),
)]
pub(crate) fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let policies = call.read_state(|state| state.policies().to_vec())?;
    let unreachable = find_unreachable(&policies);
    let policies = policies.into_iter().map(api::Policy::from).collect();
    Ok(json(StatusCode::OK, &api::Policies { policies, unreachable }))
}

/// Returns one policy.
#[utoipa::path(
    get,
    path = "/api/v1/policies/{name}",
    params(("name" = String, Path, description = "the name of the policy", min_length = 1)),
    responses((status = 200, description = "success", body = api::Policy)),
)]
pub(crate) fn get(call: &Call<'_>, request: &Request, name: &str) -> Result<Response<Bytes>, Problem> {
    object_response(call, request, StatusCode::OK, name)
}

fn object_response(
    call: &Call<'_>,
    request: &Request,
    status: StatusCode,
    name: &str,
) -> Result<Response<Bytes>, Problem> {
    let found = call.read_state(|state| state.policies().iter().find(|policy| policy.name == name).cloned())?;
    let policy = found.ok_or(Problem::NO_SUCH_POLICY)?;
    Ok(condition::json_with_etag(request, status, policy.tag(), &api::Policy::from(policy)))
}

/// Replaces a policy in its current position, or adds a new one at the end, before `default_policy`.
#[utoipa::path(
    put,
    path = "/api/v1/policies/{name}",
    params(("name" = String, Path, description = "the name of the policy", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ("If-None-Match" = Option<String>, Header, description = "* to apply only if the object does not exist yet"), ConsentParameter),
    request_body = api::GivenPolicy,
    responses((status = 200, description = "replaced", body = api::Policy), (status = 201, description = "created", body = api::Policy)),
)]
pub(crate) async fn put(call: &Call<'_>, request: &mut Request, name: String) -> Result<Response<Bytes>, Problem> {
    reject_dry_run_parameter(request)?;

    let only_if = condition::from_request(request)?;
    let given: api::GivenPolicy = body(request, BODY_ERROR).await?;
    if given.name.as_ref().is_some_and(|other| *other != name) {
        return Err(Problem::invalid("invalid_policy", "the name in the body does not match the name in the path"));
    }

    let policy = Policy { name: name.clone(), ..Policy::from(given) };
    policy.validate().map_err(|error| {
        with_invalid_value(request, &error, Problem::invalid("invalid_policy", policy_error_detail(&error)))
    })?;
    check_storable(call, &policy)?;

    let exists = call.read_state(|state| state.policies().iter().any(|present| present.name == name))?;
    call.submit_change(only_if, ManagedChange::PutPolicy(Box::new(policy))).await?;
    object_response(call, request, if exists { StatusCode::OK } else { StatusCode::CREATED }, &name)
}

/// Checks what [`Policy::validate`] cannot, because it depends on the cluster's state.
pub(super) fn check_storable(call: &Call<'_>, policy: &Policy) -> Result<(), Problem> {
    // Reject patterns with Mosquitto variables, unless the identical policy is already stored, so that an exported
    // policy list can still be applied.
    if policy.pattern_with_mosquitto_variable().is_some()
        && !call.read_state(|state| state.policies().contains(policy))?
    {
        return Err(Problem::invalid("invalid_policy", MOSQUITTO_VARIABLE_HINT));
    }
    Ok(())
}

/// Ignoring the parameter would apply a change that the caller only wanted to try.
pub(super) fn reject_dry_run_parameter(request: &Request) -> Result<(), Problem> {
    match request.uri().query().is_some_and(|query| query.split('&').any(|pair| pair.starts_with("dry"))) {
        true => Err(Problem::invalid("invalid_policy", DRY_RUN_ERROR)),
        false => Ok(()),
    }
}

/// Deletes a policy.
#[utoipa::path(
    delete,
    path = "/api/v1/policies/{name}",
    params(("name" = String, Path, description = "the name of the policy", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ConsentParameter),
    responses((status = 204, description = "success")),
)]
pub(crate) async fn delete(call: &Call<'_>, request: &mut Request, name: String) -> Result<Response<Bytes>, Problem> {
    reject_dry_run_parameter(request)?;
    let only_if = condition::from_request(request)?;
    call.submit_change(only_if, ManagedChange::DeletePolicy { name }).await?;
    Ok(condition::no_content())
}

/// Moves a policy to another position in the evaluation order.
#[utoipa::path(
    put,
    path = "/api/v1/policies/{name}/place",
    params(ConsentParameter, ("name" = String, Path, description = "the name of the policy", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object")),
    request_body = api::GivenPlace,
    responses((status = 204, description = "success")),
)]
pub(crate) async fn move_to(call: &Call<'_>, request: &mut Request, name: String) -> Result<Response<Bytes>, Problem> {
    reject_dry_run_parameter(request)?;
    let only_if = condition::from_request(request)?;
    let api::GivenPlace { place } = body(request, POSITION_BODY_ERROR).await?;
    call.submit_change(only_if, ManagedChange::MovePolicy { name, to: place }).await?;
    Ok(condition::no_content())
}

/// Adds the invalid value of a policy or block rule to its error.
pub(crate) fn with_invalid_value(request: &Request, error: &PolicyError, problem: Problem) -> Problem {
    match invalid_value(error) {
        Some(value) => with_cause(request, problem, &format!("{value:?} is invalid")),
        None => problem,
    }
}

pub(super) fn invalid_value(error: &PolicyError) -> Option<&str> {
    match error {
        PolicyError::UnknownVariable(value)
        | PolicyError::MisplacedWildcard(value)
        | PolicyError::InvalidAddress(value) => Some(value),
        _ => None,
    }
}

pub(crate) fn policy_error_detail(error: &PolicyError) -> &'static str {
    match error {
        PolicyError::InvalidName => "a name must be 1 to 1024 bytes long, and a remark at most 1024 bytes",
        PolicyError::NoAction => "a policy needs at least one action: connect, pub or sub",
        PolicyError::TooManyResources => "a policy may have at most 100 resources",
        PolicyError::PatternLength => "a pattern must be 1 to 1024 bytes long",
        PolicyError::UnknownVariable(_) => {
            "unknown variable; use ${ClientId}, ${Username} or ${Certificate.Subject.…} with CommonName, \
             Country, Organization, OrganizationalUnit, State or SerialNumber, optionally followed by \
             .substring(begin) or .substring(begin,end)"
        }
        PolicyError::MisplacedWildcard(_) => "in a resource, + must be a whole level and # the whole last level",
        PolicyError::InvalidAddress(_) => "an address must be an IP address or a CIDR block such as 192.0.2.0/24",
        PolicyError::InvalidQos(_) => "qos may contain only 0, 1 and 2",
        PolicyError::NoQos => "qos must contain at least one of 0, 1 and 2",
        PolicyError::NoTopic => "an acl entry must list its topics",
        PolicyError::TooManyExcludes => "a block rule may have at most 10 excludes",
        PolicyError::InvalidRetain(_) => {
            "retain must be 1 (retained messages only), 2 (non-retained messages only) or 3 (both)"
        }
    }
}
