//! Endpoints for the ordered list of authorization policies.

use crate::{
    call::Call,
    condition,
    json_body::{body, with_cause},
    schemas::{ActionName, EffectName, PolicyShape},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_cluster::{Action, Effect, MOSQUITTO_VARIABLE_HINT, ManagedChange, Policy, PolicyError, RetainCondition};
use rollcall_http_gateway::{error_response::Problem, response::json};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const BODY_ERROR: &str = "the body must be {\"effect\":\"allow|deny\",\"actions\":[\"connect|pub|sub\"],\"resources\":[…],\"client_id\":…,\"username\":…,\"ip\":…,\"qos\":[0,1,2],\"retain\":1|2|3}, of which only effect and actions are required";
const DRY_RUN_ERROR: &str =
    "nothing was changed; for a dry run, POST /api/v1/policy-changes with \"dry_run\":true in the body";
const POSITION_BODY_ERROR: &str =
    "the body must be {\"place\":0} with a zero-based position; a position beyond the end moves the policy to the end";

#[derive(Serialize, ToSchema)]
struct Policies {
    #[schema(value_type = Vec<PolicyShape>)]
    policies: Vec<Policy>,
    /// Omitted if every policy is reachable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unreachable: Vec<UnreachablePolicy>,
}

/// A policy for which earlier policies already decide every client, action and topic.
#[derive(Serialize, ToSchema)]
pub(super) struct UnreachablePolicy {
    name: String,
    shadowed_by: Vec<String>,
}

pub(super) fn find_unreachable(policies: &[Policy]) -> Vec<UnreachablePolicy> {
    let found = rollcall_cluster::unreachable_policies(policies);
    found.into_iter().map(|one| UnreachablePolicy { name: one.name, shadowed_by: one.shadowed_by }).collect()
}

/// A policy to create or replace. `name` is required only in an import; otherwise it comes from the path.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct GivenPolicy {
    #[serde(default)]
    name: Option<String>,
    #[schema(value_type = EffectName)]
    effect: Effect,
    #[schema(value_type = Vec<ActionName>)]
    actions: Vec<Action>,
    #[serde(default)]
    resources: Vec<String>,
    #[serde(default)]
    client_id: Option<String>,
    #[serde(default)]
    username: Option<String>,
    #[serde(default)]
    ip: Option<String>,
    #[serde(default)]
    qos: Option<Vec<u8>>,
    #[serde(default)]
    #[schema(value_type = u8, minimum = 1, maximum = 3)]
    retain: RetainCondition,
}

impl GivenPolicy {
    pub(super) fn into_policy(self) -> Policy {
        Policy {
            name: self.name.unwrap_or_default(),
            effect: self.effect,
            actions: self.actions,
            resources: self.resources,
            client_id: self.client_id,
            username: self.username,
            ip: self.ip,
            qos: self.qos.unwrap_or_else(|| vec![0, 1, 2]),
            retain: self.retain,
        }
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct GivenPlace {
    place: u32,
}

/// Lists the policies in evaluation order.
#[utoipa::path(
    get,
    path = "/api/v1/policies",
    responses((status = 200, description = "success", body = Policies)),
)]
pub(crate) fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let policies = call.read_state(|state| state.policies().to_vec())?;
    Ok(json(StatusCode::OK, &Policies { unreachable: find_unreachable(&policies), policies }))
}

/// Returns one policy.
#[utoipa::path(
    get,
    path = "/api/v1/policies/{name}",
    params(("name" = String, Path, description = "the name of the policy", min_length = 1)),
    responses((status = 200, description = "success", body = PolicyShape)),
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
    Ok(condition::json_with_etag(request, status, policy.tag(), &policy))
}

/// Replaces a policy in its current position, or adds a new one at the end, before `default_policy`.
#[utoipa::path(
    put,
    path = "/api/v1/policies/{name}",
    params(("name" = String, Path, description = "the name of the policy", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ("If-None-Match" = Option<String>, Header, description = "* to apply only if the object does not exist yet")),
    request_body = GivenPolicy,
    responses((status = 200, description = "replaced", body = PolicyShape), (status = 201, description = "created", body = PolicyShape)),
)]
pub(crate) async fn put(call: &Call<'_>, request: &mut Request, name: String) -> Result<Response<Bytes>, Problem> {
    reject_dry_run_parameter(request)?;
    let only_if = condition::from_request(request)?;
    let given: GivenPolicy = body(request, BODY_ERROR).await?;
    if given.name.as_ref().is_some_and(|other| *other != name) {
        return Err(Problem::invalid("invalid_policy", "the name in the body does not match the name in the path"));
    }
    let policy = Policy { name: name.clone(), ..given.into_policy() };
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
    // A member of an earlier release would apply such a deny policy to every client.
    if policy.is_for_anonymous_clients()
        && call.read_state(rollcall_cluster::ClusterState::format_version_in_use)?
            < rollcall_cluster::ANONYMOUS_POLICY_FORMAT
    {
        return Err(Problem::OLDER_MEMBERS);
    }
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
    params(("name" = String, Path, description = "the name of the policy", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object")),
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
    params(("name" = String, Path, description = "the name of the policy", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object")),
    request_body = GivenPlace,
    responses((status = 204, description = "success")),
)]
pub(crate) async fn move_to(call: &Call<'_>, request: &mut Request, name: String) -> Result<Response<Bytes>, Problem> {
    reject_dry_run_parameter(request)?;
    let only_if = condition::from_request(request)?;
    let GivenPlace { place } = body(request, POSITION_BODY_ERROR).await?;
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
