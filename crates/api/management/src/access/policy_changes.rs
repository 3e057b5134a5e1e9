//! The endpoint that applies one change to the policy list, or reports its effects as a dry run.
//!
//! A dry run is not a parameter of the other policy endpoints, because a node of an older release would ignore the
//! parameter and apply the change.

use super::policies::{check_storable, find_unreachable, invalid_value, policy_error_detail, reject_dry_run_parameter};
use crate::{
    call::Call,
    caller::refusal_problem,
    check::patterns::has_share_prefix,
    consent::ConsentParameter,
    json_body::{import_body, with_cause},
    node_names::NodeNames,
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{Condition, ManagedChange, Policy, PolicyChange, PolicyError, PolicySet};
use rollcall_contracts::ClusterPolicyImpact;
use rollcall_http_gateway::{error_response::Problem, response::json};

const BODY_ERROR: &str = "the body must be {\"set\":[{\"name\":\"…\",\"effect\":\"allow|deny\",\"actions\":[…],…}]} with an optional place, {\"move\":\"NAME\",\"place\":0} or {\"delete\":\"NAME\"}, each with an optional \"dry_run\":true";

/// Sets, moves or deletes policies. A dry run counts the affected clients instead.
#[utoipa::path(
    post,
    path = "/api/v1/policy-changes",
    params(ConsentParameter),
    request_body = api::GivenPolicyChange,
    responses(
        (status = 200, description = "success", body = api::PolicyChangeResult),
        (status = 404, description = "no such policy"),
    ),
)]
pub(crate) async fn change(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    reject_dry_run_parameter(request)?;
    let api::GivenPolicyChange { set, moved, delete, place, dry_run } = import_body(request, BODY_ERROR).await?;
    let change = match (set, moved, delete, place) {
        (Some(policies), None, None, position) => {
            let set = PolicySet { policies: policies.into_iter().map(Into::into).collect(), position };
            validate(call, request, &set)?;
            PolicyChange::Set(set)
        }
        (None, Some(name), None, Some(to)) => PolicyChange::Move { name, to },
        (None, None, Some(name), None) => PolicyChange::Delete { name },
        _ => return Err(Problem::invalid("invalid_policy", BODY_ERROR)),
    };

    let result = if dry_run { preview(call, &change).await? } else { apply(call, change.into()).await? };
    Ok(json(StatusCode::OK, &result))
}

fn validate(call: &Call<'_>, request: &Request, set: &PolicySet) -> Result<(), Problem> {
    let misnamed = set.first_misnamed();
    for (index, policy) in set.policies.iter().enumerate() {
        let invalid = |detail| Problem::invalid("invalid_policy", detail);
        let blame =
            |problem, value: &str| with_cause(request, problem, &format!("set[{index}] ({:?}){value}", policy.name));
        if misnamed == Some(index) {
            return Err(blame(invalid("each policy needs a unique name"), ""));
        }

        if let Err(error) = policy.validate() {
            return Err(blame(invalid(policy_error_detail(&error)), &describe_value(&error)));
        }

        check_storable(call, policy).map_err(|problem| blame(problem, ""))?;
    }

    Ok(())
}

fn describe_value(error: &PolicyError) -> String {
    invalid_value(error).map(|value| format!(": {value:?} is invalid")).unwrap_or_default()
}

async fn apply(call: &Call<'_>, change: ManagedChange) -> Result<api::PolicyChangeResult, Problem> {
    call.submit_change(Condition::Always, change).await?;
    Ok(result(call, &call.read_state(|state| state.policies().to_vec())?))
}

fn result(call: &Call<'_>, policies: &[Policy]) -> api::PolicyChangeResult {
    let name = |policy: &Policy| policy.name.clone();
    api::PolicyChangeResult {
        // The end marker has no name.
        order: policies.iter().map(name).filter(|name| !name.is_empty()).collect(),
        unreachable: find_unreachable(policies),
        with_share_prefix: policies.iter().filter(|policy| has_share_prefix(policy)).map(name).collect(),
        impact: None,
        findings: call.review.findings().to_vec(),
    }
}

async fn preview(call: &Call<'_>, change: &PolicyChange) -> Result<api::PolicyChangeResult, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let ClusterPolicyImpact { total, unresponsive_nodes, is_complete } =
        call.review.preview(&change.clone().into()).await.policy_impact;
    let changed =
        call.read_state(|state| state.policies_after(change))?.map_err(|refusal| refusal_problem(&refusal))?;

    let impact = api::PolicyImpact {
        clients_checked: total.clients_checked,
        clients_affected: total.clients_affected,
        clients_losing_connect: total.clients_losing_connect,
        clients_losing_publish: total.clients_losing_publish,
        subscriptions_suspended: total.subscriptions_suspended,
        subscriptions_removed: total.subscriptions_removed,
        subscriptions_resumed: total.subscriptions_resumed,
        examples: total.examples.iter().map(ToString::to_string).collect(),
        complete: is_complete,
        unanswered: NodeNames::new(call).missing(&unresponsive_nodes),
    };

    Ok(api::PolicyChangeResult { impact: Some(impact), ..result(call, &changed) })
}
