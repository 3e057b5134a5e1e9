//! The endpoint that stores a set of policies atomically.

use super::policies::policy_error_detail;
use crate::{
    call::Call,
    caller::refusal_problem,
    consent::ConsentParameter,
    json_body::{import_body, with_cause},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{
    ClusterOutcome, Condition, DEFAULT_POLICY, MOSQUITTO_VARIABLE_HINT, ManagedChange, PolicyImport, PolicyImportResult,
};
use rollcall_http_gateway::{error_response::Problem, response::json};

const BODY_ERROR: &str = "the body must be {\"prefix\":\"…\",\"policies\":[{\"name\":\"…\",\"effect\":\"allow|deny\",\"actions\":[…],…}],\"place\":0,\"replace\":false,\"dry_run\":false}, of which only prefix and policies are required";
const PREFIX_ERROR: &str = "the prefix must not be empty, and default_policy must not start with it";
const NAME_ERROR: &str = "each policy needs a unique name that starts with the prefix";

/// Stores a set of policies in one atomic change. A stored set that differs is kept by default.
#[utoipa::path(
    post,
    path = "/api/v1/policies",
    params(ConsentParameter),
    request_body = api::GivenPolicyImport,
    responses((status = 200, description = "success", body = api::ImportedPolicies)),
)]
pub(crate) async fn import(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let api::GivenPolicyImport { prefix, policies, place, replace, dry_run } = import_body(request, BODY_ERROR).await?;
    let policies = policies.into_iter().map(Into::into).collect();
    let import = PolicyImport { prefix, policies, position: place, replace };
    validate(request, &import)?;

    let plan = call.read_state(|state| state.plan_policy_import(&import))?;
    let plan = plan.map_err(|refusal| refusal_problem(&refusal))?;
    let result = if dry_run {
        call.review.preview(&ManagedChange::ImportPolicies(import)).await;
        plan.result
    } else {
        store(call, import, plan.result).await?
    };

    let result = match result {
        PolicyImportResult::Created => "created",
        PolicyImportResult::Replaced => "replaced",
        PolicyImportResult::Unchanged => "unchanged",
        PolicyImportResult::Exists => "exists",
    };

    let findings = call.review.findings().to_vec();
    Ok(json(StatusCode::OK, &api::ImportedPolicies { result: result.to_owned(), place: plan.position, findings }))
}

fn validate(request: &Request, import: &PolicyImport) -> Result<(), Problem> {
    if DEFAULT_POLICY.starts_with(&import.prefix) {
        return Err(Problem::invalid("invalid_policy", PREFIX_ERROR));
    }

    let invalid = |index: usize, detail| {
        let cause = format!("policies[{index}] ({:?}) is invalid", import.policies[index].name);
        with_cause(request, Problem::invalid("invalid_policy", detail), &cause)
    };

    if let Some(index) = import.first_misnamed() {
        return Err(invalid(index, NAME_ERROR));
    }

    for (index, policy) in import.policies.iter().enumerate() {
        policy.validate().map_err(|error| invalid(index, policy_error_detail(&error)))?;
        if policy.pattern_with_mosquitto_variable().is_some() {
            return Err(invalid(index, MOSQUITTO_VARIABLE_HINT));
        }
    }

    Ok(())
}

/// Submits the set whatever the plan was, because this node's replica may be behind. Users that are imported next rely
/// on the result.
async fn store(
    call: &Call<'_>,
    import: PolicyImport,
    planned: PolicyImportResult,
) -> Result<PolicyImportResult, Problem> {
    match call.commit_change(Condition::Always, ManagedChange::ImportPolicies(import)).await {
        Ok(ClusterOutcome::Unchanged) => Ok(PolicyImportResult::Unchanged),
        Ok(_) if planned == PolicyImportResult::Created => Ok(planned),
        Ok(_) => Ok(PolicyImportResult::Replaced),
        Err(problem) if problem == Problem::PRECONDITION_FAILED => Ok(PolicyImportResult::Exists),
        Err(problem) => Err(problem),
    }
}
