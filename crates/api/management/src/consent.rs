//! Reads the parameter `confirm`, and rejects a change that exceeds it.

use crate::detailed_problem::DetailedProblem;
use actix_http::StatusCode;
use rollcall_api_model::{Consent, MissingConsent};
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters};
use utoipa::IntoParams;

const CONSENT_REQUIRED: Problem =
    Problem::new(StatusCode::CONFLICT, "consent_required", "the change would do harm that it does not state");
const PLAN_CHANGED: Problem =
    Problem::new(StatusCode::CONFLICT, "plan_changed", "the change would affect more than its confirmed plan");
const BAD_CONFIRMATION: Problem = Problem::new(
    StatusCode::BAD_REQUEST,
    "bad_parameter",
    "confirm must be the value from a dry run, all, clients_affected, confinement_lifted or records_discarded",
);

/// Describes the parameter in the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[allow(dead_code, reason = "only its description is used")]
pub(crate) struct ConsentParameter {
    /// the `confirm` value of a dry run, which allows what it has shown and no more; or `all`
    confirm: Option<String>,
}

pub(crate) fn from_query(query: Option<&str>) -> Result<Consent, Problem> {
    let parameters = Parameters::parse(query, &["confirm"], false)?;
    parameters.get("confirm").map_or(Ok(Consent::default()), str::parse).map_err(|()| BAD_CONFIRMATION)
}

impl From<MissingConsent> for DetailedProblem {
    fn from(MissingConsent { exceeds_plan, message }: MissingConsent) -> Self {
        DetailedProblem::new(if exceeds_plan { PLAN_CHANGED } else { CONSENT_REQUIRED }, message)
    }
}
